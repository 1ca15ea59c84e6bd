//! Conformance checks of the API server's rules for specific kinds.

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Event, PersistentVolumeClaim, Pod, Secret, Service};
use k8s_openapi::api::events::v1;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::{Api, EvictParams, ListParams};
use kube::{Client, Error, ResourceExt};
use serde_json::{Value, json};

use super::{Writes, conflict, invalid, not_found, object, refused};

fn service(name: &str, port: i64) -> Result<Service> {
    object(
        json!({ "metadata": { "name": name }, "spec": { "selector": { "app": "x" }, "ports": [{ "port": port }] } }),
    )
}

/// The server assigns the cluster IP, which is then immutable.
pub(super) async fn services(client: &Client, namespace: &str) -> Result<()> {
    let services: Api<Service> = Api::namespaced(client.clone(), namespace);
    let made = serde_json::to_value(services.post(&service("services", 80)?).await?)?;
    let ip = made["spec"]["clusterIP"].clone();
    ensure!(ip.is_string() && made["spec"]["clusterIPs"] == json!([ip]));
    ensure!(made["spec"]["ports"] == json!([{ "port": 80, "protocol": "TCP", "targetPort": 80 }]));
    ensure!(made["spec"]["type"] == "ClusterIP" && made["spec"]["sessionAffinity"] == "None");
    let next = serde_json::to_value(services.put("services", &service("services", 81)?).await?)?;
    ensure!(next["spec"]["clusterIP"] == ip && next["spec"]["ports"][0]["port"] == 81);
    let move_it = json!({ "spec": { "clusterIP": "None", "clusterIPs": ["None"] } });
    invalid(services.merge("services", &move_it).await)?;
    invalid(services.post(&service("has.a.dot", 80)?).await)
}

/// A StatefulSet like those that the operator creates.
pub fn stateful_set(name: &str, replicas: i64, image: &str) -> Value {
    json!({
        "metadata": { "name": name, "labels": { "app": name } },
        "spec": {
            "replicas": replicas, "serviceName": name, "podManagementPolicy": "Parallel",
            "updateStrategy": { "type": "OnDelete" }, "selector": { "matchLabels": { "app": name } },
            "template": {
                "metadata": { "labels": { "app": name, "tier": "t" } },
                "spec": { "containers": [{
                    "name": "main", "image": image, "env": [{ "name": "A", "value": "b" }],
                    "resources": { "limits": { "memory": "1024Mi", "cpu": "0.5" } },
                    "ports": [{ "containerPort": 9090 }],
                    "readinessProbe": { "httpGet": { "path": "/health", "port": 9090 } },
                    "volumeMounts": [{ "name": "data", "mountPath": "/data" }],
                }] },
            },
            "volumeClaimTemplates": [{
                "metadata": { "name": "data", "labels": { "claim": "yes" } },
                "spec": { "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1024Mi" } } },
            }],
        },
    })
}

