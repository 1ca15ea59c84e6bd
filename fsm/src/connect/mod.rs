//! The state machine of a RivvenConnect.
//!
//! First [`choice`] says which spec and which settings of each connector are observed. Then [`decide()`] takes the
//! [`Observation`], and asks three layers, each of which can hold back the next: `edit.rs` for an edit that is not
//! in force, `rollout.rs` for a change of the pods, and `plan.rs` for the topics, the objects and the workers.

mod assignment;
mod attempt;
mod bundled;
mod changes;
pub mod choice;
mod connector;
mod contest;
mod decide;
mod deletion;
mod edit;
mod guards;
mod observation;
mod placement;
mod plan;
mod reconnect;
mod rollout;
mod slots;
mod stale;
mod state;
mod step;
mod subscription;
mod topics;
mod validation;
mod warnings;
mod workers;

pub use assignment::Assignment;
pub use attempt::{Attempt, Chosen, Deployed, Outcome, rollout_history};
pub use bundled::{Candidate, DefaultWorker, Obstacle};
pub use connector::{Connector, Role};
pub use contest::{Contender, yields_to};
pub use decide::decide;
pub use deletion::RELEASE_AFTER;
pub use guards::GUARD_TABLE;
pub use observation::{
    Answer, Deployment, Edit, Hold, LastError, Object, Observation, Report, RequestedConnector,
    RequestedSpec, Rollout, SpecObservation, Topics, Worker, WorkerPod,
};
pub use placement::{FIRST_JOB, Placement, Runs, Waiting, is_job, worker_of};
pub use plan::ASK_AGAIN;
pub use slots::Slot;
pub use stale::StaleTables;
pub use state::{ConnectorState, State, states};
pub use step::Step;
pub use subscription::{Committed, SharedGroups, Subscription};
pub use topics::{Asked, NewTopic, TopicRules};
pub use validation::Unvalidated;
pub use warnings::{AbandonedSlots, Warnings};
