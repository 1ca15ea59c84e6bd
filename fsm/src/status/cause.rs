//! Why something is refused, waits or is done. Guards, plans and admissions hold causes.

use super::finding::Finding;
use super::reasons::Reason;

/// A reason with its message: the code is for machines, the message for people.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cause {
    pub reason: Reason,
    /// What is wrong, or what is being done, about which broker or object.
    pub message: String,
    /// The broker, claim or object concerned, for `status.blockedBy`.
    pub on: Option<String>,
}

impl Cause {
    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self {
            reason,
            message: message.into(),
            on: None,
        }
    }

    /// Lists what was `seen`, with the reason's remedy. `None` if nothing was seen.
    pub(crate) fn with_remedy(reason: Reason, seen: &[String]) -> Option<Self> {
        let condition = Finding::warning(reason, seen)?.condition()?;
        Some(Self::new(reason, condition.message))
    }

    /// Joins all refusals into one cause, with the reason of the first.
    pub(crate) fn joined(refusals: &[Self]) -> Option<Self> {
        let messages: Vec<&str> = refusals.iter().map(|it| it.message.as_str()).collect();
        Some(Self::new(refusals.first()?.reason, messages.join("; ")))
    }
}

impl From<Cause> for Finding {
    fn from(cause: Cause) -> Self {
        Self::new(cause.reason, cause.message).concerning(cause.on)
    }
}
