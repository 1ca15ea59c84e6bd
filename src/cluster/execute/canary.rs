//! Creates the canary topic and records its state.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use rivven_fsm::cluster::Observation;
use rivven_fsm::cluster::canary::{self, State};
use rivven_fsm::cluster::plan::protection;
use rivven_fsm::cluster::rebuild::Stage;
use serde_json::json;

use super::record::annotate;
use super::restore::stage_patch;
use crate::annotations::{self, Annotations};
use crate::api::RivvenCluster;
use crate::broker::{Brokers, CanaryTopic};
use crate::cluster::losses;
use crate::cluster::view::ClusterView;
use crate::k8s::pod;
use crate::k8s::write::error::{StepError, StepResult};
use crate::k8s::write::executor::Executor;
use crate::shared::canary::{RECORD, Record, recorded};

pub(super) async fn create_canary(
    executor: &Executor,
    cluster: &RivvenCluster,
    view: &ClusterView,
    brokers: &Brokers,
    container: &str,
) -> Result<(), StepError> {
    let Some((_, address)) = view.members.first() else {
        return Err(StepError::Internal("the cluster has no broker".to_owned()));
    };
    let recorded = recorded(cluster);
    if recorded.created {
        // Closes the race with a stale cache: the topic may be missing because another container
        // has started on an empty volume.
        let live = executor
            .api::<Pod>(&address.namespace)
            .get_opt(&address.pod)
            .await?;
        if live.as_ref().and_then(pod::container_id) != Some(container) {
            return Err(StepError::conflict("the broker has restarted"));
        }
    }
    let topic = CanaryTopic {
        brokers: brokers.clone(),
        address: address.clone(),
        container_id: container.to_owned(),
        name: canary::topic(&recorded.own_id(&view.observation.meta.uid)),
        is_compared: false,
    };
    // The next reconcile reports a failing disk. A broker still serves without its canary.
    topic
        .create()
        .await
        .map_err(|error| StepError::conflict(error.to_string()))
}

/// Sends the `resourceVersion`, so that a stale cache cannot undo a later record. The new `state`
/// no longer shows the lost records, so those are in the same write.
pub(crate) async fn record_canary(
    executor: &Executor,
    cluster: &mut RivvenCluster,
    view: &ClusterView,
    state: &State,
) -> StepResult {
    let Observation { meta, recovery, .. } = &view.observation;
    let lost = recovery.canary.losses(meta);
    let record = Record {
        cluster: cluster.uid(),
        state: state.clone(),
    };
    let mut annotations = if protection::begins_with_canary(&view.observation, state) {
        stage_patch(cluster, view, Stage::Protected)
    } else {
        json!({})
    };
    annotations.store(RECORD, &record);
    if !lost.is_empty() {
        annotations.store(annotations::RECORDS_LOST, &losses::with(cluster, &lost));
        // On another state of the volume, the same offsets are other records.
        annotations.erase(annotations::LOSSES_SEEN);
    }
    annotate(executor, cluster, annotations).await?;
    Ok(format!("annotation {} updated", annotations::CANARY))
}
