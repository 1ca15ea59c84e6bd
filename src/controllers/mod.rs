//! Wiring: watches fill caches and wake objects, and each object is reconciled again and again. No
//! decisions.
//!
//! Each controller runs the steps of a decision itself, as each goes on differently after a step
//! that failed or was refused. What they have in common is in [`Context`].

mod backoff;
mod blind;
mod canary;
mod cluster;
mod connect;
mod context;
mod faults;
mod isolation;
mod jobs;
mod retention;
mod run;
mod topic;
mod triggers;
mod turns;
mod watches;

pub use context::{Context, ReconcileError};
pub use run::run;
pub use watches::Scope;
