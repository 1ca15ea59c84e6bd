//! Adapts the objects of a backup to the state of its cluster and to its annotations.

use kube::ResourceExt;
use rivven_fsm::backup::Object;
use rivven_fsm::{Reason, schedule};
use serde_json::{Value, json};

use super::render::{self, Input};
use crate::api::backup::Retention;
use crate::api::{RivvenBackup, RivvenBackupSpec, RivvenCluster};
use crate::k8s::caches::Caches;
use crate::k8s::metadata;
use crate::names;
use crate::observer::Observer;
use crate::shared::archive_job::set_env;
use crate::shared::last_backup::confirmed_losses;
use crate::shared::{canary, cluster_client, rebuild};

/// Returns the spec to render. Nothing is pruned while records are gone, and nothing runs while the
/// cluster is stopped or rebuilt.
pub(super) fn effective_spec(caches: &Caches, backup: &RivvenBackup) -> RivvenBackupSpec {
    let (mut spec, namespace) = (backup.spec.clone(), backup.namespace().unwrap_or_default());
    let cluster = |holds: fn(&RivvenCluster) -> bool| {
        caches.is_cluster(&namespace, &backup.spec.cluster_ref.name, holds)
    };
    if cluster(canary::are_records_gone) {
        spec.retention = Retention::default();
    }
    spec.suspend |= cluster(|it| {
        canary::has_reason(it, &[Reason::Stopped]) || rebuild::recorded(it).stage.suspends_backups()
    });
    spec.schedule = spec
        .schedule
        .map(|given| schedule::for_cron_job(&given).unwrap_or(given));
    spec
}

/// Renders an object, unless the spec has no use for it.
pub(super) fn object(
    observer: &Observer,
    backup: &RivvenBackup,
    input: &Input<'_>,
    object: Object,
) -> Option<Value> {
    let (spec, take_over) = (
        input.spec,
        backup.annotations().get(names::TAKE_OVER_ARCHIVE),
    );
    let (mut rendered, pod) = match object {
        Object::Job => (render::job(input), "/spec/template/spec"),
        Object::CronJob => (
            spec.schedule.as_ref().map(|_| render::cron_job(input))?,
            "/spec/jobTemplate/spec/template/spec",
        ),
        Object::Follower => (
            render::follower(input, spec.continuous.as_ref()?),
            "/spec/template/spec",
        ),
    };
    if let (Object::Job, Some(owner)) = (object, take_over) {
        // A first backup that was refused starts again.
        let source = &mut rendered["metadata"]["annotations"][names::SOURCE];
        *source = json!(metadata::hash(&[
            source.to_string().as_bytes(),
            owner.as_bytes()
        ]));
    }
    let (pod, confirmed) = (rendered.pointer_mut(pod)?, confirmed_losses(backup));
    if !confirmed.is_empty() {
        set_env(pod, "RIVVEN_BACKUP_CONFIRM_LOSS", &confirmed.join(","));
    }
    if let Some(owner) = take_over {
        set_env(pod, "RIVVEN_BACKUP_TAKE_OVER", owner.trim());
    }
    set_env(pod, "RIVVEN_BACKUP_NAME", input.name);
    cluster_client::add_to_pod(
        observer,
        (input.namespace, &spec.cluster_ref.name),
        &spec.scheduling,
        &spec.destination,
        pod,
    );
    Some(rendered)
}
