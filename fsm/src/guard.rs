//! For the type of a guard, see [`reconcile::Guard`](crate::reconcile::Guard) in `reconcile/guard.rs`.
//!
//! This file has what guards share: the switch of `cargo xtask guards`, and parts of their messages.

use crate::reason::Cause;
use crate::status::Reason;

#[cfg(all(feature = "guard-switch", not(debug_assertions)))]
compile_error!("the feature guard-switch is for tests only");

#[cfg(feature = "guard-switch")]
thread_local! {
    /// The guard that is off on this thread: the name of the type that it checks, and its reason.
    pub static OFF: std::cell::Cell<Option<(&'static str, Reason)>> = const { std::cell::Cell::new(None) };
}

/// Whether the guard of an `O` with this reason applies: always, except in `cargo xtask guards`.
#[allow(
    unused_variables,
    clippy::extra_unused_type_parameters,
    clippy::needless_pass_by_value
)]
pub(crate) fn is_on<O: ?Sized>(reason: impl Into<Reason>) -> bool {
    #[cfg(feature = "guard-switch")]
    if OFF.get() == Some((std::any::type_name::<O>(), reason.into())) {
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

/// Returns "1 broker" or "2 brokers".
pub fn count(number: impl std::fmt::Display, noun: &str) -> String {
    let plural = if number.to_string() == "1" { "" } else { "s" };
    format!("{number} {noun}{plural}")
}
