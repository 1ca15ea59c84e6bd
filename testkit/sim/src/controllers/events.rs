//! Records the Events that report a failed pod or volume creation, and a later success. Controllers
//! report these nowhere else.

use serde_json::{Value, json};

use crate::json::{hash, text};
use crate::store::Store;

/// Records an Event about an object, unless its latest Event has the same message. Real controllers
/// increment that Event's count instead.
pub(super) fn tell(store: &mut Store, about: &Value, reason: &str, note: &str) {
    let (namespace, uid) = (
        text(about, "/metadata/namespace").to_owned(),
        text(about, "/metadata/uid").to_owned(),
    );
    if last(store, &namespace, &uid).is_some_and(|event| event["note"] == note) {
        return;
    }
    let now = store.timestamp();
    let failed = reason.contains("Failed");
    let event = json!({
        "apiVersion": "events.k8s.io/v1", "kind": "Event", "eventTime": null,
        "metadata": { "name": format!("{}.{:x}", text(about, "/metadata/name"), hash(&[uid.as_str(), note, now.as_str()])) },
        "regarding": { "kind": about["kind"], "namespace": namespace, "name": about["metadata"]["name"], "uid": uid },
        "type": if failed { "Warning" } else { "Normal" }, "reason": reason, "note": note,
        "deprecatedCount": 1, "deprecatedFirstTimestamp": now, "deprecatedLastTimestamp": now,
    });
    let kind = store.kind("events.k8s.io", "events").unwrap().clone();
    let _ = store.create(&kind, &namespace, event);
}

/// Whether the latest Event about an object reports a failure.
pub(super) fn has_failed(store: &Store, about: &Value) -> bool {
    let last = last(
        store,
        text(about, "/metadata/namespace"),
        text(about, "/metadata/uid"),
    );
    last.is_some_and(|event| text(event, "/reason").contains("Failed"))
}

fn last<'a>(store: &'a Store, namespace: &'a str, uid: &str) -> Option<&'a Value> {
    let told = store
        .list("events.k8s.io", "events", Some(namespace))
        .map(|(_, event)| event.as_ref());
    let of_it = told
        .filter(|event| event["regarding"]["uid"] == uid && event["deprecatedCount"].is_number());
    of_it.max_by_key(|event| {
        text(event, "/metadata/resourceVersion")
            .parse::<u64>()
            .unwrap_or_default()
    })
}

/// The API server's message for a pod that a quota or a policy rejects.
pub(super) fn forbidden(pod: &str, why: &str) -> String {
    format!("pods \"{pod}\" is forbidden: {why}")
}
