//! The state machine of a RivvenRestore. [`decide()`] takes an [`Observation`], checks it against the
//! [`GUARD_TABLE`], and chooses the next [`Step`]s.

mod decide;
mod guards;
mod observation;
mod step;

pub use decide::decide;
pub use guards::GUARD_TABLE;
pub use observation::{Observation, Outcome, RequestedSpec, Sinks};
pub use step::Step;
