//! Runs the steps of a recovery. A write that depends on what was observed fails if that has changed.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::api::ObjectMeta;
use kube::{Resource, ResourceExt};
use rivven_contract::foreign::is_over_quota;
use rivven_fsm::recovery::{Object, Record, Step};
use rivven_operator::annotations::{
    Annotations, LOSSES_SEEN, REBUILD, RECOVERY, RESTORED, TAKE_OVER_ARCHIVE,
};
use rivven_operator::api::{RivvenBackup, RivvenCluster};
use rivven_operator::names;
use serde_json::{Value, json};

use super::observe::View;
use crate::facts::{ERASED, name};
use crate::server::{MANAGER, Server};

/// A step that is due again after so many attempts is undone by somebody else, or always conflicts.
pub const ATTEMPTS: usize = 10;

type Written = Result<(), kube::Error>;

pub struct Writer<'a> {
    server: &'a Server,
    view: &'a View<'a>,
    is_dry_run: bool,
}

impl<'a> Writer<'a> {
    pub const fn new(server: &'a Server, view: &'a View<'a>) -> Self {
        Self {
            server,
            view,
            is_dry_run: false,
        }
    }

    pub const fn dry_run(server: &'a Server, view: &'a View<'a>) -> Self {
        Self {
            server,
            view,
            is_dry_run: true,
        }
    }

    /// Returns whether the write has taken place. An object that has changed or is gone is no error, because the next
    /// observation decides anew.
    pub async fn run(&self, step: &Step) -> Result<bool, kube::Error> {
        // The claim that is deleted first still counts against the quota.
        let has_old_claim = self.is_dry_run && self.view.claim.is_some();
        match self.write(step).await {
            Err(kube::Error::Api(status)) if has_old_claim && is_over_quota(&status.message) => {
                Ok(false)
            }
            written => unless_outdated(written),
        }
    }

    /// Erases the record, which ends the recovery. Returns false if the cluster has changed, because it may have the
    /// record of another request by now.
    pub async fn finish(&self) -> Result<bool, kube::Error> {
        let annotations = json!({ RECOVERY.key: ERASED });
        let patch = json!({ "metadata": annotating(&self.view.cluster, &annotations) });
        unless_outdated(
            self.patch(&self.path::<RivvenCluster>(), self.view.name, &patch)
                .await,
        )
    }

    async fn write(&self, step: &Step) -> Written {
        let (view, volumes) = (self.view, PersistentVolume::url_path(&(), None));
        match step {
            Step::Retain(volume) => {
                let patch = json!({ "spec": { "persistentVolumeReclaimPolicy": "Retain" } });
                self.patch(&volumes, volume, &patch).await
            }
            Step::Record(record) => {
                let pause = if record.paused {
                    json!({ "paused": true })
                } else {
                    json!({})
                };
                self.record(record, json!({}), pause).await
            }
            Step::Start(record) => self.start(record).await,
            Step::Delete(Object::StatefulSet) => {
                self.delete(view.stateful_set.as_ref(), "Orphan").await
            }
            Step::Delete(Object::Job) => self.delete(view.job.as_ref(), "Foreground").await,
            Step::Delete(Object::Pod) => self.delete(view.pod.as_ref(), "Background").await,
            Step::Delete(Object::Claim) => self.delete(view.claim.as_ref(), "Background").await,
            Step::CreateClaim => {
                let path = self.path::<PersistentVolumeClaim>();
                self.send("POST", &path, "application/json", &self.claim())
                    .await
            }
            Step::Bind => {
                let claim = json!({
                    "apiVersion": "v1", "kind": "PersistentVolumeClaim",
                    "namespace": self.server.namespace, "name": names::claim(view.name, 0),
                    "uid": view.claim.as_ref().and_then(ResourceExt::uid), "resourceVersion": null,
                });
                let target = &view.target.clone().unwrap_or_default();
                let patch = json!({ "metadata": version(target), "spec": { "claimRef": claim } });
                self.patch(&volumes, name(target), &patch).await
            }
            Step::TakeOver | Step::EndTakeOver => {
                let owner = view
                    .request
                    .take_over
                    .as_ref()
                    .filter(|_| *step == Step::TakeOver);
                let patch =
                    json!({ "metadata": { "annotations": { TAKE_OVER_ARCHIVE.key: owner } } });
                let backup = view.backup().map(name).unwrap_or_default();
                self.patch(&self.path::<RivvenBackup>(), backup, &patch)
                    .await
            }
        }
    }

