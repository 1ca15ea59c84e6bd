//! Patches, deletes and evicts objects, each with a precondition.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{DeleteParams, EvictParams, Patch, PatchParams, Preconditions, PropagationPolicy};
use kube::core::Request;
use serde_json::{Value, json};

use super::error::StepError;
use super::executor::Executor;
use crate::k8s::caches::shallow::Shallow;
use crate::k8s::key::Namespaced;
use crate::k8s::remembered;
use crate::names;

impl Executor {
    /// Puts an annotation on this very object.
    pub(crate) async fn annotate<K: Namespaced>(
        &self,
        object: &mut K,
        name: &str,
        value: &str,
    ) -> Result<(), StepError> {
        let uid = object.uid();
        self.write_metadata(
            object,
            json!({ "uid": uid, "annotations": { name: value } }),
        )
        .await
    }

    /// The steps that follow, and the next look, must know of the version that this makes.
    pub(crate) async fn write_metadata<K: Namespaced>(
        &self,
        object: &mut K,
        metadata: Value,
    ) -> Result<(), StepError> {
        let api = self.api::<K>(&object.namespace().unwrap_or_default());
        let patch = Patch::Merge(json!({ "metadata": metadata }));
        let written = api
            .patch_metadata(&object.name_any(), &PatchParams::default(), &patch)
            .await?;
        *object.meta_mut() = written.metadata;
        Ok(())
    }

    /// Merges a patch into an object; preconditions stand in its metadata.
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

    /// Deletes this very object and no other of its name.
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
        api.evict(pod, &params).await?;
        Ok(())
    }

    pub(crate) async fn set_finalizer<K: Namespaced>(
        &self,
        object: &K,
        wanted: bool,
    ) -> Result<(), StepError> {
        self.ensure_leader()?;
        let mut finalizers: Vec<String> = object
            .finalizers()
            .iter()
            .filter(|name| *name != names::FINALIZER)
            .cloned()
            .collect();
        if wanted {
            finalizers.push(names::FINALIZER.to_owned());
        }
        // A merge patch replaces the whole list: with the resourceVersion it cannot undo what
        // somebody else just wrote.
        let mut metadata =
            json!({ "resourceVersion": object.resource_version(), "finalizers": finalizers });
        let remembered = remembered::of(object.annotations());
        if wanted && !remembered.is_empty() {
            // They went with the finalizer, and from now on they count as they stand there.
            metadata["annotations"] = json!(remembered);
        }
        let patch = json!({ "metadata": metadata });
        let request = Request::new(K::url_path(&(), object.namespace().as_deref()))
            .patch(
                &object.name_any(),
                &PatchParams::default(),
                &Patch::Merge(patch),
            )
            .map_err(kube::Error::BuildRequest)?;
        // The answer need not be readable as its type.
        match self.client.request::<Shallow>(request).await {
            // The last finalizer went by another hand, and the object with it: what was wanted is
            // so.
            Err(kube::Error::Api(status)) if status.code == 404 && !wanted => Ok(()),
            done => Ok(done.map(drop)?),
        }
    }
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

/// Somebody else has deleted the object, or the cache does not show yet that we did.
pub(crate) fn conflict_if_gone<T>(answer: kube::Result<T>) -> Result<(), StepError> {
    match answer {
        Err(kube::Error::Api(status)) if status.code == 404 => {
            Err(StepError::conflict(status.message))
        }
        answer => Ok(answer.map(drop)?),
    }
}
