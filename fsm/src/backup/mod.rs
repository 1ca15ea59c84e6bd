//! The state machine of a RivvenBackup. [`decide()`] takes an [`Observation`], checks it against the
//! [`GUARD_TABLE`], and chooses the next [`Step`]s.

mod decide;
mod findings;
mod follower;
mod guards;
mod losses;
mod missed;
mod observation;
mod overdue;
mod owner;
mod read_back;
mod step;

pub use decide::{LATEST_START, decide};
pub use follower::Follower;
pub use guards::GUARD_TABLE;
pub use losses::LossTimes;
pub use missed::{DAMAGE_ID_PREFIX, EFFECTS_OF_GAPS, Missed};
pub use observation::{Archive, Object, Observation, RequestedSpec, Runs, Schedule, Success};
pub use overdue::Deadline;
pub use owner::Owner;
pub use read_back::ReadBack;
pub use step::Step;
