//! A guard is a check that can block a step or refuse a spec. Its reason identifies it in conditions, in
//! metrics and in the test that removes it.

use crate::reason::{Cause, Reason};

#[doc(hidden)]
pub use crate::compat::guard::*;

/// A check of an observation `O`.
pub struct Guard<O: ?Sized> {
    /// Identifies the guard. No two guards in a list have the same reason.
    pub reason: Reason,
    /// Returns `None` to pass, or a message that states the problem and the remedy.
    pub refuses: fn(&O) -> Option<String>,
}

impl<O: ?Sized> Guard<O> {
    pub fn check(&self, observed: &O) -> Option<Cause> {
        let message = (self.refuses)(observed)?;
        is_on::<O>(self.reason).then(|| Cause::new(self.reason, message))
    }
}

#[cfg(all(feature = "guard-switch", not(debug_assertions)))]
compile_error!("the feature guard-switch is for tests only");

#[cfg(feature = "guard-switch")]
thread_local! {
    /// The guard that is off on this thread: the name of the type that it checks, and its reason.
    pub static OFF: std::cell::Cell<Option<(&'static str, Reason)>> = const { std::cell::Cell::new(None) };
}

/// Whether the guard of an `O` with this reason applies: always, except in `cargo xtask guards`.
#[allow(unused_variables, clippy::extra_unused_type_parameters)]
pub(crate) fn is_on<O: ?Sized>(reason: Reason) -> bool {
    #[cfg(feature = "guard-switch")]
    if OFF.get() == Some((std::any::type_name::<O>(), reason)) {
        return false;
    }
    true
}

/// Joins the problems into one message. `None` if there are none.
pub fn list(problems: &[String]) -> Option<String> {
    (!problems.is_empty()).then(|| problems.join("; "))
}

/// Joins all refusals into one cause, with the reason of the first.
pub fn joined(refusals: &[Cause]) -> Option<Cause> {
    let messages: Vec<&str> = refusals
        .iter()
        .map(|refusal| refusal.message.as_str())
        .collect();
    Some(Cause::new(refusals.first()?.reason, messages.join("; ")))
}

/// Runs all guards in order, and returns the cause from each one that refuses.
pub fn refusals<O: ?Sized>(guards: &[Guard<O>], observed: &O) -> Vec<Cause> {
    guards
        .iter()
        .filter_map(|guard| guard.check(observed))
        .collect()
}

/// Returns "1 broker" or "2 brokers".
pub fn count(number: impl std::fmt::Display, noun: &str) -> String {
    let plural = if number.to_string() == "1" { "" } else { "s" };
    format!("{number} {noun}{plural}")
}
