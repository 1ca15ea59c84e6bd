//! Finds the sinks that would take a restored copy of a topic for new records.

use std::collections::BTreeSet;

use kube::ResourceExt;
use rivven_fsm::restore::Sinks;
use serde::{Deserialize, Serialize};

use crate::annotations::{self, Annotation, Annotations, Json};
use crate::api::{RivvenConnect, RivvenRestore};
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::shared::sinks::{Readers, subscription};

/// A message names at most this many sinks.
const MAX_LISTED: usize = 8;

/// The new topics that a restore writes. `rivven.io/last-restore` has them from its first Job until its outcome,
/// because a Job can be replaced, and a sink that was added since must not leave the restore half done.
#[derive(Serialize, Deserialize)]
pub(crate) struct Copies {
    cluster: String,
    #[serde(rename = "begun")]
    topics: BTreeSet<String>,
}

impl Copies {
    pub(super) const BEGUN: Annotation<Json<Self>> = annotations::LAST_RESTORE.holding();

    /// `None`: all topics keep their names.
    pub(super) fn of(restore: &RivvenRestore) -> Option<Self> {
        let renamed = restore.spec.rename.iter().filter(|(old, new)| old != new);
        let topics: BTreeSet<String> = renamed.map(|(_, new)| new.clone()).collect();
        let cluster = restore.spec.cluster_ref.name.clone();
        (!topics.is_empty()).then_some(Self { cluster, topics })
    }

    fn not_begun(restore: &RivvenRestore) -> Option<Self> {
        let mut copies = Self::of(restore)?;
        let begun = restore.annotations().load(Self::BEGUN);
        if let Some(begun) = begun.filter(|it| it.cluster == copies.cluster) {
            copies.topics.retain(|it| !begun.topics.contains(it));
        }
        (!copies.topics.is_empty()).then_some(copies)
    }

    /// A disabled or stopped sink counts too, because it finds the copy when it starts.
    fn readers_in(&self, connect: &RivvenConnect) -> impl Iterator<Item = String> {
        let key = ObjectKey::of(connect);
        connect.spec.sinks.iter().filter_map(move |sink| {
            let mut unlisted = self.topics.iter().filter(|it| !sink.topics.contains(it));
            let topic = unlisted.find(|it| subscription(sink).reads(it))?;
            Some(format!(
                "a pattern of sink {} of RivvenConnect {}/{} matches {topic}",
                sink.name, key.namespace, key.name
            ))
        })
    }
}

pub(super) fn observe(caches: &Caches, restore: &RivvenRestore) -> Sinks {
    let Some(copies) = Copies::not_begun(restore) else {
        return Sinks::default();
    };
    let namespace = ObjectKey::of(restore).namespace;
    let readers = Readers::of(caches, (namespace, &copies.cluster));
    let sinks = readers.iter().flat_map(|it| copies.readers_in(it));
    let found = caches.clusters.get(namespace, &copies.cluster);
    let cluster = found.as_ref().and_then(|it| it.0.as_ref().ok());
    Sinks {
        matching: sinks.take(MAX_LISTED).collect(),
        unknown: cluster
            .and_then(|it| Some(caches.unknown_on::<RivvenConnect>(it).first()?.to_string())),
    }
}
