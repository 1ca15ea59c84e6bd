//! Observes what the rebuild of a lost volume depends on.

use std::time::Duration;

use chrono::{DateTime, Utc};
use kube::ResourceExt;
use rivven_fsm::cluster::rebuild::{Mode, Rebuild};

use super::cluster::LiveCluster;
use crate::annotations::{self, Annotations};
use crate::api::backup::{RebuildMode, RestoreFrom, TopicChoice};
use crate::api::security::named_ca;
use crate::api::{PodTemplate, RivvenBackup, RivvenClusterSpec};
use crate::k8s::redact::sanitize;
use crate::observer::Known;
use crate::shared::last_backup::{LastBackup, follower_pods};

/// Returns the state of the rebuild, and the backup to write if it can be used.
pub(crate) fn observe(
    known: Known<'_>,
    live: &LiveCluster<'_>,
    spec: &RivvenClusterSpec,
    now: DateTime<Utc>,
) -> (Rebuild, Option<RestoreFrom>) {
    let caches = known.caches;
    let mut rebuild = Rebuild::default();
    (rebuild.stage, rebuild.creates_placeholders) = (live.rebuild, live.creates_placeholders());
    let Some(settings) = &spec.storage.rebuild else {
        return (rebuild, None);
    };
    let delay = Duration::from_secs(settings.delay_seconds.into());
    rebuild.on_node_loss = settings.on_node_loss.then_some(delay);
    rebuild.mode = Some(match settings.mode {
        RebuildMode::OnRequest => Mode::OnRequest,
        RebuildMode::Automatic => Mode::Automatic(delay),
    });
    rebuild.requested = live.cluster.annotations().has(annotations::REBUILD);
    rebuild.backup_running =
        !follower_pods(caches, live.key.namespace, &settings.backup_ref.name).is_empty();
    let source = source(known, live, &settings.backup_ref.name, now);
    rebuild.backup_problem = source.as_ref().err().cloned();
    let found = caches
        .backups
        .get(live.key.namespace, &settings.backup_ref.name);
    if let (Ok(_), Some(Ok(backup))) = (&source, found.as_ref().map(|found| &found.0)) {
        rebuild.shortfalls = shortfalls(backup, now);
    }
    (rebuild, source.ok())
}

/// Describes what a rebuild from a backup would not bring back.
fn shortfalls(backup: &RivvenBackup, now: DateTime<Utc>) -> Vec<String> {
    let (name, spec) = (backup.name_any(), &backup.spec);
    let TopicChoice { include, exclude } = &spec.topics;
    let has_all = exclude.is_empty() && (include.is_empty() || include.iter().any(|it| it == "*"));
    let left_out = LastBackup::of(backup, now).and_then(|last| last.shortfalls.left_out);
    let topics = match left_out {
        // Users can write the annotation.
        Some(names) => Some(format!(
            "a rebuild loses the topics that RivvenBackup {name} does not save: {:.1024}",
            sanitize(&names, &[])
        )),
        None if has_all => None,
        None => Some(format!(
            "a rebuild loses any topic that spec.topics of RivvenBackup {name} leaves out"
        )),
    };
    let stopped = match &spec.schedule {
        None => Some("has no schedule"),
        Some(_) => spec.suspend.then_some("is suspended"),
    };
    let records = stopped.map(|why| {
        format!("RivvenBackup {name} {why}, so a rebuild loses all records since it last ran")
    });
    topics.into_iter().chain(records).collect()
}

fn source(
    known: Known<'_>,
    live: &LiveCluster<'_>,
    name: &str,
    now: DateTime<Utc>,
) -> Result<RestoreFrom, String> {
    let found = known.caches.backups.get(live.key.namespace, name);
    let backup = found
        .as_ref()
        .and_then(|found| found.0.as_ref().ok())
        .ok_or_else(|| format!("RivvenBackup {name} does not exist"))?;
    if backup.spec.cluster_ref.name != live.key.name {
        return Err(format!("RivvenBackup {name} saves another cluster"));
    }
    // After a loss only the archive counts: its RivvenBackup may have been created again since.
    if !live.rebuild.lacks_volume() && LastBackup::of(backup, now).is_none() {
        return Err(format!("RivvenBackup {name} has not succeeded yet"));
    }
    let until = live
        .cluster
        .annotations()
        .load(annotations::REBUILD)
        .filter(|until| *until != "latest");
    if until.is_some_and(|until| DateTime::parse_from_rfc3339(until).is_err()) {
        return Err(format!(
            "the annotation {} must be \"latest\" or a time such as 2026-12-18T09:41:07Z",
            annotations::REBUILD
        ));
    }
    let template = backup.spec.pod_template.as_ref();
    let mut refused = known.settings.refused_of_template(
        template,
        live.key.namespace,
        backup.spec.service_account_name.as_deref(),
    );
    refused.extend(template.into_iter().flat_map(PodTemplate::problems));
    refused.extend(named_ca(&backup.spec));
    if !refused.is_empty() {
        return Err(format!("RivvenBackup {name}: {}", refused.join("; ")));
    }
    Ok(RestoreFrom {
        pod_template: template.cloned(),
        source: backup.spec.destination.clone(),
        point: None,
        until: until.cloned(),
        topics: TopicChoice::default(),
        service_account_name: backup.spec.service_account_name.clone(),
        inherited_metadata: backup.spec.inherited_metadata.clone(),
    })
}
