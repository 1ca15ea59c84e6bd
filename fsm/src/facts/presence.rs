//! Whether the Kubernetes objects that a resource owns or needs exist.

use crate::status::{Cause, Reason};
use crate::text::list;

/// How a live object compares with the desired one.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Presence {
    Missing,
    /// The object matches the desired one.
    Current,
    Drifted,
    /// The object matches the spec, but other contents are out of date. Updating it does not change the
    /// cluster's phase.
    Stale,
    Deleting,
    /// The object is ours but no longer desired. The uid is the precondition for deleting it.
    Surplus {
        uid: String,
    },
    /// An object with that name exists and is not ours. `owner` is for messages.
    Foreign {
        owner: String,
    },
    /// Kubernetes has refused its last write, and the resource works without it.
    Refused {
        why: String,
    },
    /// The object could not be read, so the operator does not change it.
    Unknown {
        why: String,
    },
}

impl Presence {
    /// The problem that must clear before the operator can act on an object of this kind.
    pub fn obstacle(&self, kind: &str) -> Option<Cause> {
        Some(match self {
            Self::Unknown { why } => {
                Cause::new(Reason::Unreadable, format!("{kind} cannot be read: {why}"))
            }
            Self::Deleting => Cause::new(
                Reason::WaitingForDeletion,
                format!("{kind} is being deleted"),
            ),
            _ => return None,
        })
    }
}

/// An object that the spec refers to but the operator does not create: a Secret, a ConfigMap or an
/// issuer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prerequisite {
    /// The object's kind and name, as `Secret name`.
    pub what: String,
    /// `None`: the lookup failed.
    pub present: Option<bool>,
}

impl Prerequisite {
    /// Lists the missing prerequisites. A failed lookup counts as missing, and is retried.
    pub fn lacking(all: &[Self]) -> Option<String> {
        let missing = |one: &Self| match one.present {
            Some(true) => None,
            Some(false) => Some(format!("{} does not exist", one.what)),
            None => Some(format!("{} could not be looked up", one.what)),
        };
        list(&all.iter().filter_map(missing).collect::<Vec<_>>())
    }
}
