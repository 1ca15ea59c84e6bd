//! Starts the watches and the controller of each kind.

mod events;
mod run;
mod triggers;
mod unreadable;
mod watches;

pub use crate::reconcile::Context;
pub use run::run;
pub use watches::Scope;
