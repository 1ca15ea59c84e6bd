//! The operator as a process: command line, leadership, health, metrics, logs, and shutdown.
//!
//! These modules are independent of the reconcile logic. `main` wires them together:
//!
//! 1. [`cli::Cli::parse`](clap::Parser::parse), [`logging::init`], [`shutdown::Stop::on_signals`];
//! 2. [`server::bind`] twice, then [`server::serve_health`] and [`server::serve_metrics`];
//! 3. [`leader::Elector::run`] alongside the controllers, which check
//!    [`leader::Leadership::rights`] before each write;
//! 4. on a signal, the controllers drain, the elector releases the Lease, and the process exits.

pub mod cli;
pub mod client;
pub mod clusters;
mod descriptions;
pub mod health;
pub mod leader;
pub mod lease;
pub mod logging;
pub mod metrics;
pub mod objects;
pub mod panics;
pub mod probe;
pub mod server;
pub mod shutdown;
pub mod topics;
pub mod untouched;