    /// This is one write, so that an automatic rebuild cannot begin before it knows the requested time.
    async fn start(&self, record: &Record) -> Written {
        let (view, request) = (self.view, &record.request);
        let mut annotations = json!({});
        if let Some(volume) = &request.volume {
            // An earlier value may report a gap that nobody has confirmed.
            let earlier = view.cluster.metadata.load(RESTORED);
            annotations[RESTORED.key] = json!(earlier.unwrap_or(volume));
            if record.replaced.is_some() {
                // On another volume, the same offsets are other records, whose loss must be reported.
                annotations[LOSSES_SEEN.key] = json!(ERASED);
            }
        } else {
            annotations[REBUILD.key] = json!(request.until.as_deref().unwrap_or("latest"));
        }
        let is_own_pause = view.seen.record.as_ref().is_some_and(|it| it.paused);
        let resume = if is_own_pause {
            json!({ "paused": null })
        } else {
            json!({})
        };
        self.record(record, annotations, resume).await
    }

    async fn record(&self, record: &Record, mut annotations: Value, spec: Value) -> Written {
        annotations[RECOVERY.key] = json!(json!(record).to_string());
        let metadata = annotating(&self.view.cluster, &annotations);
        let patch = json!({ "metadata": metadata, "spec": spec });
        self.patch(&self.path::<RivvenCluster>(), self.view.name, &patch)
            .await
    }

    /// With these labels it needs no adoption. It has the volume's class and size, so that it binds whatever the spec
    /// says by now.
    fn claim(&self) -> Value {
        let (view, target) = (self.view, self.view.target.clone().unwrap_or_default());
        let volume = target.spec.unwrap_or_default();
        // A policy may require the inherited metadata.
        let inherited = &view.cluster.spec.inherited_metadata;
        let mut labels = inherited.labels.clone();
        labels.extend(names::labels(view.name));
        labels.insert(names::CLUSTER_UID.to_owned(), view.seen.uid.clone());
        let metadata = ObjectMeta {
            name: Some(names::claim(view.name, 0)),
            labels: Some(labels),
            annotations: Some(inherited.annotations.clone()).filter(|it| !it.is_empty()),
            ..ObjectMeta::default()
        };
        json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata,
            "spec": {
                "volumeName": target.metadata.name,
                "storageClassName": volume.storage_class_name.unwrap_or_default(),
                "accessModes": volume.access_modes,
                "resources": { "requests": { "storage": volume.capacity.unwrap_or_default().get("storage") } },
            },
        })
    }

    /// The version keeps a claim that has got its volume since it was read from being deleted.
    async fn delete<K: Resource<DynamicType = ()>>(
        &self,
        object: Option<&K>,
        policy: &str,
    ) -> Written {
        let Some(object) = object else {
            return Ok(());
        };
        let dry_run = Vec::from_iter(self.is_dry_run.then_some("All"));
        let options = json!({ "propagationPolicy": policy, "preconditions": version(object), "dryRun": dry_run });
        let path = format!("{}/{}", self.path::<K>(), name(object));
        self.send("DELETE", &path, "application/json", &options)
            .await
    }

    async fn patch(&self, path: &str, name: &str, body: &Value) -> Written {
        self.send(
            "PATCH",
            &format!("{path}/{name}"),
            "application/merge-patch+json",
            body,
        )
        .await
    }

    async fn send(&self, method: &str, path: &str, content_type: &str, body: &Value) -> Written {
        let dry_run = if self.is_dry_run { "&dryRun=All" } else { "" };
        let request = http::Request::builder()
            .method(method)
            .uri(format!("{path}?fieldManager={MANAGER}{dry_run}"))
            .header(http::header::CONTENT_TYPE, content_type)
            .body(body.to_string().into_bytes())
            .map_err(kube::Error::HttpError)?;
        self.server.client.request_text(request).await.map(drop)
    }

    fn path<K: Resource<DynamicType = ()>>(&self) -> String {
        K::url_path(&(), Some(&self.server.namespace))
    }
}

pub fn unless_outdated(written: Result<(), kube::Error>) -> Result<bool, kube::Error> {
    match written {
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(false),
        written => written.map(|()| true),
    }
}

fn version(object: &impl Resource) -> Value {
    json!({ "resourceVersion": object.meta().resource_version })
}

/// The metadata of a patch that sets these annotations, unless the cluster has changed since it was read.
pub fn annotating(cluster: &RivvenCluster, annotations: &Value) -> Value {
    json!({ "resourceVersion": cluster.metadata.resource_version, "annotations": annotations })
}
