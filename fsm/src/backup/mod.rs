//! The state machine of a RivvenBackup. [`observation`] holds its input, [`guards`] checks whether the
//! spec can be carried out, and [`Input::decision`] chooses the next steps.

pub mod decide;
mod findings;
pub mod guards;
pub(crate) mod losses;
mod missed;
pub mod observation;
mod overdue;
mod owner;
mod read_back;
mod step;

pub use decide::LATEST_START;
pub use findings::{Findings, Follower, Input};
pub use losses::LossTimes;
pub use missed::{DAMAGE_ID_PREFIX, EFFECTS_OF_GAPS, Missed};
pub use observation::*;
pub use overdue::Deadline;
pub use owner::Owner;
pub use read_back::ReadBack;
pub use step::Step;
