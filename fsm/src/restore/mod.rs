//! The state machine of a RivvenRestore. [`observation`] holds its input, [`guards`] checks whether the
//! spec can be carried out, and [`Input::decision`] chooses the next steps.

pub mod decide;
pub mod guards;
mod input;
pub mod observation;
mod step;

pub use input::{Findings, Input};
pub use observation::*;
pub use step::Step;
