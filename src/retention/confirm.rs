//! Confirms with the API server that expired records may be deleted. A cache can lack a pause, a longer
//! retention, a backup that has yet to save the records, or a sink that would lose them.

use std::collections::BTreeSet;

use rivven_fsm::retention::{Backups, Millis, Permission, Rules};

use super::backups;
use super::failure::Failure;
use super::observe::{permission, rules};
use crate::api::{RivvenCluster, RivvenTopic};
use crate::k8s::caches::known::{Partial, Unknown};
use crate::k8s::caches::lists::Purpose;
use crate::k8s::key::ObjectKey;
use crate::observer::Observer;
use crate::shared::sinks::Readers;

/// What a deletion depends on, as the API server has it.
pub(super) struct Confirmed {
    pub cluster: RivvenCluster,
    /// The limits of the topics that have expired records.
    pub rules: Rules,
    pub backups: Backups,
    pub readers: Readers,
}

/// Reads all that concerns these `topics`. `None`: retention may no longer delete on this cluster.
pub(super) async fn read_live(
    observer: &Observer,
    cluster: ObjectKey<'_>,
    cached: &Rules,
    topics: &BTreeSet<&str>,
    now: Millis,
) -> Result<Option<Confirmed>, Failure> {
    let read = observer.live_read(cluster, Purpose::Retention);
    let mut live = observer.through(&read);
    // An object that the cache lacks is younger than those that it has. So it can change the limits only of a
    // topic without an object, and the others need no list.
    if topics.iter().all(|it| cached.named.contains_key(*it)) {
        live.caches.topic_names = live.caches.topic_names.unconfirmed();
    }
    loop {
        let confirmed = observe(&live, cluster, topics, now)?;
        if !read.fetch().await? {
            return Ok(confirmed);
        }
    }
}

fn observe(
    live: &Observer,
    key: ObjectKey<'_>,
    topics: &BTreeSet<&str>,
    now: Millis,
) -> Result<Option<Confirmed>, Unknown> {
    let caches = &live.caches;
    let found = caches.cluster(key.namespace, key.name)?;
    let cluster = found.as_ref().and_then(|it| it.0.as_ref().ok());
    let Some(cluster) = cluster.filter(|it| {
        ObjectKey::of(*it).uid == key.uid && matches!(permission(caches, it), Permission::Delete(_))
    }) else {
        return Ok(None);
    };
    let objects_of = |topic: &&str| caches.topic_names.of_topic(key.namespace, key.name, topic);
    let objects = Partial {
        seen: topics.iter().flat_map(objects_of).collect(),
        unknown: caches.unknown_on::<RivvenTopic>(cluster),
    };
    let Some(rules) = rules(caches, cluster, objects) else {
        return Ok(None);
    };
    Ok(Some(Confirmed {
        cluster: cluster.clone(),
        rules,
        backups: backups::observe(live, cluster, now)?,
        readers: Readers::of(caches, (key.namespace, key.name)),
    }))
}
