//! What one reconcile does, for every kind.
//!
//! The planners of a kind return an `Intent`, unless a [`Guard`] refuses. It becomes a [`Decision`] once:
//! the status to write, and one list of steps, each with its [`StepPolicy`].

mod decision;
mod guard;
mod intent;
mod meta;
mod steps;
mod switch;

pub use decision::Decision;
pub use guard::Guard;
pub(crate) use guard::refusals;
pub(crate) use intent::Intent;
pub use meta::Meta;
pub use steps::{JobStep, ReconcileStep, StepPolicy};
pub use switch::Group;
#[cfg(feature = "guard-switch")]
pub use switch::OFF;
