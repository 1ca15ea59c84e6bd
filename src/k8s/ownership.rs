//! Checks whether a live object belongs to a custom resource, and whether it is up to date.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use rivven_fsm::facts::Presence;
use serde_json::Value;

use super::{compare, object, written};
use crate::memory::Memory;
use crate::names;

pub(crate) fn is_controlled(meta: &ObjectMeta, uid: &str) -> bool {
    let mut owners = meta.owner_references.iter().flatten();
    owners.any(|owner| owner.controller == Some(true) && owner.uid == uid)
}

pub(crate) fn has_label(meta: &ObjectMeta, key: &str, value: &str) -> bool {
    let found = meta.labels.as_ref().and_then(|labels| labels.get(key));
    found.is_some_and(|found| found == value)
}

/// Like [`presence()`], but a mutation that the API server applies to every write is not drift.
pub(crate) fn compare_object(
    memory: &Memory,
    desired: &Value,
    live: Option<&Value>,
    uid: &str,
) -> Presence {
    match presence(desired, live, uid) {
        Presence::Drifted
            if live.is_some_and(|live| written::is_mutated(memory, desired, live)) =>
        {
            Presence::Current
        }
        other => other,
    }
}

/// Compares a live object with the desired one.
fn presence(desired: &Value, live: Option<&Value>, uid: &str) -> Presence {
    let Some(live) = live else {
        return Presence::Missing;
    };
    match ownership(&object::metadata(live), uid) {
        Presence::Current if compare::is_current(desired, live) => {
            if compare::is_stale(desired, live) {
                Presence::Stale
            } else {
                Presence::Current
            }
        }
        Presence::Current => Presence::Drifted,
        other => other,
    }
}

/// Checks that an object's controller reference has this uid. Labels and names are not trusted.
pub(crate) fn ownership(live: &ObjectMeta, uid: &str) -> Presence {
    let mut owners = live.owner_references.iter().flatten();
    let name = live.name.as_deref().unwrap_or_default();
    match owners.find(|owner| owner.controller == Some(true)) {
        Some(owner) if owner.uid != uid => Presence::Foreign {
            owner: format!("{} {} (the controller of {name})", owner.kind, owner.name),
        },
        Some(_) if live.deletion_timestamp.is_some() => Presence::Deleting,
        Some(_) => Presence::Current,
        None => Presence::Foreign {
            owner: format!("somebody else ({name} has no controller)"),
        },
    }
}

pub(crate) fn uid_of(live: &Value) -> String {
    object::metadata(live).uid.unwrap_or_default()
}

pub(crate) fn has_finalizer(object: &impl ResourceExt) -> bool {
    object.finalizers().iter().any(|f| f == names::FINALIZER)
}
