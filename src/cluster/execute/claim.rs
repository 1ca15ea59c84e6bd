//! The steps that change a volume claim.

use chrono::{DateTime, SecondsFormat, Utc};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use rivven_fsm::cluster::Restored;
use rivven_fsm::facts::quantity;
use serde_json::{Value, json};

use crate::annotations::{self, Annotations};
use crate::cluster::view::ClusterView;
use crate::k8s::key::ObjectKey;
use crate::k8s::pod::APPLICATION;
use crate::k8s::write::error::{StepError, StepResult};
use crate::k8s::write::executor::{Executor, MANAGER};
use crate::k8s::write::patch::conflict_if_gone;
use crate::names;

pub(super) async fn create(executor: &Executor, view: &ClusterView) -> StepResult {
    let Some(claim) = view.volume.as_deref() else {
        return Err(StepError::Internal("the claim was not rendered".to_owned()));
    };
    let params = PostParams {
        field_manager: Some(MANAGER.to_owned()),
        ..PostParams::default()
    };
    let api = executor.api(&claim.namespace().unwrap_or_default());
    api.create(&params, claim).await?;
    Ok(format!("volume claim {} created", claim.name_any()))
}

/// Every request names the uid, so that it cannot change a newer claim of the same name.
pub(super) struct Claim<'a> {
    pub executor: &'a Executor,
    pub cluster: ObjectKey<'a>,
    pub name: &'a str,
    pub uid: &'a str,
}

impl Claim<'_> {
    pub(super) async fn release(&self, Restored { point, records }: &Restored) -> StepResult {
        // The pod that reported the restore point and the count may be gone.
        let what = if point.is_empty() {
            "the records of the backup".to_owned()
        } else {
            format!(
                "{} of the restore point {point}",
                rivven_fsm::text::count(records, "record")
            )
        };
        let done = format!("volume claim {} holds {what}", self.name);
        self.annotate(annotations::RESTORING.patch(None), done)
            .await
    }

    pub(super) async fn adopt(&self) -> StepResult {
        // Set all labels, because the watches select by them.
        let mut labels = names::labels(self.cluster.name);
        labels.insert(names::CLUSTER_UID.to_owned(), self.cluster.uid.to_owned());
        let patch = json!({ "metadata": { "uid": self.uid, "labels": labels } });
        let done = format!("volume claim {} adopted", self.name);
        self.patch(patch, done).await
    }

    pub(super) async fn label(&self, mut metadata: Value) -> StepResult {
        metadata["uid"] = json!(self.uid);
        let done = format!(
            "labels and annotations of volume claim {} updated",
            self.name
        );
        self.patch(json!({ "metadata": metadata }), done).await
    }

    pub(super) async fn expand(&self, view: &ClusterView, bytes: u64) -> StepResult {
        let (name, now) = (self.name, view.observation.meta.now);
        let mut patch = self.size_patch(bytes);
        let asked = &mut patch["metadata"]["annotations"];
        let is_online =
            view.observation.storage.disk.is_some() && view.observation.objects.is_scaled_up();
        *asked = annotations::ASKED_ONLINE.patch(is_online.then_some(&true));
        asked.store(annotations::ASKED, &bytes);
        asked.store(annotations::ASKED_AT, &(now, SecondsFormat::Secs));
        let done = format!("{} requested for volume claim {name}", quantity(bytes));
        self.patch(patch, done).await
    }

    pub(super) async fn try_expansion(&self, bytes: u64) -> StepResult {
        let (namespace, name) = (self.cluster.namespace, self.name);
        let api = self.executor.api::<PersistentVolumeClaim>(namespace);
        let (dry, patch) = (PatchParams::default().dry_run(), self.size_patch(bytes));
        api.patch(name, &dry, &Patch::Merge(patch)).await?;
        Ok(format!("volume claim {name} may have {}", quantity(bytes)))
    }

    pub(super) async fn record_growth(&self, bytes: Option<u64>) -> StepResult {
        let name = self.name;
        let size = bytes.map_or_else(|| "the size in the spec".to_owned(), quantity);
        let done = format!("recorded on volume claim {name} that volumes have {size}");
        self.annotate(annotations::GROWS_TO.patch(bytes.as_ref()), done)
            .await
    }

    pub(super) async fn record_empty(&self, since: Option<DateTime<Utc>>) -> StepResult {
        let name = self.name;
        let since = since.map(|since| (since, SecondsFormat::Millis));
        let done = format!("recorded on volume claim {name} whether its broker is empty");
        self.annotate(annotations::EMPTY_SINCE.patch(since.as_ref()), done)
            .await
    }

    pub(super) async fn record_aborted(&self, has_aborted: bool) -> StepResult {
        let has = if has_aborted { "may have" } else { "has no" };
        let done = format!(
            "recorded that volume claim {} {has} aborted records",
            self.name
        );
        self.annotate(
            annotations::ABORTED_RECORDS.patch(has_aborted.then_some(&true)),
            done,
        )
        .await
    }

    pub(super) async fn keep(&self) -> StepResult {
        let name = self.name;
        let patch = json!({ "metadata": { "uid": self.uid, "labels": { APPLICATION: null } } });
        let done =
            format!("volume claim {name} is kept, and no deployment tool tracks it any more");
        self.patch(patch, done).await
    }

    pub(super) async fn delete(&self, view: &ClusterView) -> StepResult {
        // The `resourceVersion` closes the race with a provisioner that has just begun its work.
        let params = DeleteParams::default().preconditions(Preconditions {
            uid: Some(self.uid.to_owned()),
            resource_version: view
                .observation
                .storage
                .provisioning
                .unprovisioned
                .get(self.name)
                .cloned(),
        });
        let api = self
            .executor
            .api::<PersistentVolumeClaim>(self.cluster.namespace);
        conflict_if_gone(api.delete(self.name, &params).await)?;
        Ok(format!("volume claim {} deleted", self.name))
    }

    fn size_patch(&self, bytes: u64) -> Value {
        let resources = json!({ "requests": { "storage": quantity(bytes) } });
        json!({ "metadata": { "uid": self.uid }, "spec": { "resources": resources } })
    }

    async fn annotate(&self, annotations: Value, done: String) -> StepResult {
        let patch = json!({ "metadata": { "uid": self.uid, "annotations": annotations } });
        self.patch(patch, done).await
    }

    async fn patch(&self, patch: Value, done: String) -> StepResult {
        self.executor
            .merge::<PersistentVolumeClaim>(self.cluster.namespace, self.name, patch)
            .await?;
        Ok(done)
    }
}
