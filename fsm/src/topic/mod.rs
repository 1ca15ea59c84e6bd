//! The state machine of a RivvenTopic. [`decide()`] takes an [`Observation`], checks it against the
//! [`GUARD_TABLE`], and chooses the next [`Step`]s.

mod adoption;
mod decide;
mod deletion;
mod guards;
mod inherited;
mod leftovers;
mod observation;
mod packs;
mod step;

pub use adoption::Adoption;
pub use decide::decide;
pub use deletion::RELEASE_AFTER;
pub use guards::GUARD_TABLE;
pub use inherited::{ClusterDefaults, EARLIER_RETENTION, Inheritance, Inherited};
pub use leftovers::{Creation, Leftovers};
pub use observation::{
    Acls, Deletion, NextOwner, Observation, Owners, Reported, RequestedSpec, Retention,
};
pub use packs::compaction_problem;
pub use step::Step;
