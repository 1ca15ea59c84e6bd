//! The `Job` controller, for one completion: creates pods until one succeeds, each only after the
//! previous one has stopped (`podReplacementPolicy: Failed`).

use std::sync::Arc;

use serde_json::{Value, json};

use super::Nodes;
use super::deployment::{new_pod, pods};
use super::events::{self, forbidden};
use super::kubelet::{Behaviour, behaviour};
use crate::json::{condition, deleting, int, list, text};
use crate::store::{Key, Store};

pub(crate) fn run(store: &mut Store, nodes: &Nodes) {
    let all: Vec<(Key, Arc<Value>)> = store
        .list("batch", "jobs", None)
        .map(|(k, o)| (k.clone(), o.clone()))
        .collect();
    for (key, job) in all {
        let has_ended = ["Complete", "Failed"]
            .iter()
            .any(|end| condition(&job, end) == "True");
        if deleting(&job) || has_ended {
            continue;
        }
        let existing = pods(store, &key, text(&job, "/metadata/uid"));
        if job["spec"]["suspend"] == true {
            let kind = store.kind("", "pods").unwrap().clone();
            for (pod, _) in existing.iter().filter(|(_, pod)| !deleting(pod)) {
                let _ = store.delete(&kind, pod, &json!({}));
            }
        } else if existing
            .iter()
            .any(|(_, pod)| text(pod, "/status/phase") == "Succeeded")
        {
            let complete = json!([{ "type": "Complete", "status": "True", "lastTransitionTime": store.timestamp() }]);
            store.edit(&key, |o| {
                o["status"] = json!({ "succeeded": 1, "conditions": complete });
            });
        } else if existing
            .iter()
            .all(|(_, pod)| text(pod, "/status/phase") == "Failed")
        {
            let retries = int(&job, "/spec/backoffLimit", 6);
            let rules = list(&job, "/spec/podFailurePolicy/rules")
                .iter()
                .filter(|it| it["action"] == "FailJob");
            let is_final = rules
                .flat_map(|it| list(it, "/onExitCodes/values"))
                .any(|code| {
                    existing.iter().any(|(_, pod)| {
                        pod["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"]
                            == *code
                    })
                });
            if i64::try_from(existing.len()).unwrap() > retries || is_final {
                let failed = json!([{ "type": "Failed", "status": "True", "reason": "BackoffLimitExceeded", "lastTransitionTime": store.timestamp() }]);
                store.edit(&key, |o| o["status"] = json!({ "conditions": failed }));
                continue;
            }
            let kind = store.kind("", "pods").unwrap().clone();
            let label = ("batch.kubernetes.io/job-name", key.name.as_str());
            let name = format!("{}-{}", key.name, existing.len());
            let pod = new_pod(&job, &name, label);
            if let Behaviour::Forbidden(why) = behaviour(nodes, &pod) {
                let note = format!("Error creating: {}", forbidden(&name, &why));
                events::tell(store, &job, "FailedCreate", &note);
                continue;
            }
            let _ = store.create(&kind, &key.namespace, pod);
            store.edit(&key, |o| o["status"] = json!({ "active": 1 }));
        }
    }
}
