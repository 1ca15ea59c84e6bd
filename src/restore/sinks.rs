//! Finds the sinks that would take restored records for new ones.

use std::collections::BTreeSet;

use kube::ResourceExt;
use rivven_contract::pattern::{matches, overlap};
use rivven_fsm::restore::Sinks;
use serde::{Deserialize, Serialize};

use crate::annotations::{self, Annotation, Annotations, Json};
use crate::api::connectors::SinkConnector;
use crate::api::{RivvenConnect, RivvenRestore, RivvenRestoreSpec};
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::shared::sinks::{Readers, subscription};

/// A message names at most this many sinks.
const MAX_LISTED: usize = 8;

/// Where a restore writes. `rivven.io/last-restore` has this from its first Job until its outcome, because a Job can
/// be replaced, and a sink that was started since must not leave the restore half done.
#[derive(Serialize, Deserialize)]
pub(crate) struct Target {
    cluster: String,
    /// The new names of the renamed topics.
    #[serde(rename = "begun")]
    copies: BTreeSet<String>,
}

impl Target {
    pub(super) const BEGUN: Annotation<Json<Self>> = annotations::LAST_RESTORE.holding();

    pub(super) fn of(restore: &RivvenRestore) -> Self {
        let renamed = restore.spec.rename.iter().filter(|(old, new)| old != new);
        Self {
            cluster: restore.spec.cluster_ref.name.clone(),
            copies: renamed.map(|(_, new)| new.clone()).collect(),
        }
    }

    /// A disabled or stopped sink counts too, because it finds the copy when it starts.
    fn readers_of_copies(&self, connect: &RivvenConnect) -> impl Iterator<Item = String> {
        connect.spec.sinks.iter().filter_map(move |sink| {
            let mut unlisted = self.copies.iter().filter(|it| !sink.topics.contains(it));
            let topic = unlisted.find(|it| subscription(sink).reads(it))?;
            Some(format!(
                "a pattern of {} matches {topic}",
                name(connect, sink)
            ))
        })
    }
}

pub(super) fn observe(caches: &Caches, restore: &RivvenRestore) -> Sinks {
    let mut target = Target::of(restore);
    let begun = restore.annotations().load(Target::BEGUN);
    let begun = begun.filter(|it| it.cluster == target.cluster);
    let checks_running = begun.is_none() && !restore.spec.dry_run;
    if let Some(begun) = begun {
        target.copies.retain(|it| !begun.copies.contains(it));
    }
    if target.copies.is_empty() && !checks_running {
        return Sinks::default();
    }
    let namespace = ObjectKey::of(restore).namespace;
    let readers = Readers::of(caches, (namespace, &target.cluster));
    let matching = readers.iter().flat_map(|it| target.readers_of_copies(it));
    let running = readers
        .iter()
        .filter(|it| checks_running && has_workers(it));
    let running = running.flat_map(|it| readers_of_originals(&restore.spec, it));
    let found = caches.clusters.get(namespace, &target.cluster);
    let cluster = found.as_ref().and_then(|it| it.0.as_ref().ok());
    Sinks {
        matching: matching.take(MAX_LISTED).collect(),
        running: running.take(MAX_LISTED).collect(),
        unknown: cluster
            .and_then(|it| Some(caches.unknown_on::<RivvenConnect>(it).first()?.to_string())),
    }
}

/// A worker that is stopping still delivers.
fn has_workers(connect: &RivvenConnect) -> bool {
    connect.spec.replicas > 0 || connect.status.iter().any(|it| it.replicas > Some(0))
}

/// The operator does not know the topics of the archive, so a sink counts if any topic could be both selected and read.
fn readers_of_originals(
    restore: &RivvenRestoreSpec,
    connect: &RivvenConnect,
) -> impl Iterator<Item = String> {
    let enabled = connect.spec.sinks.iter().filter(|it| it.enabled);
    enabled.filter_map(move |sink| {
        let topics = sink.topics.iter().find(|it| may_write_to(restore, it))?;
        Some(format!("{} reads {topics}", name(connect, sink)))
    })
}

/// Returns true if the restore may write a topic under its own name that matches this pattern.
fn may_write_to(restore: &RivvenRestoreSpec, pattern: &str) -> bool {
    let (include, exclude) = (&restore.topics.include, &restore.topics.exclude);
    // Only a star matches a star, so an exclusion that matches a pattern matches all its topics.
    let is_left_out = |topics: &str| {
        exclude.iter().any(|it| matches(it, topics))
            || restore.rename.get(topics).is_some_and(|new| new != topics)
    };
    let is_selected = |it: &String| overlap(it, pattern) && !is_left_out(it);
    !is_left_out(pattern) && (include.is_empty() || include.iter().any(is_selected))
}

fn name(connect: &RivvenConnect, sink: &SinkConnector) -> String {
    let key = ObjectKey::of(connect);
    format!(
        "sink {} of RivvenConnect {}/{}",
        sink.name, key.namespace, key.name
    )
}
