//! The Rivven operator: observe, decide, execute. `docs/dev/architecture.md` explains the modules.
//!
//! This library is internal: it serves the operator's program, its `kubectl` plugin and its tests.

mod access;
pub mod annotations;
// Its doc comments are the text of `kubectl explain`.
#[warn(missing_docs)]
pub mod api;
pub mod backup;
pub mod broker;
pub mod cluster;
pub mod connect;
pub mod controllers;
pub mod errors;
pub mod k8s;
mod lag;
mod memory;
pub mod names;
mod observer;
pub mod offline;
pub mod process;
mod reconcile;
mod restore;
mod retention;
mod shared;
#[cfg(test)]
#[path = "../tests/unit/stored_json_private.rs"]
mod stored_json;
mod topic;
mod user;

pub use k8s::write::executor::{Executor, MayWrite};
pub use observer::Observer;
pub use shared::{accepted_spec, canary, evidence, rebuild};
