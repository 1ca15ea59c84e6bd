//! Runs the steps of a recovery. A write that depends on what was observed fails if that has changed.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use kube::Resource;
use rivven_fsm::recovery::{Object, Record, Step};
use rivven_operator::api::{RivvenBackup, RivvenCluster};
use rivven_operator::names;
use serde_json::{Value, json};

use super::observe::{View, text};
use crate::annotations::{ERASED, REBUILD, RECOVERY, RESTORED, TAKE_OVER, annotation};
use crate::server::{MANAGER, Server, name_of};

const LOSSES_SEEN: &str = "rivven.io/losses-seen";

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
        let has_old_claim = self.is_dry_run && !self.view.claim.is_null();
        match self.write(step).await {
            Err(kube::Error::Api(status))
                if has_old_claim && status.message.contains("exceeded quota") =>
            {
                Ok(false)
            }
            written => unless_outdated(written),
        }
    }

    /// Erases the record, which ends the recovery. Returns false if the cluster has changed, because it may have the
    /// record of another request by now.
    pub async fn finish(&self) -> Result<bool, kube::Error> {
        let mut patch = json!({ "metadata": version(&self.view.cluster) });
        patch["metadata"]["annotations"] = json!({ RECOVERY: ERASED });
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
                self.delete::<StatefulSet>(&view.stateful_set, "Orphan")
                    .await
            }
            Step::Delete(Object::Job) => self.delete::<Job>(&view.job, "Foreground").await,
            Step::Delete(Object::Pod) => self.delete::<Pod>(&view.pod, "Background").await,
            Step::Delete(Object::Claim) => {
                self.delete::<PersistentVolumeClaim>(&view.claim, "Background")
                    .await
            }
            Step::CreateClaim => {
                let path = self.path::<PersistentVolumeClaim>();
                self.send("POST", &path, "application/json", &self.claim())
                    .await
            }
            Step::Bind => {
                let claim = json!({
                    "apiVersion": "v1", "kind": "PersistentVolumeClaim",
                    "namespace": self.server.namespace, "name": names::claim(view.name, 0),
                    "uid": view.claim["metadata"]["uid"], "resourceVersion": null,
                });
                let patch =
                    json!({ "metadata": version(&view.target), "spec": { "claimRef": claim } });
                self.patch(&volumes, name_of(&view.target), &patch).await
            }
            Step::TakeOver | Step::EndTakeOver => {
                let owner = view
                    .request
                    .take_over
                    .as_ref()
                    .filter(|_| *step == Step::TakeOver);
                let patch = json!({ "metadata": { "annotations": { TAKE_OVER: owner } } });
                let backup = view.backup().map(name_of).unwrap_or_default();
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
            let earlier = annotation(&view.cluster, RESTORED);
            annotations[RESTORED] = json!(earlier.unwrap_or(volume));
            if record.replaced.is_some() {
                // On another volume, the same offsets are other records, whose loss must be reported.
                annotations[LOSSES_SEEN] = json!(ERASED);
            }
        } else {
            annotations[REBUILD] = json!(request.until.as_deref().unwrap_or("latest"));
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
        annotations[RECOVERY] = json!(json!(record).to_string());
        let mut metadata = version(&self.view.cluster);
        metadata["annotations"] = annotations;
        let patch = json!({ "metadata": metadata, "spec": spec });
        self.patch(&self.path::<RivvenCluster>(), self.view.name, &patch)
            .await
    }

    /// With these labels it needs no adoption. It has the volume's class and size, so that it binds whatever the spec
    /// says by now.
    fn claim(&self) -> Value {
        let (view, volume) = (self.view, &self.view.target["spec"]);
        // A policy may require the inherited metadata.
        let mut metadata = view.cluster["spec"]["inheritedMetadata"].clone();
        metadata["name"] = json!(names::claim(view.name, 0));
        for (key, value) in names::labels(view.name) {
            metadata["labels"][key] = json!(value);
        }
        metadata["labels"][names::CLUSTER_UID] = json!(view.seen.uid);
        json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata,
            "spec": {
                "volumeName": name_of(&view.target),
                "storageClassName": text(&volume["storageClassName"]),
                "accessModes": volume["accessModes"],
                "resources": { "requests": { "storage": volume["capacity"]["storage"] } },
            },
        })
    }

    /// The version keeps a claim that has got its volume since it was read from being deleted.
    async fn delete<K: Resource<DynamicType = ()>>(&self, object: &Value, policy: &str) -> Written {
        let dry_run = Vec::from_iter(self.is_dry_run.then_some("All"));
        let options = json!({ "propagationPolicy": policy, "preconditions": version(object), "dryRun": dry_run });
        let path = format!("{}/{}", self.path::<K>(), name_of(object));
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

pub fn version(object: &Value) -> Value {
    json!({ "resourceVersion": object["metadata"]["resourceVersion"] })
}
