//! The state machine of a RivvenTopic. [`observation`] holds its input, [`guards`] checks whether the
//! spec can be carried out, and [`Input::decision`] chooses the next steps.

mod adoption;
pub mod decide;
mod defaults;
mod deletion;
pub mod guards;
mod input;
pub mod observation;
mod step;

pub use crate::facts::ownership::{Claimant, Ownership};
pub use crate::facts::placement;
pub use adoption::Adoption;
pub use defaults::Uninherited;
pub use deletion::RELEASE_AFTER;
pub use input::{Findings, Input};
pub use observation::*;
pub use step::Step;
