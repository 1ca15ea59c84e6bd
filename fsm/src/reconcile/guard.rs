//! A guard is a check that can block a step or refuse a spec. Its reason identifies it in conditions, in
//! metrics and in the test that switches it off.

use crate::guard::is_on;
use crate::reason::Cause;
use crate::status::{Finding, Reason};

/// A check of an observation `O`.
pub struct Guard<O: ?Sized> {
    /// No two guards in a table have the same reason.
    pub reason: Reason,
    /// Returns `None` to pass, or a message that states the problem and ends with the remedy.
    pub refuses: fn(&O) -> Option<String>,
}

impl<O: ?Sized> Guard<O> {
    pub fn check(&self, observed: &O) -> Option<Finding> {
        let message = (self.refuses)(observed)?;
        is_on::<O>(self.reason).then(|| Finding::new(self.reason, message))
    }
}

/// Runs all guards in order, and returns what each one refuses.
pub(crate) fn refusals<O: ?Sized>(guards: &[Guard<O>], observed: &O) -> Vec<Finding> {
    guards
        .iter()
        .filter_map(|guard| guard.check(observed))
        .collect()
}

/// Like [`refusals`], in the form that a plan or an admission can hold.
pub(crate) fn causes<O: ?Sized>(guards: &[Guard<O>], observed: &O) -> Vec<Cause> {
    refusals(guards, observed)
        .into_iter()
        .map(Cause::from)
        .collect()
}
