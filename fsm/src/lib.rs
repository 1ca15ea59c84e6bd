//! The pure core of the Rivven operator.
//!
//! A kind's `Input` goes in, and a [`reconcile::Decision`] comes out. Nothing here uses Kubernetes, a socket,
//! a clock or a random number; `now` is an argument. The operator writes the decision's status and runs its
//! steps, and the next observation shows whether they took effect.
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
mod facts;
pub mod guard;
mod input;
pub mod lag;
pub mod pattern;
pub mod phase;
pub mod reason;
pub mod reconcile;
pub mod restore;
pub mod retention;
pub mod schedule;
pub mod status;
pub mod topic;
pub mod user;
pub mod versions;
pub mod window;

pub use decision::Blocked;
pub use facts::{ArchiveJob, Held, Jobs};
pub use input::{Input, Subject};
pub use phase::{Edge, IllegalTransition, Kind, Phase, TransitionTable};
pub use reason::{Cause, Reason};
pub use status::{ConditionStatus, Planned};

pub use compat::root::*;
