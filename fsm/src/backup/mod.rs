//! The state machine of a RivvenBackup. [`decide()`] takes an [`Observation`], checks it against the
//! [`GUARD_TABLE`], and chooses the next [`Step`]s.

mod decide;
mod findings;
mod follower;
mod guards;
mod losses;
mod observation;
mod overdue;
mod step;

pub use decide::{LATEST_START, decide};
pub use follower::Follower;
pub use guards::GUARD_TABLE;
pub use observation::{Archive, Object, Observation, RequestedSpec, Runs, Schedule, Success};
pub use overdue::Deadline;
pub use rivven_contract::backup::{DAMAGE_ID_PREFIX, LossTimes, Missed, Owner, ReadBack};
pub use step::Step;
