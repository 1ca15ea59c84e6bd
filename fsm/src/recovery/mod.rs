//! Chooses the steps of `kubectl rivven recover`, which puts a single broker on another copy of its records.
//!
//! A recovery pauses the cluster, retains its volume, and deletes its StatefulSet, pod and claim. It then binds a new
//! claim or requests a rebuild, and resumes the cluster. The command can be interrupted after any step, so [`next`]
//! depends only on the [`Request`] and on what is observed, which includes the [`Record`] on the cluster.

mod decide;
mod losses;
mod observation;
mod plan;
mod request;
mod step;

pub use decide::next;
pub use losses::Losses;
pub use observation::{Backup, Claim, Holder, Observation, Presence, Volume};
pub use plan::plan;
pub use request::{Record, Request, time};
pub use step::{Next, Object, Obstacle, Step, Wait};
