//! The state machine of a RivvenConnect.
//!
//! From the lowest layer up: [`connector`] names connectors, [`placement`] assigns them to workers,
//! [`topics`] finds their topics, [`observation`] holds the input, [`state`] derives their states,
//! [`guards`] checks the spec, [`Input::decision`] chooses steps, and [`rollout`] guards pod changes.
//! Before all that, [`choice`] says which spec and which settings of each connector are observed.

mod assignment;
pub mod attempt;
mod bundled;
mod changes;
pub mod choice;
pub mod connector;
pub mod decide;
mod deletion;
mod edit;
pub mod guards;
mod input;
mod latest;
pub mod observation;
pub mod placement;
mod reconnect;
pub mod rollout;
mod slots;
mod stale;
pub mod state;
mod step;
mod subscription;
pub mod topics;
mod validation;
mod workers;

pub use assignment::Assignment;
pub use bundled::{Candidate, DefaultWorker, Obstacle};
pub use connector::{Connector, Role};
pub use decide::ASK_AGAIN;
pub use deletion::RELEASE_AFTER;
pub use edit::{Edit, Hold, has_active_source};
pub use input::{Findings, Input};
pub use latest::{Committed, may_be_newer_than_sink};
pub use observation::*;
pub use placement::{Placement, Runs, is_job};
pub use reconnect::LastError;
pub use slots::Slot;
pub use stale::StaleTables;
pub use state::{ConnectorState, State, states};
pub use step::Step;
pub use subscription::{SharedGroups, Subscription};
pub use topics::{Asked, NewTopic, TopicRules};
pub use validation::Unvalidated;
