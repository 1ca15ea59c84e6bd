//! The `Deployment` controller for strategy `Recreate`: old pods are gone before a new one is created.
//! There are no `ReplicaSet` objects, but a terminating pod is still replaced at once.

use std::sync::Arc;

use serde_json::{Value, json};

use super::Nodes;
use super::events::forbidden;
use super::kubelet::{Behaviour, behaviour};
use crate::json::{condition, controller_uid, deleting, hash, int, text};
use crate::store::{Key, Store};

pub(crate) fn run(store: &mut Store, nodes: &Nodes) {
    let all: Vec<(Key, Arc<Value>)> = store
        .list("apps", "deployments", None)
        .map(|(k, o)| (k.clone(), o.clone()))
        .collect();
    for (key, deployment) in all {
        if !deleting(&deployment) {
            reconcile(store, nodes, &key, &deployment);
        }
    }
}

/// The pods that this object controls.
pub(super) fn pods(store: &Store, key: &Key, uid: &str) -> Vec<(Key, Arc<Value>)> {
    let own = store
        .list("", "pods", Some(&key.namespace))
        .filter(|(_, pod)| controller_uid(pod) == uid);
    own.map(|(k, p)| (k.clone(), p.clone())).collect()
}

fn ended(pod: &Value) -> bool {
    matches!(text(pod, "/status/phase"), "Failed" | "Succeeded")
}

fn reconcile(store: &mut Store, nodes: &Nodes, key: &Key, deployment: &Value) {
    let kind = store.kind("", "pods").unwrap().clone();
    let template = &deployment["spec"]["template"];
    let revision = format!("{:010x}", hash(&[&template.to_string()]) & 0xff_ffff_ffff);
    let uid = text(deployment, "/metadata/uid");
    let is_current = |pod: &Value| text(pod, "/metadata/labels/pod-template-hash") == revision;
    let existing = pods(store, key, uid);
    for (pod_key, _) in existing
        .iter()
        .filter(|(_, pod)| !is_current(pod) && !deleting(pod))
    {
        let _ = store.delete(&kind, pod_key, &json!({}));
    }
    let existing = pods(store, key, uid);
    let old = existing
        .iter()
        .any(|(_, pod)| !is_current(pod) && !ended(pod));
    let active: Vec<_> = existing
        .iter()
        .filter(|(_, pod)| is_current(pod) && !deleting(pod) && !ended(pod))
        .collect();
    let wanted = usize::try_from(int(deployment, "/spec/replicas", 1)).unwrap_or(0);
    for (surplus, _) in active.iter().skip(wanted) {
        let _ = store.delete(&kind, surplus, &json!({}));
    }
    let mut refused = None;
    if !old {
        for _ in active.len()..wanted {
            // The first unused number replaces the real controller's random suffix.
            let name = |nth: usize| format!("{}-{revision}-{nth}", key.name);
            let free = (0..1_000).map(name).find(|name| {
                store
                    .get(&Key::core("pods", &key.namespace, name))
                    .is_none()
            });
            let pod = new_pod(
                deployment,
                &free.unwrap_or_default(),
                ("pod-template-hash", &revision),
            );
            match behaviour(nodes, &pod) {
                Behaviour::Forbidden(why) => refused = Some(forbidden(&key.name, &why)),
                _ => drop(store.create(&kind, &key.namespace, pod)),
            }
        }
    }
    let existing = pods(store, key, uid);
    let count = |holds: &dyn Fn(&Value) -> bool| {
        existing
            .iter()
            .filter(|(_, pod)| !ended(pod) && holds(pod))
            .count()
    };
    let ready = count(&|pod| condition(pod, "Ready") == "True" && !deleting(pod));
    let mut status = json!({
        "observedGeneration": deployment["metadata"]["generation"], "replicas": count(&|_| true),
        "updatedReplicas": count(&is_current), "readyReplicas": ready, "availableReplicas": ready,
    });
    if let Some(why) = refused {
        status["conditions"] = json!([{ "type": "ReplicaFailure", "status": "True", "reason": "FailedCreate", "message": why }]);
    }
    store.edit(key, |o| o["status"] = status);
}

/// Builds a pod from its owner's template, with one extra label.
pub(super) fn new_pod(owner: &Value, name: &str, (label, value): (&str, &str)) -> Value {
    let template = &owner["spec"]["template"];
    let mut pod = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": template["metadata"], "spec": template["spec"] });
    pod["metadata"]["name"] = name.into();
    pod["metadata"]["labels"][label] = value.into();
    pod["metadata"]["ownerReferences"] = json!([{
        "apiVersion": owner["apiVersion"], "kind": owner["kind"], "name": owner["metadata"]["name"],
        "uid": owner["metadata"]["uid"], "controller": true, "blockOwnerDeletion": true,
    }]);
    pod
}
