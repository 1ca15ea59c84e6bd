//! The temporary cluster of a rehearsal, and the login and the Job that compare it with the live one.

use rivven_operator::names;
use serde_json::{Value, json};

use crate::server::pick;

/// The spec fields that the temporary cluster inherits. Other fields could expose that cluster, route the
/// live cluster's traffic to it, or delete restored records.
const COPIED: [&str; 13] = [
    "version",
    "image",
    "imagePullPolicy",
    "imagePullSecrets",
    "resources",
    "config",
    "affinity",
    "topologySpreadConstraints",
    "tolerations",
    "nodeSelector",
    "priorityClassName",
    "serviceAccountName",
    "securityContext",
];

/// Where the forwarder in the comparison's pod listens. It logs in to the temporary cluster.
const FORWARDER: &str = "127.0.0.1:9292";
const LOGIN_DIR: &str = "/etc/rivven-rehearsal";

/// Builds the temporary cluster. `in_force` is the spec that the `live` cluster currently runs.
pub fn cluster(name: &str, live: &Value, in_force: &Value, backup: &Value) -> Value {
    let mut spec = pick(in_force, &COPIED);
    spec["replicas"] = json!(1);
    // A policy may demand these. The sidecars stay behind, because they would act for the live cluster.
    if let Some(pod) = in_force["podTemplate"].get("spec") {
        let settings = [
            "runtimeClassName",
            "hostUsers",
            "dnsConfig",
            "hostAliases",
            "imagePullSecrets",
        ];
        spec["podTemplate"]["spec"] = pick(pod, &settings);
    }
    // The copy has the live records, and stays if this process is killed. Its one user needs no rules.
    spec["auth"] = json!({ "enabled": true, "mechanism": "scram", "rbac": { "enabled": false } });
    spec["metrics"] = json!({ "enabled": false });
    spec["networkPolicy"] = pick(&in_force["networkPolicy"], &["istioAmbient"]);
    spec["networkPolicy"]["clientsFrom"] = json!([]);
    spec["storage"] = pick(&in_force["storage"], &["size", "storageClassName"]);
    spec["storage"]["reclaimPolicy"] = json!("Delete");
    // The records may have outgrown the size in the spec.
    let capacity = &live["status"]["brokers"][0]["volume"]["capacity"];
    if in_force["storage"]["autoExpand"].is_object() && capacity.is_string() {
        spec["storage"]["size"] = capacity.clone();
    }
    // The restore's Job inherits this metadata, and may need it for workload identity.
    if let Some(metadata) = backup["spec"].get("inheritedMetadata") {
        spec["inheritedMetadata"] = metadata.clone();
    }
    spec["restoreFrom"] = pick(&backup["spec"], &["serviceAccountName", "podTemplate"]);
    spec["restoreFrom"]["source"] = backup["spec"]["destination"].clone();
    json!({
        "apiVersion": "rivven.io/v1alpha1",
        "kind": "RivvenCluster",
        "metadata": { "name": name, "labels": { names::REHEARSAL_OF: live["metadata"]["name"] } },
        "spec": spec,
    })
}

/// Builds the only user of the temporary cluster, which has the cluster's name and is deleted with it.
pub fn user(cluster: &str, uid: &str) -> Value {
    json!({
        "apiVersion": "rivven.io/v1alpha1",
        "kind": "RivvenUser",
        "metadata": { "name": cluster, "ownerReferences": [owner(cluster, uid)] },
        "spec": { "clusterRef": { "name": cluster } },
    })
}

fn owner(cluster: &str, uid: &str) -> Value {
    json!({ "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenCluster", "name": cluster, "uid": uid })
}

/// The name of the Job that compares the two clusters.
pub fn job_name(cluster: &str) -> String {
    format!("rivven-{cluster}-compare")
}

/// Builds the comparison Job from the backup's `pod` template, which can already reach the live broker.
pub fn job(cluster: &str, uid: &str, mut pod: Value) -> Value {
    // With these labels the operator would mistake the pod's result for a backup's restore point.
    if let Some(Value::Object(labels)) = pod.pointer_mut("/metadata/labels") {
        let own = names::backup_labels("");
        labels.retain(|label, _| !own.contains_key(label) && !label.starts_with(names::PREFIX));
    }
    if let Some(Value::Object(annotations)) = pod.pointer_mut("/metadata/annotations") {
        annotations.retain(|key, _| !key.starts_with(names::PREFIX));
    }
    // This Job does not read the archive, so it need not run on the node that mounts the archive.
    if let Some(Value::Object(affinity)) = pod.pointer_mut("/spec/affinity") {
        affinity.remove("podAffinity");
    }
    for list in ["/spec/volumes", "/spec/containers/0/volumeMounts"] {
        if let Some(Value::Array(list)) = pod.pointer_mut(list) {
            list.retain(|entry| entry["name"] != "archives");
        }
    }
    if let Some(Value::Array(args)) = pod.pointer_mut("/spec/containers/0/args") {
        let is_kept = |pair: &&[Value]| {
            matches!(
                pair[0].as_str(),
                Some("--broker" | "--topics" | "--exclude")
            )
        };
        let kept = args.windows(2).filter(is_kept).flatten().cloned();
        let own = ["--restored", FORWARDER, "--result", "/dev/termination-log"].map(Value::from);
        *args = [json!("compare")]
            .into_iter()
            .chain(kept)
            .chain(own)
            .collect();
    }
    add_forwarder(&mut pod["spec"], cluster);
    json!({
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": { "name": job_name(cluster), "labels": pod["metadata"]["labels"], "ownerReferences": [owner(cluster, uid)] },
        "spec": { "backoffLimit": 0, "template": pod },
    })
}

/// The comparison has one login, which is for the live cluster. The forwarder is no native sidecar, because
/// Kubernetes 1.28 has none. So the Job runs until it is deleted.
fn add_forwarder(pod: &mut Value, cluster: &str) {
    const VOLUME: &str = "rehearsal-login";
    let mut forwarder = pick(
        &pod["containers"][0],
        &["image", "imagePullPolicy", "securityContext"],
    );
    forwarder["name"] = json!("forwarder");
    forwarder["command"] = json!([
        "/rivven-proxy",
        "forward",
        format!("--listen={FORWARDER}"),
        format!("--user-dir={LOGIN_DIR}")
    ]);
    forwarder["resources"] = json!({
        "requests": { "cpu": "10m", "memory": "16Mi" },
        "limits": { "cpu": "500m", "memory": "64Mi" },
    });
    forwarder["volumeMounts"] =
        json!([{ "name": VOLUME, "mountPath": LOGIN_DIR, "readOnly": true }]);
    let volume = json!({ "name": VOLUME, "secret": { "secretName": names::user_secret(cluster) } });
    for (list, entry) in [("containers", forwarder), ("volumes", volume)] {
        match &mut pod[list] {
            Value::Array(entries) => entries.push(entry),
            missing => *missing = json!([entry]),
        }
    }
}
