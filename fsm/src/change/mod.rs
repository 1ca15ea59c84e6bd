//! Chooses what runs: which spec, which containers and which pod template. Clusters and connects share it.
//!
//! [`choose()`] takes the [`History`], the requested [`Revision`], the [`Inputs`] and the [`Answers`] so far.
//! It returns a [`Choice`], or a [`Query`]: a check that the caller makes before it calls again. It knows
//! a spec only through [`Revision`], and a pod only through [`Workload`], which renders it.
//! [`check_and_choose`] is that loop, and `verdict` verifies or halts the rollout of what was chosen.

mod access;
mod answer;
mod check;
mod choose;
mod containers;
mod generation;
mod history;
pub mod image_check;
mod inputs;
pub mod latest;
mod opening;
mod parts;
pub mod pod_check;
pub mod release;
pub mod request;
mod restart;
mod revision;
mod rollback;
pub mod start;
mod trial;
mod unverified;
pub(crate) mod verdict;
pub mod version_check;
mod workload;

pub use access::{Logins, Network, common_clients};
pub use answer::{Checks, check_and_choose};
pub use choose::{Choice, choose};
pub use generation::{Feature, Generation};
pub use history::{Halt, History};
pub use inputs::{Answers, ImageVersion, Inputs, JobProgress, Query};
pub use opening::{CheckingProxy, ClientChecks, Opening};
pub(crate) use parts::may_be_refused;
pub use restart::restarted_at;
pub use revision::{Need, Needs, Optional, PodOptions, Revision};
pub use trial::{Room, Trial};
pub use unverified::Unverified;
pub use verdict::{Strategy, has_missed_start, is_verified};
pub use workload::{Part, Proposal, Workload};
