//! The state machine of a RivvenUser.

mod decide;
mod observation;
mod turn;

pub use decide::{Input, Step};
pub use observation::{Connection, Observation, Rotation};
pub use turn::Turn;
