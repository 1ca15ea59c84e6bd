//! The steps that change the StatefulSet or stop one of its pods.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::api::PropagationPolicy::{Foreground, Orphan};
use rivven_fsm::cluster::Object;
use serde_json::{Value, json};

use crate::annotations;
use crate::cluster::view::ClusterView;
use crate::k8s::key::ObjectKey;
use crate::k8s::write::error::StepResult;
use crate::k8s::write::executor::Executor;
use crate::names;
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
        let halt = Halt {
            template: self.view.template.clone(),
            revision: revision.to_owned(),
            broker,
            message: format!(
                "the rollout was halted, and the last spec with which all brokers were healthy is in force: {why}"
            ),
        };
        // The `resourceVersion` ensures that the template is still the one that failed.
        let patch = json!({ "metadata": {
            "uid": self.live_metadata()["uid"],
            "resourceVersion": self.live_metadata()["resourceVersion"],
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
            json!({ "uid": uid, "resourceVersion": self.live_metadata()["resourceVersion"] });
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
        self.executor
            .evict(self.cluster.namespace, &pod, uid)
            .await?;
        Ok(format!(
            "pod {pod} evicted; it restarts at the desired revision"
        ))
    }

    fn live_metadata(&self) -> &Value {
        let live = self.view.live.get(&Object::StatefulSet);
        &live.unwrap_or(&Value::Null)["metadata"]
    }
}
