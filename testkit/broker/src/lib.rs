//! A small clustered broker, for tests only.
//!
//! The released Rivven broker cannot form a cluster, so the operator's cluster features are tested
//! against this broker. It replicates metadata through Raft and records from leaders to followers, and
//! stores everything that it acknowledges on disk. It serves Rivven's wire protocol and the HTTP admin
//! API, both in the released broker's formats, and over TLS if configured.
//!
//! Its admin API refuses no more than the released broker's, so it elects a replica that is out of sync, and
//! only the operator's guards keep the records. `docs/run/several-brokers.md` lists what it has that Rivven
//! lacks. It can also inject faults.
//!
//! All timers are tokio's, and only file I/O blocks, so a whole cluster can run inside one test on a
//! paused clock.

pub mod config;
pub mod metadata;
pub mod tls;
pub mod users;

mod admin;
mod broker;
mod client;
mod controller;
mod data;
mod faults;
mod http;
mod membership;
mod program;

pub use broker::{Addresses, Broker};
pub use config::Config;
pub use http::Resolver;
pub use program::program;
