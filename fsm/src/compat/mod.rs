//! Forwards the public items of earlier releases, so that programs that use this crate keep compiling.
//! The modules that had them re-export them. The operator uses none, and Clippy reports it if it does.
//!
//! They are deprecated only for Clippy and rustdoc, so that a program that denies warnings still builds.
#![allow(deprecated, reason = "these are the deprecated items")]

pub mod decision;
mod execution;
pub mod expansion;
pub mod guards;
pub mod kinds;
pub mod later;
pub mod losses;
mod paths;
pub mod placement;
pub mod reports;
pub mod rollout;
pub mod warning;

pub use paths::*;

pub mod root {
    pub use super::decision::{Condition, ConditionType, Decision};
    pub use super::execution::StepRules;
    pub use super::guards::guard::Guard;
    pub use super::{later, warning};
    #[doc(hidden)]
    pub use crate::reason::Cause as Refusal;
}
