//! Chooses what an edit of a connect does: whether the accepted spec stays in force, whether the workers use
//! TLS, and whether each connector runs with its requested settings, with its accepted ones, or not at all.
//!
//! `choose` takes the [`Inputs`] and the answers so far. It returns a [`Choice`], or asks for a check.
//! [`check_and_choose`] has the [`Checks`] answer, and calls it again. A connect without a pending edit is
//! checked and observed once.

mod answer;
mod choose;
mod inputs;
mod questions;
mod selection;
mod starts;
mod tls;

pub use answer::{Checks, check_and_choose};
pub use choose::Choice;
pub use inputs::{Change, ConnectorFacts, Inputs};
pub use questions::{Backlog, SpecState, Verdict};
pub use selection::{Refusals, Selection, Settings, Spec};
pub use starts::{PatternTimes, Starts};
pub use tls::{Tls, Transport};
