//! Chooses what runs: which spec, which containers and which pod template. Clusters and connects share it.
//!
//! [`choose()`] takes the [`History`], the requested [`Revision`], the [`Facts`] and the [`Answers`] so far.
//! It returns a [`Choice`], or an [`Ask`]: a check that the caller makes before it calls again. It knows
//! a spec only through [`Revision`], and a pod only through [`Workload`], which renders it.

mod access;
mod check;
mod choose;
mod containers;
mod generation;
mod history;
mod inputs;
mod revision;
mod rollback;
mod trial;
mod workload;

pub use access::{Logins, Network, common_clients};
pub use choose::{Choice, choose};
pub use generation::{Feature, Generation};
pub use history::{Halt, History};
pub use inputs::{Answers, Ask, Facts, ImageVersion, JobProgress};
pub use revision::{Need, Needs, Optional, Revision, Variant};
pub use trial::{Room, Trial};
pub use workload::{Proposal, Workload};
