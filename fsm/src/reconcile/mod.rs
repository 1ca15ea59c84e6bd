//! What one reconcile does, for every kind.
//!
//! The planners of a kind return an `Intent`, unless a [`Guard`] refuses. It becomes a [`Decision`] once:
//! the status to write, and one list of steps, each with its [`Rules`].

mod decision;
mod guard;
mod intent;
mod steps;

pub use decision::Decision;
pub use guard::Guard;
pub(crate) use guard::{causes, refusals};
pub(crate) use intent::Intent;
pub use steps::{AnyStep, CommonStep, HasRules, Rules};
