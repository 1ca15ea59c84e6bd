//! The Rivven operator: observe, decide, execute. See `docs/dev/architecture.md`.

mod access;
pub mod api;
pub mod backup;
pub mod broker;
pub mod cluster;
#[doc(hidden)]
mod compat;
pub mod connect;
pub mod controllers;
pub mod errors;
pub mod k8s;
mod memory;
pub mod names;
mod observer;
pub mod process;
mod reconcile;
mod restore;
mod retention;
mod shared;
mod topic;
mod user;

#[doc(hidden)]
pub use compat::{execute, observe, render};
pub use k8s::write::executor::{Executor, MayWrite};
pub use observer::Observer;
