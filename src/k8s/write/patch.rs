//! Writing the metadata of a custom resource. The rest of it is its user's.

use std::fmt::Debug;

use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, EvictParams, Patch, PatchParams, Preconditions, PropagationPolicy};
use kube::core::{NamespaceResourceScope, Request};
use kube::{Api, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::error::StepError;
use super::executor::Executor;
use crate::k8s::caches::shallow::Shallow;
use crate::k8s::remembered;
use crate::names;

impl Executor {
    /// Puts an annotation on this very object.
    pub(crate) async fn annotate<K>(
        &self,
        object: &mut K,
        name: &str,
        value: &str,
    ) -> Result<(), StepError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
            + Clone
            + DeserializeOwned
            + Debug,
    {
        let uid = object.uid();
        self.write_metadata(
            object,
            json!({ "uid": uid, "annotations": { name: value } }),
        )
        .await
    }

    /// The steps that follow, and the next look, must know of the version that this makes.
    pub(crate) async fn write_metadata<K>(
        &self,
        object: &mut K,
        metadata: Value,
    ) -> Result<(), StepError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
            + Clone
            + DeserializeOwned
            + Debug,
    {
        let api =
            Api::<K>::namespaced(self.client.clone(), &object.namespace().unwrap_or_default());
        let patch = Patch::Merge(json!({ "metadata": metadata }));
        let written = api
            .patch_metadata(&object.name_any(), &PatchParams::default(), &patch)
            .await?;
        *object.meta_mut() = written.metadata;
        Ok(())
    }
}

impl Executor {
    /// Merges a patch into an object; preconditions stand in its metadata.
    pub(crate) async fn merge<K>(
        &self,
        namespace: &str,
        name: &str,
        patch: Value,
    ) -> Result<(), StepError>
    where
        K: kube::Resource<DynamicType = (), Scope = kube::core::NamespaceResourceScope>
            + Clone
            + serde::de::DeserializeOwned
            + std::fmt::Debug,
    {
        let api = Api::<K>::namespaced(self.client.clone(), namespace);
        api.patch(name, &PatchParams::default(), &Patch::Merge(patch))
            .await?;
        Ok(())
    }

    /// Deletes this very object and no other of its name.
    pub(crate) async fn delete<K>(
        &self,
        namespace: &str,
        name: &str,
        uid: &str,
        propagation_policy: Option<PropagationPolicy>,
    ) -> Result<(), StepError>
    where
        K: kube::Resource<DynamicType = (), Scope = kube::core::NamespaceResourceScope>
            + Clone
            + serde::de::DeserializeOwned
            + std::fmt::Debug,
    {
        let preconditions = Some(Preconditions {
            uid: Some(uid.to_owned()),
            resource_version: None,
        });
        let params = DeleteParams {
            preconditions,
            propagation_policy,
            ..DeleteParams::default()
        };
        match Api::<K>::namespaced(self.client.clone(), namespace)
            .delete(name, &params)
            .await
        {
            Ok(_) => Ok(()),
            // Somebody was quicker.
            Err(kube::Error::Api(status)) if status.code == 404 => {
                Err(StepError::Moved(status.message))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Evicts a pod: the API server counts it against the disruption budget, so that a drain and
    /// the operator never take two brokers at once.
    pub(crate) async fn evict(
        &self,
        namespace: &str,
        pod: &str,
        uid: &str,
    ) -> Result<(), StepError> {
        let this_one = DeleteParams {
            preconditions: Some(Preconditions {
                uid: Some(uid.to_owned()),
                resource_version: None,
            }),
            ..DeleteParams::default()
        };
        let params = EvictParams {
            delete_options: Some(this_one),
            ..EvictParams::default()
        };
        let api = Api::<Pod>::namespaced(self.client.clone(), namespace);
        api.evict(pod, &params).await?;
        Ok(())
    }

    pub(crate) async fn set_finalizer<K>(&self, object: &K, wanted: bool) -> Result<(), StepError>
    where
        K: kube::Resource<DynamicType = (), Scope = kube::core::NamespaceResourceScope>
            + Clone
            + serde::de::DeserializeOwned
            + std::fmt::Debug,
    {
        self.may_write()?;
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
