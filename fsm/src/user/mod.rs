//! The state machine of a RivvenUser.

mod decide;
mod observation;

pub use decide::{Input, Step};
pub use observation::{Observation, Rotation};

pub use crate::compat::kinds::user::*;
