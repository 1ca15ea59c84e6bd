//! For the result of a reconcile, see [`reconcile::Decision`](crate::reconcile::Decision) in `reconcile/decision.rs`.
//!
//! This file has what a planner says about the steps that cannot run yet.

use crate::reason::{Cause, Reason};
use crate::status::Finding;

/// What blocks a step. Waiting is recorded as a value and never raised as an error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocked {
    pub reason: Reason,
    /// The broker, claim or object concerned.
    pub on: Option<String>,
    pub message: String,
}

impl Blocked {
    pub fn cause(&self) -> Cause {
        Cause::new(self.reason, &self.message)
    }
}

impl From<Cause> for Blocked {
    fn from(Cause { reason, message }: Cause) -> Self {
        Self {
            reason,
            on: None,
            message,
        }
    }
}

impl From<Blocked> for Finding {
    fn from(blocked: Blocked) -> Self {
        Self::new(blocked.reason, blocked.message).concerning(blocked.on)
    }
}
