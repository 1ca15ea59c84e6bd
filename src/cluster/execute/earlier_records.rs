//! Keeps the defaults of retention from deleting records that the cluster has not written itself.

use rivven_fsm::cluster::Step;
use serde_json::json;

use super::record::annotate;
use crate::annotations::{self, Annotations};
use crate::api::RivvenCluster;
use crate::cluster::view::ClusterView;
use crate::k8s::write::error::StepError;
use crate::k8s::write::executor::Executor;
use crate::shared::rebuild::{STATE, State, recorded};

/// Records that the cluster has earlier records, before a step gives it those.
pub(super) async fn record(
    executor: &Executor,
    cluster: &mut RivvenCluster,
    view: &ClusterView,
    step: &Step,
) -> Result<(), StepError> {
    let (recovery, now) = (&view.observation.recovery, view.observation.meta.now);
    // The time is that until which topics were created on a volume that is replaced now.
    let replaced_at = match step {
        Step::AdoptVolume { .. } => None,
        Step::ReleaseVolume { .. } if !recovery.rebuild.stage.lacks_volume() => None,
        Step::ReleaseVolume { .. } if view.rebuilds_from_other_cluster => Some(now),
        _ if let Some(state) = step.canary()
            && state.accepted_at > recovery.canary.recorded.accepted_at
            && recovery.canary.earlier_suffix.is_none() =>
        {
            state.accepted_at
        }
        _ => return Ok(()),
    };
    let mut annotations = json!({});
    if view.has_new_defaults && !cluster.has_earlier_records() {
        annotations.store(annotations::EARLIER_RECORDS, &true);
    }
    let state = recorded(cluster);
    if replaced_at > state.earlier_records_at {
        let state = State {
            earlier_records_at: replaced_at,
            ..state
        };
        annotations.store(STATE, &state);
    }
    if annotations == json!({}) {
        return Ok(());
    }
    executor.ensure_leader()?;
    annotate(executor, cluster, annotations).await
}
