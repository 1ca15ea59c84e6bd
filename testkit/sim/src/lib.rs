//! A deterministic, in-process model of the Kubernetes API server and of the controllers around it.
//!
//! The operator's real code runs against it through an ordinary [`kube::Client`]: [`Sim::session`] gives
//! a named client whose requests are logged and counted. A test can make them fail, hang, return stale
//! data or disconnect. The model never reads a clock or sleeps, and derives all randomness from the
//! seed.
//!
//! | Module | Holds |
//! |---|---|
//! | `kinds` | what resources are served |
//! | `store` | objects, versions, history; create, update, delete and their rules |
//! | `defaults`, `validate` | the real server's defaulting and validation, where they affect this operator |
//! | `http`, `patch`, `watch`, `evict` | the HTTP API |
//! | `log`, `faults` | the request log, and fault injection |
//! | `controllers` | `StatefulSet` and `Job` controllers, scheduler, kubelet, volumes, garbage collector, … as plain functions |
//!
//! ```no_run
//! # async fn example() -> anyhow::Result<()> {
//! use rivven_sim::{Fault, Sim};
//! use std::time::Duration;
//!
//! let sim = Sim::new(1);
//! sim.apply(serde_json::json!({
//!     "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenCluster", "metadata": { "name": "x" }, "spec": { "replicas": 3 },
//! }));
//! let session = sim.session("operator");
//! session.on_write(3, Fault::CutAfter); // the process dies after its third write
//! let client = session.client(); // run the operator with it: tokio::spawn(operator(client))
//! session.ended().await; // then abort that task and start another with sim.client("operator")
//! sim.converge(Duration::from_secs(60), Duration::from_secs(3600)).await?;
//! println!("{:#?} {:#?}", sim.world(), sim.log().of("operator").writes().counts());
//! # Ok(())
//! # }
//! ```
//!
//! Not modelled: schemas, defaults (except that of the status) and CEL rules of custom resources (a real
//! API server checks those), server-side apply (rejected with 415, so that any use is noticed),
//! `PersistentVolume`s, `ControllerRevision` objects, authorization.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::missing_panics_doc,
    reason = "test support: a broken assumption shall end the test where it is broken"
)]

mod controllers;
mod defaults;
mod evict;
mod faults;
mod http;
mod json;
mod kinds;
mod log;
mod patch;
mod quantity;
mod refusal;
mod selector;
mod sim;
mod store;
mod validate;
mod watch;

pub use controllers::{Behaviour, Controller, Driver, VolumeBehaviour};
pub use faults::{Fault, Matcher, View};
pub use kinds::Kind;
pub use log::{Entry, Log, Verb};
pub use refusal::Refusal;
pub use sim::{NotQuiet, Session, Sim};
pub use store::{Change, Key};