/// Defaults and immutable fields of a StatefulSet.
pub(super) async fn stateful_sets(client: &Client, namespace: &str) -> Result<()> {
    let sets: Api<StatefulSet> = Api::namespaced(client.clone(), namespace);
    let made = sets
        .post(&object(stateful_set("frozen", 0, "image:1"))?)
        .await?;
    let seen = serde_json::to_value(&made)?;
    let template = &seen["spec"]["template"]["spec"];
    let container = json!({
        "resources": { "limits": { "memory": "1Gi", "cpu": "500m" } },
        "ports": [{ "containerPort": 9090, "protocol": "TCP" }],
        "imagePullPolicy": "IfNotPresent",
        "terminationMessagePolicy": "File",
        "terminationMessagePath": "/dev/termination-log",
        "readinessProbe": {
            "httpGet": { "path": "/health", "port": 9090, "scheme": "HTTP" },
            "timeoutSeconds": 1, "periodSeconds": 10, "successThreshold": 1, "failureThreshold": 3,
        },
    });
    let pod = json!({ "restartPolicy": "Always", "terminationGracePeriodSeconds": 30, "securityContext": {} });
    let set = json!({
        "revisionHistoryLimit": 10,
        "persistentVolumeClaimRetentionPolicy": { "whenDeleted": "Retain", "whenScaled": "Retain" },
        "volumeClaimTemplates": [{
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": { "name": "data", "labels": { "claim": "yes" } },
            "spec": { "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } }, "volumeMode": "Filesystem" },
            "status": { "phase": "Pending" },
        }],
    });
    for (found, defaults) in [
        (&template["containers"][0], container),
        (template, pod),
        (&seen["spec"], set),
    ] {
        for (field, value) in defaults.as_object().into_iter().flatten() {
            ensure!(found[field] == *value, "{field}: {}", found[field]);
        }
    }
    let mut same = object::<StatefulSet>(stateful_set("frozen", 0, "image:1"))?;
    // Retry on conflict, because a real control plane writes the StatefulSet's status concurrently.
    let written = loop {
        same.metadata.resource_version = sets.get("frozen").await?.resource_version();
        match sets.put("frozen", &same).await {
            Err(kube::Error::Api(status)) if status.code == 409 => {}
            written => break written?,
        }
    };
    ensure!(
        written.metadata.generation == made.metadata.generation,
        "writing the same form again changed the spec"
    );
    for spec in [
        json!({ "serviceName": "other" }),
        json!({ "podManagementPolicy": "OrderedReady" }),
        json!({ "volumeClaimTemplates": null }),
        json!({ "template": { "metadata": { "labels": { "app": "other" } } } }),
    ] {
        invalid(sets.merge("frozen", &json!({ "spec": spec })).await)?;
    }
    sets.merge("frozen", &json!({ "spec": {
        "replicas": 0, "minReadySeconds": 1, "template": { "metadata": { "annotations": { "a": "b" } } },
        "persistentVolumeClaimRetentionPolicy": { "whenDeleted": "Delete" }, "updateStrategy": { "type": "OnDelete" },
    } }))
    .await?;
    Ok(())
}

fn pod(name: &str, app: &str) -> Result<Pod> {
    object(json!({
        "metadata": { "name": name, "labels": { "app": app } },
        "spec": { "containers": [{ "name": "main", "image": "image:1" }], "automountServiceAccountToken": false },
    }))
}

/// Checks that eviction respects the disruption budget and preconditions. Not part of [`api`]: it writes
/// the budget's status itself, so it needs an API server without a disruption controller.
pub async fn evictions(client: &Client, namespace: &str) -> Result<()> {
    let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
    let budgets: Api<PodDisruptionBudget> = Api::namespaced(client.clone(), namespace);
    let budget = json!({
        "metadata": { "name": "evictions" },
        "spec": { "maxUnavailable": 1, "unhealthyPodEvictionPolicy": "AlwaysAllow", "selector": { "matchLabels": { "app": "evictions" } } },
    });
    budgets.post(&object(budget)?).await?;
    for name in ["evict-a", "evict-b"] {
        pods.post(&pod(name, "evictions")?).await?;
        let running = json!({ "status": { "phase": "Running", "conditions": [{ "type": "Ready", "status": "True" }] } });
        pods.merge_status(name, &running).await?;
    }
    let evict = async |name| pods.evict(name, &EvictParams::default()).await;
    // `Api::evict` cannot send a precondition: it writes `delete_options`, which the API server ignores.
    let evict_only = async |name: &str, uid: &str| -> Result<Value, Error> {
        let body = json!({
            "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": name, "namespace": namespace },
            "deleteOptions": { "preconditions": { "uid": uid } },
        });
        let request = http::Request::post(format!(
            "/api/v1/namespaces/{namespace}/pods/{name}/eviction"
        ))
        .header("content-type", "application/json")
        .body(body.to_string().into_bytes())
        .map_err(Error::HttpError)?;
        client.request(request).await
    };
    not_found(evict("absent").await)?;
    refused(evict("evict-a").await, 429, "TooManyRequests").context("no room")?;
    let allowed = json!({ "status": {
        "disruptionsAllowed": 1, "observedGeneration": 1, "currentHealthy": 2, "desiredHealthy": 1, "expectedPods": 2,
    } });
    budgets.merge_status("evictions", &allowed).await?;
    let uid = pods.get("evict-a").await?.uid().context("no uid")?;
    let other = pods.get("evict-b").await?.uid().context("no uid")?;
    conflict(evict_only("evict-a", &other).await).context("another pod of that name")?;
    let budget = serde_json::to_value(budgets.get("evictions").await?)?;
    ensure!(
        budget["status"]["disruptionsAllowed"] == 0,
        "a refused eviction charges the budget: {budget}"
    );
    budgets.merge_status("evictions", &allowed).await?;
    evict_only("evict-a", &uid).await.context("room for one")?;
    let budget = serde_json::to_value(budgets.get("evictions").await?)?;
    ensure!(budget["status"]["disruptionsAllowed"] == 0, "{budget}");
    refused(evict("evict-b").await, 429, "TooManyRequests").context("room for no more")?;
    let unready = json!({ "status": { "conditions": [{ "type": "Ready", "status": "False" }] } });
    pods.merge_status("evict-b", &unready).await?;
    refused(evict_only("evict-b", &uid).await, 429, "TooManyRequests")
        .context("another, unready pod of that name")?;
    evict("evict-b")
        .await
        .context("an unready pod may always go")?;
    budgets.remove("evictions").await?;
    Ok(())
}

