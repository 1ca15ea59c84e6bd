//! Garbage collection by owner reference, and deletion of namespaces and CRDs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Value, json};

use crate::json::{deleting, list, text};
use crate::store::{Key, Store};

fn all(store: &Store) -> Vec<(Key, Arc<Value>)> {
    store
        .objects
        .iter()
        .map(|(k, o)| (k.clone(), o.clone()))
        .collect()
}

fn delete(store: &mut Store, key: &Key, options: &Value) {
    if let Some(kind) = store.kind(&key.group, &key.plural).cloned() {
        let _ = store.delete(&kind, key, options);
    }
}

fn lift(store: &mut Store, key: &Key, finalizer: &str) {
    store.edit(key, |o| {
        let mut rest = list(o, "/metadata/finalizers").to_vec();
        rest.retain(|f| f != finalizer);
        o["metadata"]["finalizers"] = rest.into();
    });
}

fn has(o: &Value, finalizer: &str) -> bool {
    list(o, "/metadata/finalizers")
        .iter()
        .any(|f| f == finalizer)
}

fn owners(o: &Value) -> &[Value] {
    list(o, "/metadata/ownerReferences")
}

/// The owners that wait with this finalizer, each with its dependents. A search of the store for each owner would
/// take time that grows with the square of the number of clusters.
fn waiting_owners(store: &Store, finalizer: &str) -> BTreeMap<String, (Key, Vec<Key>)> {
    let waiting = (store.objects.iter()).filter(|(_, o)| deleting(o) && has(o, finalizer));
    let mut by_uid: BTreeMap<_, _> = waiting
        .map(|(key, o)| {
            (
                text(o, "/metadata/uid").to_owned(),
                (key.clone(), Vec::new()),
            )
        })
        .collect();
    if by_uid.is_empty() {
        return by_uid;
    }
    for (key, object) in &store.objects {
        for owner in owners(object) {
            if let Some((_, dependents)) = by_uid.get_mut(text(owner, "/uid")) {
                dependents.push(key.clone());
            }
        }
    }
    by_uid
}

/// Orphans dependents, then deletes those whose owners are gone, then finishes foreground deletions.
pub(crate) fn run(store: &mut Store) {
    for (uid, (key, dependents)) in waiting_owners(store, "orphan") {
        for dependent in &dependents {
            store.edit(dependent, |o| {
                let mut rest = owners(o).to_vec();
                rest.retain(|r| r["uid"] != uid);
                set_owners(o, rest);
            });
        }
        lift(store, &key, "orphan");
    }
    let objects = all(store);
    let uids = |holds: &dyn Fn(&Value) -> bool| -> BTreeSet<String> {
        objects
            .iter()
            .filter(|(_, o)| holds(o))
            .map(|(_, o)| text(o, "/metadata/uid").to_owned())
            .collect()
    };
    let alive = uids(&|_| true);
    let waiting = uids(&|o| deleting(o) && has(o, "foregroundDeletion"));
    for (key, object) in objects
        .iter()
        .filter(|(_, o)| !owners(o).is_empty() && !deleting(o))
    {
        let solid =
            |r: &Value| alive.contains(text(r, "/uid")) && !waiting.contains(text(r, "/uid"));
        let (kept, gone): (Vec<Value>, Vec<Value>) =
            owners(object).iter().cloned().partition(solid);
        if gone.is_empty() {
            continue;
        }
        if kept.is_empty() {
            let foreground = gone.iter().any(|r| waiting.contains(text(r, "/uid")));
            let policy = if foreground {
                "Foreground"
            } else {
                "Background"
            };
            // Foreground deletion matters only for an object with dependents. On a pod the finalizer
            // would be removed at once.
            let uid = json!({ "uid": object["metadata"]["uid"] });
            delete(
                store,
                key,
                &json!({ "propagationPolicy": policy, "preconditions": uid }),
            );
        } else {
            store.edit(key, |o| set_owners(o, kept));
        }
    }
    for (uid, (key, dependents)) in waiting_owners(store, "foregroundDeletion") {
        let blocks = |r: &Value| r["uid"] == uid && r["blockOwnerDeletion"] == true;
        let mut remaining = dependents.iter().filter_map(|it| store.get(it));
        if !remaining.any(|o| owners(o).iter().any(blocks)) {
            lift(store, &key, "foregroundDeletion");
        }
    }
}

fn set_owners(o: &mut Value, owners: Vec<Value>) {
    if owners.is_empty() {
        crate::json::remove(&mut o["metadata"], "ownerReferences");
    } else {
        o["metadata"]["ownerReferences"] = owners.into();
    }
}

/// Deletes the contents of terminating namespaces and CRDs, and removes each once it is empty.
pub(crate) fn namespaces(store: &mut Store) {
    for (key, _) in all(store)
        .into_iter()
        .filter(|(k, o)| k.plural == "namespaces" && deleting(o))
    {
        empty(store, &key, "kubernetes", |k| k.namespace == key.name);
    }
    for (key, crd) in all(store)
        .into_iter()
        .filter(|(k, o)| k.plural == "customresourcedefinitions" && deleting(o))
    {
        let (group, plural) = (text(&crd, "/spec/group"), text(&crd, "/spec/names/plural"));
        empty(
            store,
            &key,
            "customresourcecleanup.apiextensions.k8s.io",
            |k| k.group == group && k.plural == plural,
        );
    }
}

fn empty(store: &mut Store, key: &Key, finalizer: &str, inside: impl Fn(&Key) -> bool) {
    let contents: Vec<_> = all(store).into_iter().filter(|(k, _)| inside(k)).collect();
    if contents.is_empty() {
        lift(store, key, finalizer);
    }
    for (inner, _) in contents.iter().filter(|(_, o)| !deleting(o)) {
        delete(store, inner, &json!({ "propagationPolicy": "Background" }));
    }
}
