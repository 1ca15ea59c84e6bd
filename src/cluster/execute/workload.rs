//! The steps that change the StatefulSet or stop one of its pods.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::PropagationPolicy::{Foreground, Orphan};
use kube::api::{Patch, PatchParams};
use rivven_fsm::cluster::{LiveBudget, Object};
use serde_json::{Value, json};

use crate::annotations::{self};
use crate::cluster::render::allows_no_eviction;
use crate::cluster::view::ClusterView;
use crate::k8s::admitted::Admitted;
use crate::k8s::key::ObjectKey;
use crate::k8s::object::{self, typed};
use crate::k8s::ownership::uid_of;
use crate::k8s::write::error::{StepError, StepResult};
use crate::k8s::write::executor::Executor;
use crate::k8s::{merge, written};
use crate::names;
use crate::shared::accepted_spec;
use rivven_fsm::change::Halt;

pub(super) struct Workload<'a> {
    pub executor: &'a Executor,
    pub cluster: ObjectKey<'a>,
    pub view: &'a ClusterView,
}

impl Workload<'_> {
    /// Records on the StatefulSet that the rollout of its template was halted.
    pub(super) async fn halt_rollout(&self, broker: u32, revision: &str, why: &str) -> StepResult {
        let set = names::stateful_set(self.cluster.name);
        let Some(unverified) = &self.view.observation.rollout.unverified else {
            return Ok("no rollout is under way".to_owned());
        };
        let halt = Halt {
            revision: revision.to_owned(),
            broker,
            ..unverified.halt(why)
        };
        // The `resourceVersion` ensures that the template is still the one that failed.
        let patch = json!({ "metadata": {
            "uid": self.live_metadata().uid,
            "resourceVersion": self.live_metadata().resource_version,
            "annotations": annotations::HALTED.patch(Some(&halt)),
        } });
        self.executor
            .merge::<StatefulSet>(self.cluster.namespace, &set, patch)
            .await?;
        Ok(halt.message)
    }

    pub(super) async fn scale(&self, uid: &str, replicas: u32) -> StepResult {
        let set = names::stateful_set(self.cluster.name);
        // The `resourceVersion` keeps this from undoing a concurrent scale-out.
        let metadata =
            json!({ "uid": uid, "resourceVersion": self.live_metadata().resource_version });
        let patch = json!({ "metadata": metadata, "spec": { "replicas": replicas } });
        self.executor
            .merge::<StatefulSet>(self.cluster.namespace, &set, patch)
            .await?;
        Ok(format!("StatefulSet {set} scaled to {replicas}"))
    }

    pub(super) async fn orphan(&self, uid: &str) -> StepResult {
        let set = names::stateful_set(self.cluster.name);
        self.executor
            .delete::<StatefulSet>(self.cluster.namespace, &set, uid, Some(Orphan))
            .await?;
        Ok(format!(
            "StatefulSet {set} deleted in order to recreate it; its brokers keep running"
        ))
    }

    /// With foreground deletion, the StatefulSet is gone only once its brokers have stopped.
    pub(super) async fn delete(&self, uid: &str) -> StepResult {
        let set = names::stateful_set(self.cluster.name);
        self.executor
            .delete::<StatefulSet>(self.cluster.namespace, &set, uid, Some(Foreground))
            .await?;
        Ok(format!("StatefulSet {set} deleted; its brokers stop first"))
    }

    pub(super) async fn delete_pod(&self, ordinal: u32, uid: &str) -> StepResult {
        let pod = names::pod(self.cluster.name, ordinal);
        self.executor
            .delete::<Pod>(self.cluster.namespace, &pod, uid, None)
            .await?;
        Ok(format!("pod {pod}, which no StatefulSet owns, is stopped"))
    }

    pub(super) async fn restart_pod(&self, ordinal: u32, uid: &str) -> StepResult {
        let pod = names::pod(self.cluster.name, ordinal);
        let spec = accepted_spec::of_cluster(&self.live_metadata());
        let live = self.view.live.get(&Object::PodDisruptionBudget);
        let requested = live
            .and(spec)
            .map(|it| it.pod_disruption_budget.unwrap_or_default());
        let budget = LiveBudget {
            is_closed: live.is_some_and(allows_no_eviction),
            blocks_drains: requested.is_some_and(crate::api::pods::DisruptionBudget::blocks_drains),
        };
        if budget.is_bypassed(&self.view.observation, ordinal) {
            self.executor
                .delete::<Pod>(self.cluster.namespace, &pod, uid, None)
                .await?;
            return Ok(format!(
                "pod {pod} deleted; it restarts at the desired revision"
            ));
        }
        self.executor
            .evict(self.cluster.namespace, &pod, uid)
            .await?;
        Ok(format!(
            "pod {pod} evicted; it restarts at the desired revision"
        ))
    }

    /// Records what an admission policy has made of the pod template in the write from `before` to `stored`.
    pub(super) async fn record_rewrite(
        &self,
        desired: &Value,
        before: Option<&Value>,
        stored: &Value,
    ) -> Result<(), StepError> {
        let observed = &self.view.observation;
        let revision = observed.desired_revision();
        let resizes = &observed.rollout.resizes;
        let brokers = observed
            .brokers
            .iter()
            .filter(|it| !resizes.contains_key(&it.ordinal));
        let current = brokers
            .flat_map(|it| &it.pod)
            .filter(|it| Some(it.revision.as_str()) == revision);
        let unchanged = before.filter(|it| {
            merge::is_template_written(desired, it) && merge::has_template(desired, it)
        });
        let Some(admitted) = Admitted::after_write(
            &typed(desired),
            unchanged.map(typed).as_ref(),
            &typed(stored),
            current.map(|it| it.uid.clone()),
        ) else {
            return Ok(());
        };
        let annotations = Admitted::ANNOTATION.patch(Some(&admitted));
        let patch = Patch::Merge(
            json!({ "metadata": { "uid": uid_of(stored), "annotations": annotations } }),
        );
        let api = self.executor.api::<StatefulSet>(self.cluster.namespace);
        let stored = api
            .patch(
                &names::stateful_set(self.cluster.name),
                &PatchParams::default(),
                &patch,
            )
            .await?;
        // A reconcile that saw the new revision without this record would restart the brokers.
        written::record(&self.executor.memory, desired, &json!(stored));
        Ok(())
    }

    fn live_metadata(&self) -> ObjectMeta {
        let live = self.view.live.get(&Object::StatefulSet);
        live.map(object::metadata).unwrap_or_default()
    }
}
