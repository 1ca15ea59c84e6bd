//! Confirms with the API server that expired records may be deleted. A cache can lack a pause, a longer
//! retention, a backup that has yet to save the records, or a sink that would lose them.

use std::collections::BTreeSet;
use std::sync::Arc;

use rivven_fsm::retention::{Backups, Permission, Rules};
use tokio::time::Instant;

use super::backups;
use super::failure::Failure;
use super::observe::{RetentionTarget, permission, rules};
use crate::api::{RivvenCluster, RivvenTopic};
use crate::k8s::caches::Caches;
use crate::k8s::caches::known::{Partial, Unknown};
use crate::k8s::caches::lists::{MAX_AGE, Purpose};
use crate::k8s::key::ObjectKey;
use crate::reconcile::Context;
use crate::shared::sinks::Readers;

/// What a deletion depends on, as the API server has it.
pub(super) struct Confirmed {
    pub cluster: RivvenCluster,
    /// The limits of the topics that have expired records.
    pub rules: Rules,
    pub backups: Backups,
    pub readers: Readers,
}

impl Confirmed {
    /// Whether each backup is also an `earlier` one, with the same topics.
    pub(super) fn has_no_new_backup(&self, earlier: &Self) -> bool {
        self.backups.0.iter().all(|now| {
            earlier.backups.0.iter().any(|it| {
                (&it.name, &it.include, &it.exclude) == (&now.name, &now.include, &now.exclude)
            })
        })
    }
}

/// Keeps the deletions of one run confirmed, however long they take.
pub(super) struct LiveCheck<'a> {
    ctx: &'a Context,
    cluster: ObjectKey<'a>,
    /// Its rules are the limits by which the records have expired.
    target: &'a RetentionTarget,
    /// The topics that the run has yet to finish.
    topics: BTreeSet<String>,
    /// `None`: this run may delete nothing more.
    confirmed: Option<Arc<Confirmed>>,
    read_at: Option<Instant>,
}

impl<'a> LiveCheck<'a> {
    pub(super) fn new(
        ctx: &'a Context,
        cluster: ObjectKey<'a>,
        target: &'a RetentionTarget,
        topics: BTreeSet<String>,
    ) -> Self {
        Self {
            ctx,
            cluster,
            target,
            topics,
            confirmed: None,
            read_at: None,
        }
    }

    /// Returns `None` unless both a recent live read and the caches allow the deletion in a topic. Either can
    /// be the first to have a pause or a raised limit.
    pub(super) async fn of(&mut self, topic: &str) -> Result<Option<Arc<Confirmed>>, Failure> {
        match self.read_at {
            None => self.refresh(Purpose::Retention).await?,
            Some(at) if at.elapsed() >= MAX_AGE && self.confirmed.is_some() => {
                self.refresh(Purpose::Renewal).await?;
            }
            Some(_) => {}
        }
        let allows = |rules: &Rules| rules.confirms(&self.target.rules, topic);
        let Some(confirmed) = self.confirmed.clone().filter(|it| allows(&it.rules)) else {
            return Ok(None);
        };
        let cached = limits(&self.ctx.observer.caches, self.cluster, [topic])?;
        Ok(cached
            .is_some_and(|(_, rules)| allows(&rules))
            .then_some(confirmed))
    }

    /// Leaves a topic out of later reads.
    pub(super) fn finish(&mut self, topic: &str) {
        self.topics.remove(topic);
    }

    /// A read that fails ends the run, and is not repeated for each topic.
    async fn refresh(&mut self, purpose: Purpose) -> Result<(), Failure> {
        self.confirmed = None;
        let outcome = self.read_live(purpose).await;
        self.read_at = Some(Instant::now());
        self.confirmed = outcome?.map(Arc::new);
        Ok(())
    }

    async fn read_live(&self, purpose: Purpose) -> Result<Option<Confirmed>, Failure> {
        let (observer, key) = (&self.ctx.observer, self.cluster);
        let read = observer.live_read(key, purpose);
        let mut live = observer.through(&read);
        // An object that the cache lacks has no ownership mark yet. So it can change the limits only of a
        // topic without an object, and the others need no list.
        if self
            .topics
            .iter()
            .all(|it| self.target.rules.named.contains_key(it))
        {
            live.caches.topic_names = live.caches.topic_names.unconfirmed();
        }
        loop {
            let now = self.ctx.now().timestamp_millis();
            let confirmed = match limits(&live.caches, key, self.topics.iter().map(String::as_str))?
            {
                Some((cluster, rules)) => Some(Confirmed {
                    backups: backups::observe(&live, &cluster, self.target, now)?,
                    readers: Readers::of(&live.caches, (key.namespace, key.name)),
                    cluster,
                    rules,
                }),
                None => None,
            };
            if !read.fetch().await? {
                return Ok(confirmed);
            }
        }
    }
}

/// Returns the cluster and the limits of these `topics`. `None`: retention may no longer delete on it.
fn limits<'a>(
    caches: &Caches,
    key: ObjectKey<'_>,
    topics: impl IntoIterator<Item = &'a str>,
) -> Result<Option<(RivvenCluster, Rules)>, Unknown> {
    let found = caches.cluster(key.namespace, key.name)?;
    let cluster = found.as_ref().and_then(|it| it.0.as_ref().ok());
    let Some(cluster) = cluster.filter(|it| {
        ObjectKey::of(*it).uid == key.uid && matches!(permission(caches, it), Permission::Delete(_))
    }) else {
        return Ok(None);
    };
    let objects_of = |topic: &str| caches.topic_names.of_topic(key.namespace, key.name, topic);
    let objects = Partial {
        seen: topics.into_iter().flat_map(objects_of).collect(),
        unknown: caches.unknown_on::<RivvenTopic>(cluster),
    };
    Ok(rules(caches, cluster, objects).map(|rules| (cluster.clone(), rules)))
}
