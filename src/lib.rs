//! The Rivven operator: observe, decide, execute. Other programs can build on three modules:
//!
//! - [`api`]: the custom resources and their CRDs.
//! - [`names`]: the names, labels, annotations and ports of the objects that the operator creates.
//! - [`fsm`]: the state machines that decide phases and steps, without I/O.
//!
//! The hidden modules serve the operator's program, its `kubectl` plugin and its tests.
//! `docs/dev/architecture.md` explains them.

mod access;
#[doc(hidden)]
pub mod annotations;
pub mod api;
#[doc(hidden)]
pub mod backup;
#[doc(hidden)]
pub mod broker;
#[doc(hidden)]
pub mod cluster;
#[doc(hidden)]
mod compat;
#[doc(hidden)]
pub mod connect;
#[doc(hidden)]
pub mod controllers;
#[doc(hidden)]
pub mod errors;
#[doc(hidden)]
pub mod k8s;
mod lag;
mod memory;
pub mod names;
mod observer;
#[doc(hidden)]
pub mod process;
mod reconcile;
mod restore;
mod retention;
mod shared;
mod topic;
mod user;

#[doc(hidden)]
pub use compat::{execute, observe, render};
#[doc(hidden)]
pub use k8s::write::executor::{Executor, MayWrite};
#[doc(hidden)]
pub use observer::Observer;
pub use rivven_fsm as fsm;
