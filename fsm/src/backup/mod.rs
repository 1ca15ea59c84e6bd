//! The state machine of a RivvenBackup. [`observation`] holds its input, [`guards`] checks whether the
//! spec can be carried out, and [`decide()`] chooses the next steps.

pub mod decide;
mod findings;
pub mod guards;
mod input;
mod losses;
mod missed;
pub mod observation;
mod overdue;
mod step;

pub use decide::{LATEST_START, decide, step_failed};
pub use findings::{Findings, Follower};
pub use input::Input;
pub use losses::report_losses;
pub use missed::Missed;
pub use observation::*;
pub use overdue::Deadline;
pub use step::Step;
