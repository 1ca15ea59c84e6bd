//! The objects of a cluster, for a plain client to create without the operator.

use anyhow::{Context, Result};
use kube::api::{DynamicObject, ListParams, PostParams};
use kube::core::{ApiResource, GroupVersionKind};
use kube::{Api, ResourceExt};
use rivven_e2e::{Place, small_sidecars};
use rivven_operator::api::Phase;
use rivven_operator::names;
use serde_json::{Value, json};

use crate::watch;

/// The name of the cluster whose objects are copied.
const ORIGINAL: &str = "original";
/// Group and kind, in the order in which the operator creates them.
const KINDS: [(&str, &str); 7] = [
    ("", "Secret"),
    ("", "ConfigMap"),
    ("", "Service"),
    ("policy", "PodDisruptionBudget"),
    ("", "PersistentVolumeClaim"),
    ("networking.k8s.io", "NetworkPolicy"),
    ("apps", "StatefulSet"),
];

/// Returns the spec of the measured clusters. Their volumes are folders, because setting up hundreds of
/// loop devices would dominate the measured time.
pub fn spec() -> Value {
    json!({ "storage": { "storageClassName": "rivven-folder" }, "sidecars": small_sidecars() })
}

pub struct Objects {
    namespace: String,
    manifests: Vec<(ApiResource, String)>,
}

impl Objects {
    /// Copies what the operator creates for one cluster.
    pub async fn copy() -> Result<Self> {
        let place = Place::alone("copied").await?;
        place.cluster(ORIGINAL, spec()).await?;
        place.cluster_is(ORIGINAL, Phase::Ready).await?;
        let selector = ListParams::default().labels(&format!("{}={ORIGINAL}", names::CLUSTER));
        let mut manifests = Vec::new();
        for (group, kind) in KINDS {
            let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, "v1", kind));
            for object in api(&place, &resource).list(&selector).await? {
                manifests.push((resource.clone(), manifest(&resource, &object)?));
            }
        }
        watch::delete(&place).await?;
        Ok(Self {
            namespace: place.namespace,
            manifests,
        })
    }

    pub const fn count(&self) -> usize {
        self.manifests.len()
    }

    pub async fn create(&self, place: &Place, name: &str) -> Result<()> {
        for (resource, manifest) in &self.manifests {
            let manifest = manifest
                .replace(ORIGINAL, name)
                .replace(&self.namespace, &place.namespace);
            api(place, resource)
                .create(&PostParams::default(), &serde_json::from_str(&manifest)?)
                .await?;
        }
        Ok(())
    }
}

fn api(place: &Place, resource: &ApiResource) -> Api<DynamicObject> {
    Api::namespaced_with(place.client.clone(), &place.namespace, resource)
}

/// Returns an object's manifest, without server-assigned fields and the label that the operator watches.
fn manifest(resource: &ApiResource, object: &DynamicObject) -> Result<String> {
    let mut manifest = object.data.clone();
    let fields = manifest.as_object_mut().context("an object")?;
    fields.remove("status");
    if let Some(Value::Object(spec)) = fields.get_mut("spec")
        && spec.get("clusterIP").is_some_and(|ip| ip != "None")
    {
        spec.retain(|field, _| !field.starts_with("clusterIP"));
    }
    // The copy gets a volume of its own, on which this is the first start.
    if let Some(Value::Object(claim)) = manifest.pointer_mut("/spec") {
        claim.remove("volumeName");
    }
    if let Some(expects_records) = manifest.pointer_mut("/data/expects-records") {
        *expects_records = json!("false");
    }
    manifest["apiVersion"] = json!(resource.api_version);
    manifest["kind"] = json!(resource.kind);
    manifest["metadata"] = json!({ "name": object.name_any(), "labels": object.labels() });
    let (label, operator) = names::MANAGED_BY;
    let managed_by = |manager: &str| format!("\"{label}\":\"{manager}\"");
    let manifest = manifest.to_string();
    Ok(manifest.replace(&managed_by(operator), &managed_by("measure")))
}
