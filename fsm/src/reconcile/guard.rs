//! A guard is a check that can block a step or refuse a spec. Its reason identifies it in conditions, in
//! metrics and in the test that switches it off.

use super::switch::Group;
use crate::status::{Cause, Reason};

/// A check of an observation `O`.
pub struct Guard<O: ?Sized> {
    /// No two guards in a table have the same reason.
    pub reason: Reason,
    /// Returns `None` to pass, or a message that states the problem and ends with the remedy.
    pub refuses: fn(&O) -> Option<String>,
}

impl<O: ?Sized> Guard<O> {
    pub fn check(&self, observed: &O) -> Option<Cause> {
        Some(Cause::new(self.reason, (self.refuses)(observed)?))
    }
}

/// Runs all guards of a group in order, and returns what each one refuses.
pub(crate) fn refusals<O: ?Sized>(group: Group, guards: &[Guard<O>], observed: &O) -> Vec<Cause> {
    let guards = guards.iter().filter(|it| group.is_on(it.reason));
    guards.filter_map(|it| it.check(observed)).collect()
}
