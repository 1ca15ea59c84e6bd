//! The pure core of the Rivven operator.
//!
//! A kind's `Input` goes in, and a [`Decision`] comes out. Nothing here uses Kubernetes, a socket, a
//! clock or a random number; `now` is an argument. The operator runs the [`Decision::steps`] in order,
//! and the next observation shows whether they took effect.
//!
//! The crate's README follows one rollout through the code.
#![allow(
    missing_docs,
    reason = "where a name says it all, a comment adds nothing"
)]

pub mod access;
pub mod backup;
pub mod certificate;
pub mod change;
pub mod cluster;
mod compat;
pub mod connect;
pub mod decision;
mod execution;
mod facts;
pub mod guard;
mod input;
pub mod later;
pub mod pattern;
pub mod phase;
pub mod reason;
pub mod restore;
pub mod retention;
pub mod schedule;
pub mod topic;
pub mod user;
pub mod warning;
pub mod window;

pub use decision::{Blocked, Condition, ConditionStatus, ConditionType, Decision, Planned};
pub use execution::StepRules;
pub use facts::{ArchiveJob, Held, Jobs};
pub use guard::Guard;
pub use input::{Input, Subject};
pub use phase::{Edge, IllegalTransition, Kind, Phase, TransitionTable};
pub use reason::{Cause, Reason};

#[doc(hidden)]
pub use compat::guard::Refusal;
