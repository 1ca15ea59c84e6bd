//! The state machine of a RivvenTopic. [`observation`] holds its input, [`guards`] checks whether the
//! spec can be carried out, and [`Input::decision`] chooses the next steps.

mod adoption;
pub mod decide;
mod deletion;
pub mod guards;
mod inherited;
mod input;
pub mod observation;
mod step;

pub use crate::facts::ownership::{Claimant, Ownership};
pub use crate::facts::placement;
pub use adoption::Adoption;
pub use deletion::RELEASE_AFTER;
pub use inherited::{ClusterDefaults, EARLIER_RETENTION, Inheritance, Inherited};
pub use input::{Findings, Input};
pub use observation::*;
pub use step::Step;
