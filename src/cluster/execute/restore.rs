//! Records restores and rebuilds on the cluster.

use k8s_openapi::api::core::v1::PersistentVolume;
use kube::Api;
use kube::api::{Patch, PatchParams};
use rivven_fsm::cluster::rebuild::Stage;
use rivven_fsm::cluster::{Restored, canary};
use serde_json::{Value, json};

use super::record::annotate;
use crate::annotations::{self, Annotations};
use crate::api::RivvenCluster;
use crate::cluster::losses;
use crate::cluster::view::ClusterView;
use crate::k8s::write::error::{StepError, StepResult};
use crate::k8s::write::executor::{Executor, MANAGER};
use crate::names;
use crate::shared::canary::{RECORD, Record};
use crate::shared::rebuild::{STATE, State, recorded};

/// Sends the `resourceVersion`, so that a stale cache cannot undo a later stage or miss a pause.
pub(crate) async fn record_rebuild(
    executor: &Executor,
    cluster: &mut RivvenCluster,
    view: &ClusterView,
    stage: Stage,
) -> StepResult {
    annotate(executor, cluster, stage_patch(cluster, view, stage)).await?;
    Ok(format!("annotation {} updated", annotations::REBUILD_STATE))
}

/// Returns the annotations that record a stage, with the size of the volume.
pub(super) fn stage_patch(cluster: &RivvenCluster, view: &ClusterView, stage: Stage) -> Value {
    let mut record = recorded(cluster);
    // The loss that the completed rebuild has recorded names them.
    if matches!(record.stage, Stage::Rebuilding { since, .. } if record.rebuilt_at >= Some(since)) {
        record.retained.clear();
    }
    record.stage = stage;
    record.volume_bytes = view.observation.recovery.rebuild.volume_bytes();
    // A cluster that was never rebuilt keeps no trace of the setting.
    let is_needed = stage != Stage::Off
        || record.rebuilt_at.or(record.earlier_records_at).is_some()
        || record.has_started_empty;
    let mut annotations = STATE.patch(is_needed.then_some(&record));
    // A request while the claim of a blank volume exists would approve a later rebuild.
    if !stage.lacks_volume() || view.observation.recovery.rebuild.is_blank {
        annotations.erase(annotations::REBUILD);
    }
    annotations
}

/// This is one write, so that the protection cannot end while the cluster still expects records.
pub(crate) async fn start_empty(
    executor: &Executor,
    cluster: &mut RivvenCluster,
    view: &ClusterView,
) -> StepResult {
    let mut annotations = STATE.patch(Some(&State {
        stage: Stage::Off,
        has_started_empty: true,
        ..recorded(cluster)
    }));
    annotations.store(RECORD, &new_canary(view));
    annotations.erase(annotations::REBUILD);
    annotations.erase(annotations::RECOVERY);
    // On the new volume, the same offsets are other records.
    annotations.erase(annotations::LOSSES_SEEN);
    annotate(executor, cluster, annotations).await?;
    Ok("the loss of the volume is confirmed, so an empty broker starts".to_owned())
}

/// Gives the canary of the next volume its own name.
fn new_canary(view: &ClusterView) -> Record {
    let meta = &view.observation.meta;
    Record {
        cluster: Some(meta.uid.clone()),
        state: canary::State::of_new_volume(meta.now),
    }
}

/// Records the name first, so that a stale cache of the cluster cannot change the volume.
pub(crate) async fn retain_volume(
    executor: &Executor,
    cluster: &mut RivvenCluster,
    volume: &str,
) -> StepResult {
    let mut record = recorded(cluster);
    record.retained.retain(|it| it != volume);
    record.retained.push(volume.to_owned());
    let annotations = STATE.patch(Some(&record));
    annotate(executor, cluster, annotations).await?;
    let patch = Patch::Merge(json!({ "spec": { "persistentVolumeReclaimPolicy": "Retain" } }));
    let params = PatchParams {
        field_manager: Some(MANAGER.to_owned()),
        ..PatchParams::default()
    };
    Api::<PersistentVolume>::all(executor.client.clone())
        .patch(volume, &params, &patch)
        .await?;
    Ok(format!(
        "the reclaim policy of PersistentVolume {volume} is set to Retain"
    ))
}

/// Records that the volume is from a backup, before a broker can start on it and its records expire.
pub(super) async fn record_restore(
    executor: &Executor,
    cluster: &mut RivvenCluster,
    view: &ClusterView,
    Restored { point, records }: &Restored,
) -> Result<(), StepError> {
    let is_rebuild = matches!(
        view.observation.recovery.rebuild.stage,
        Stage::Rebuilding { .. }
    );
    // No backup has the canary topic.
    let mut annotations = RECORD.patch(is_rebuild.then(|| new_canary(view)).as_ref());
    if let Some(lost) = view.lost.as_ref().filter(|_| is_rebuild) {
        annotations.store(
            annotations::RECORDS_LOST,
            &losses::with(cluster, std::slice::from_ref(lost)),
        );
        // On the new volume, the same offsets are other records.
        annotations.erase(annotations::LOSSES_SEEN);
        annotations.store(
            STATE,
            &State {
                rebuilt_at: Some(view.observation.meta.now),
                ..recorded(cluster)
            },
        );
    } else {
        // Without a restore point the count is unknown too, because the Job's pod is gone.
        let is_empty = *records == 0 && !point.is_empty();
        annotations.store(
            annotations::RESTORED,
            &match &view.lost {
                _ if is_empty => format!("{point}{}", names::NO_RECORDS),
                Some(missed) => format!("{point}{}{missed}", names::WITHOUT),
                None => point.clone(),
            },
        );
    }
    annotate(executor, cluster, annotations).await
}
