//! Wiring: watches fill caches and wake objects, and each object is reconciled again and again. No
//! decisions.
//!
//! Each controller runs the steps of a decision itself, as each goes on differently after a step
//! that failed or was refused. What they have in common is in [`Context`].

mod run;
pub(crate) mod triggers;
mod unreadable;
mod watches;

pub use crate::reconcile::context::Context;
pub use crate::reconcile::context::ReconcileError;
pub use run::run;
pub use watches::Scope;
