//! The state machine of a RivvenUser.

mod decide;
mod observation;

pub use decide::{Input, Step, decide};
pub use observation::{Observation, Rotation};
