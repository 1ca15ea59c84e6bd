//! Patches, deletes and evicts objects, each with a precondition.

use chrono::{DateTime, Utc};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{DeleteParams, EvictParams, Patch, PatchParams, Preconditions, PropagationPolicy};
use kube::core::Request;
use serde_json::{Value, json};

use super::error::{StepError, StepResult};
use super::executor::Executor;
use crate::annotations::ACCESS_REFRESHED_AT;
use crate::annotations::{Annotation, Encoding};
use crate::k8s::caches::shallow::Shallow;
use crate::k8s::key::Namespaced;
use crate::k8s::{remembered, written};
use crate::names;

impl Executor {
    /// Sets an annotation, with the object's uid as a precondition.
    pub(crate) async fn annotate<K: Namespaced, E: Encoding<Stored: Sync>>(
        &self,
        object: &mut K,
        annotation: Annotation<E>,
        value: &E::Stored,
    ) -> Result<(), StepError> {
        let uid = object.uid();
        self.write_metadata(
            object,
            json!({ "uid": uid, "annotations": annotation.patch(Some(value)) }),
        )
        .await
    }

    /// Patches the metadata of a custom resource, with the index of its records. Updates `object`, because later
    /// steps and reconciles need the new version.
    pub(crate) async fn write_metadata<K: Namespaced>(
        &self,
        object: &mut K,
        mut metadata: Value,
    ) -> Result<(), StepError> {
        let (kind, mut updated) = (K::kind(&()), object.meta().clone());
        let changes = &mut metadata["annotations"];
        *changes = remembered::update(&kind, &mut updated, changes, (self.clock)())
            .unwrap_or_else(|| json!({}));
        let api = self.api::<K>(&object.namespace().unwrap_or_default());
        let patch = Patch::Merge(json!({ "metadata": metadata }));
        let written = api
            .patch_metadata(&object.name_any(), &PatchParams::default(), &patch)
            .await;
        let mut written = found(written)?.metadata;
        remembered::carry_over(&kind, &updated, &mut written);
        *object.meta_mut() = written;
        Ok(())
    }

    /// Adds the finalizer and these annotations in one write.
    pub(crate) async fn add_finalizer<K: Namespaced>(
        &self,
        object: &mut K,
        annotations: Value,
    ) -> Result<(), StepError> {
        let mut metadata = finalizer_patch(object, true);
        metadata["annotations"] = annotations;
        self.write_metadata(object, metadata).await
    }

    /// Applies a merge patch. Preconditions go in its metadata.
    pub(crate) async fn merge<K: Namespaced>(
        &self,
        namespace: &str,
        name: &str,
        patch: Value,
    ) -> Result<(), StepError> {
        let api = self.api::<K>(namespace);
        api.patch(name, &PatchParams::default(), &Patch::Merge(patch))
            .await?;
        Ok(())
    }

    /// Annotates a broker's pod with this time, because the kubelet syncs the volumes of a changed pod at once.
    pub(crate) async fn refresh_pod(
        &self,
        namespace: &str,
        pod: &str,
        at: DateTime<Utc>,
    ) -> Result<(), StepError> {
        let annotations = ACCESS_REFRESHED_AT.patch(json!(at).as_str());
        self.merge::<Pod>(
            namespace,
            pod,
            json!({ "metadata": { "annotations": annotations } }),
        )
        .await
    }

    /// Deletes an object, with its uid as a precondition.
    pub(crate) async fn delete<K: Namespaced>(
        &self,
        namespace: &str,
        name: &str,
        uid: &str,
        propagation_policy: Option<PropagationPolicy>,
    ) -> Result<(), StepError> {
        let params = only_uid(uid, propagation_policy);
        conflict_if_gone(self.api::<K>(namespace).delete(name, &params).await)
    }

    /// Evicts a pod: the API server counts it against the disruption budget, so that a drain and
    /// the operator never take two brokers at once.
    pub(crate) async fn evict(
        &self,
        namespace: &str,
        pod: &str,
        uid: &str,
    ) -> Result<(), StepError> {
        let params = EvictParams {
            delete_options: Some(only_uid(uid, None)),
            ..EvictParams::default()
        };
        let api = self.api::<Pod>(namespace);
        conflict_if_gone(api.evict(pod, &params).await)
    }

    pub(crate) async fn set_finalizer<K: Namespaced>(
        &self,
        object: &K,
        present: bool,
    ) -> StepResult {
        self.ensure_leader()?;
        let patch = json!({ "metadata": finalizer_patch(object, present) });
        let request = Request::new(K::url_path(&(), object.namespace().as_deref()))
            .patch(
                &object.name_any(),
                &PatchParams::default(),
                &Patch::Merge(patch),
            )
            .map_err(kube::Error::BuildRequest)?;
        // The object in the response may be malformed.
        match self.client.request::<Shallow>(request).await {
            // Somebody else removed the last finalizer, and the object is already gone.
            Err(kube::Error::Api(status)) if status.code == 404 && !present => {}
            // A reconcile of the version before it would repeat this patch.
            done => written::record_version(&self.memory, &done?.metadata()),
        }
        let change = if present { "added" } else { "removed" };
        Ok(format!("finalizer {change}"))
    }
}

/// A merge patch replaces the whole list, so the `resourceVersion` protects concurrent writes.
fn finalizer_patch(object: &impl ResourceExt, present: bool) -> Value {
    let others = object.finalizers().iter().map(String::as_str);
    let others = others.filter(|name| *name != names::FINALIZER);
    let finalizers: Vec<_> = others.chain(present.then_some(names::FINALIZER)).collect();
    json!({ "resourceVersion": object.resource_version(), "finalizers": finalizers })
}

pub(super) fn only_uid(uid: &str, propagation_policy: Option<PropagationPolicy>) -> DeleteParams {
    DeleteParams {
        preconditions: Some(Preconditions {
            uid: Some(uid.to_owned()),
            resource_version: None,
        }),
        propagation_policy,
        ..DeleteParams::default()
    }
}

/// Maps 404 to a conflict: somebody else deleted the object, or the cache lags behind our deletion.
pub(crate) fn conflict_if_gone<T>(result: kube::Result<T>) -> Result<(), StepError> {
    found(result).map(drop)
}

fn found<T>(result: kube::Result<T>) -> Result<T, StepError> {
    match result {
        Err(kube::Error::Api(status)) if status.code == 404 => {
            Err(StepError::conflict(status.message))
        }
        result => Ok(result?),
    }
}