/// The limit on a Job's name, and the immutability of its template.
pub(super) async fn jobs(client: &Client, namespace: &str) -> Result<()> {
    let jobs: Api<Job> = Api::namespaced(client.clone(), namespace);
    let job = |name: &str, policy: &str| {
        let pod = json!({ "restartPolicy": policy, "containers": [{ "name": "main", "image": "image:1" }] });
        // Suspended, so that no node has to run the Job.
        let spec = json!({ "suspend": true, "backoffLimit": i32::MAX, "podReplacementPolicy": "Failed", "template": { "spec": pod } });
        object::<Job>(json!({ "metadata": { "name": name }, "spec": spec }))
    };
    invalid(jobs.post(&job("always", "Always")?).await).context("pods without an end")?;
    invalid(jobs.post(&job(&"x".repeat(64), "Never")?).await).context("a long name")?;
    jobs.post(&job(&"x".repeat(63), "Never")?).await?;
    let made = jobs.post(&job("once", "OnFailure")?).await?;
    let spec = made.spec.context("no spec")?;
    ensure!(
        spec.completions == Some(1) && spec.parallelism == Some(1),
        "{spec:?}"
    );
    ensure!(
        spec.pod_replacement_policy.as_deref() == Some("Failed"),
        "{spec:?}"
    );
    let image = json!({ "spec": { "template": { "spec": { "containers": [{ "name": "main", "image": "image:2" }] } } } });
    invalid(jobs.merge("once", &image).await).context("another template")
}

/// Checks the rules for volume claims, Secrets and Events.
pub(super) async fn others(client: &Client, namespace: &str) -> Result<()> {
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    let claim = json!({
        "metadata": { "name": "others" },
        "spec": { "accessModes": ["ReadWriteOnce"], "storageClassName": "none-such", "resources": { "requests": { "storage": "1Gi" } } },
    });
    claims.post(&object(claim)?).await?;
    let modes = json!({ "spec": { "accessModes": ["ReadWriteMany"] } });
    invalid(claims.merge("others", &modes).await)?;
    let size = |size: &str| json!({ "spec": { "resources": { "requests": { "storage": size } } } });
    let grown = claims.merge("others", &size("2Gi")).await;
    ensure!(
        grown.is_err(),
        "an unbound claim, or one of a class that cannot grow, grew"
    );
    claims.remove("others").await?;
    let secrets: Api<Secret> = Api::namespaced(client.clone(), namespace);
    let secret = json!({ "metadata": { "name": "others" }, "stringData": { "a": "b" } });
    let secret = secrets.post(&object(secret)?).await?;
    let uid = secret.uid().context("no uid")?;
    ensure!(
        secret.data.context("no data")?["a"].0 == b"b" && secret.type_.as_deref() == Some("Opaque")
    );
    let events: Api<Event> = Api::namespaced(client.clone(), namespace);
    let event = json!({
        "metadata": { "name": "others" }, "reason": "R", "message": "m", "type": "Normal",
        "involvedObject": { "apiVersion": "v1", "kind": "Secret", "name": "others", "namespace": namespace },
    });
    events.post(&object(event)?).await?;
    let events: Api<v1::Event> = Api::namespaced(client.clone(), namespace);
    let event = json!({
        "metadata": { "name": "of-others" }, "eventTime": "2030-01-01T00:00:00.000000Z", "reason": "R", "action": "A",
        "note": "m", "type": "Normal", "reportingController": "conformance", "reportingInstance": "conformance",
        "regarding": { "apiVersion": "v1", "kind": "Secret", "name": "others", "namespace": namespace, "uid": uid },
    });
    events.post(&object(event)?).await?;
    for (uid, found) in [(uid.as_str(), 1), ("nobody", 0)] {
        let params = ListParams::default().fields(&format!("regarding.uid={uid}"));
        let count = events.list(&params).await?.items.len();
        ensure!(count == found, "{count} Events are about {uid}");
    }
    Ok(())
}

/// How a bound claim may change. Not part of [`api`]: it writes the claim's status itself, so it
/// needs an API server without a volume controller. Leaves the storage class `conformance` behind.
pub async fn claims(client: &Client, namespace: &str) -> Result<()> {
    let classes: Api<StorageClass> = Api::all(client.clone());
    if classes.get_opt("conformance").await?.is_none() {
        let class = json!({ "metadata": { "name": "conformance" }, "provisioner": "none", "allowVolumeExpansion": true });
        classes.post(&object(class)?).await?;
    }
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    let claim = |class: &str| {
        json!({
            "metadata": { "name": format!("claim-{class}") },
            "spec": { "accessModes": ["ReadWriteOnce"], "storageClassName": class, "resources": { "requests": { "storage": "2Gi" } } },
        })
    };
    let request = async |class: &str, size: &str| {
        let patch = json!({ "spec": { "resources": { "requests": { "storage": size } } } });
        claims.merge(&format!("claim-{class}"), &patch).await
    };
    for class in ["conformance", "no-such-class"] {
        claims.post(&object(claim(class))?).await?;
        invalid(request(class, "1Gi").await).context("an unbound claim shrinks")?;
        let bound = json!({ "status": { "phase": "Bound", "capacity": { "storage": "2Gi" } } });
        claims
            .merge_status(&format!("claim-{class}"), &bound)
            .await?;
    }
    request("conformance", "8Gi").await.context("a growth")?;
    request("conformance", "4Gi")
        .await
        .context("a growth taken back in part")?;
    invalid(request("conformance", "2Gi").await).context("down to the capacity")?;
    invalid(request("conformance", "1Gi").await).context("below the capacity")?;
    refused(request("no-such-class", "8Gi").await, 403, "Forbidden")
        .context("a class that cannot grow")
}
