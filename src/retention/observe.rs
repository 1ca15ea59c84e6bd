//! Observes retention limits and partitions for brokers that do not enforce retention themselves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::{Stream, StreamExt};
use rivven_fsm::retention::{
    Aged, ClusterLimits, Dated, Kept, Listed, Log, Millis, Permission, Question, Rules, Unread,
    Weighed,
};
use rivven_fsm::topic::Reported;

use crate::api::{RivvenCluster, RivvenClusterSpec};
use crate::broker::{self, BrokerAddress, Brokers, Token, next_record};
use crate::k8s::caches::Caches;
use crate::k8s::caches::known::Partial;
use crate::k8s::changes::Name;
use crate::k8s::key::ObjectKey;
use crate::observer::Observer;
use crate::shared::accepted_spec::accepted_spec;
use crate::shared::auth_secret::read_auth_secret;
use crate::shared::brokers::admin_broker;
use crate::shared::canary;
use crate::shared::removed_guests::{is_remembered, last_limits};
use crate::shared::retention::{preconditions, settings};
use crate::shared::topic_owner::ownership;
use crate::shared::topic_spec::completed;

/// The limit of concurrent partition requests on one connection. The broker handles them serially.
const MAX_IN_FLIGHT: usize = 8;

/// A cluster whose retention the operator enforces.
pub(crate) struct RetentionTarget {
    /// Its broker.
    pub address: BrokerAddress,
    /// The ID of the broker's container.
    pub container_id: String,
    /// The token of its admin API.
    pub token: Option<Token>,
    /// The retention limits.
    pub rules: Rules,
    pub permission: Permission,
    /// The records of a partition that ends with the gap of a rebuild may expire. A rebuild before 0.3.0 has not
    /// recorded whether it brought another cluster's records, and only that gap keeps those from expiring.
    pub expires_before_gap: bool,
}

impl RetentionTarget {
    pub(super) fn broker(&self) -> (&BrokerAddress, &str) {
        (&self.address, &self.container_id)
    }
}

/// Returns what retention may do on a cluster.
pub(super) fn permission(caches: &Caches, cluster: &RivvenCluster) -> Permission {
    let Some(accepted) = accepted_spec(caches, ObjectKey::of(cluster)) else {
        return Permission::Unknown;
    };
    let scope = settings(cluster, &accepted).map(|it| it.scope);
    preconditions(caches, cluster, scope).permission()
}

/// Returns the broker and the limits of a cluster, if a broker runs.
pub(super) async fn target(
    observer: &Observer,
    cluster: &RivvenCluster,
    permission: Permission,
) -> Option<RetentionTarget> {
    let (key, status) = (ObjectKey::of(cluster), cluster.status.as_ref()?);
    let keys = read_auth_secret(observer, key).await.keys;
    let (address, container_id) =
        admin_broker(observer, key, status.usable_brokers(), keys.as_ref()).await?;
    let rules = rules(
        &observer.caches,
        cluster,
        observer.caches.topics_of(cluster),
    )?;
    Some(RetentionTarget {
        address,
        container_id,
        token: keys.map(|keys| keys.token),
        rules,
        permission,
        // No earlier release has renamed a canary.
        expires_before_gap: !canary::recorded(cluster).suffix.is_empty(),
    })
}

/// Returns the limits of a cluster, with those of these `RivvenTopic` objects.
pub(super) fn rules(
    caches: &Caches,
    cluster: &RivvenCluster,
    objects: Partial<Name>,
) -> Option<Rules> {
    let accepted = accepted_spec(caches, ObjectKey::of(cluster))?;
    let ClusterLimits { scope, default, .. } = settings(cluster, &accepted)?;
    Some(Rules {
        scope,
        default,
        all_read: objects.unknown.is_empty(),
        named: topic_limits(caches, cluster, &accepted, objects),
        released: cluster.kept_topics(),
    })
}

/// Returns the broker's topics and its current time.
pub(crate) async fn topics_and_time(
    brokers: &Brokers,
    target: &RetentionTarget,
) -> Result<(Vec<Listed>, Millis), broker::Error> {
    let listing = brokers
        .topics(
            &target.address,
            &target.container_id,
            false,
            target.token.as_ref(),
        )
        .await?;
    let now = listing.now()?;
    let topic = |name: String| {
        let shown = listing
            .state(&name)
            .map(|state| (state.partitions, Arc::clone(&state.config)));
        Listed { name, shown }
    };
    Ok((listing.names().into_iter().map(topic).collect(), now))
}

/// Returns the offset ranges of the partitions of these topics.
pub(crate) async fn partition_logs(
    brokers: &Brokers,
    target: &RetentionTarget,
    topics: &BTreeSet<String>,
) -> Result<BTreeMap<String, Vec<Log>>, broker::Error> {
    match &target.token {
        Some(token) if !topics.is_empty() => brokers.logs(&target.address, token, topics).await,
        _ => Ok(BTreeMap::new()),
    }
}

/// Returns the sizes of a page of records, or `None` if the topic was deleted.
pub(crate) async fn record_sizes(
    brokers: &Brokers,
    target: &RetentionTarget,
    unread: &Unread,
) -> Result<Option<Vec<Weighed>>, broker::Error> {
    match brokers
        .weigh(&target.address, &target.container_id, unread)
        .await
    {
        Err(error) if error.is_not_found() => Ok(None),
        response => response.map(Some),
    }
}

/// Returns the response to each request, in order. Skips partitions that were deleted.
pub(crate) fn expired_offsets(
    brokers: &Brokers,
    target: &RetentionTarget,
    requests: Vec<Question>,
) -> impl Stream<Item = (Question, Result<Aged, broker::Error>)> {
    let responses = futures::stream::iter(requests).map(async |request| {
        let response = aged(brokers, target, &request).await;
        (request, response)
    });
    let exists = |response: &Result<Aged, broker::Error>| {
        !response.as_ref().is_err_and(broker::Error::is_not_found)
    };
    responses
        .buffered(MAX_IN_FLIGHT)
        .filter(move |(_, response)| std::future::ready(exists(response)))
}

async fn aged(
    brokers: &Brokers,
    target: &RetentionTarget,
    request: &Question,
) -> Result<Aged, broker::Error> {
    let (partition, (address, container_id)) =
        ((&*request.topic, request.partition), target.broker());
    let mut aged = brokers
        .expired_offset(address, container_id, partition, request.before)
        .await?;
    if let Some(oldest) = aged
        .oldest_before_gap(request.before)
        .filter(|_| target.expires_before_gap)
    {
        let last = last_record(brokers, target, partition, oldest, aged.next).await?;
        aged.last.push(last);
    }
    Ok(aged)
}

/// Bisects the offsets between a `known` record and the `end`, because a rebuild skips millions of them.
async fn last_record(
    brokers: &Brokers,
    target: &RetentionTarget,
    partition: (&str, u32),
    mut known: Dated,
    mut end: u64,
) -> Result<Dated, broker::Error> {
    while known.offset + 1 < end {
        let middle = known.offset.midpoint(end);
        match next_record(brokers, target.broker(), partition, middle).await? {
            Some(record) if (middle..end).contains(&record.offset) => known = record,
            _ => end = middle,
        }
    }
    Ok(known)
}

/// Returns the retention limits of each topic that a `RivvenTopic` names.
fn topic_limits(
    caches: &Caches,
    cluster: &RivvenCluster,
    accepted: &RivvenClusterSpec,
    Partial { seen, unknown }: Partial<Name>,
) -> BTreeMap<String, Kept> {
    let readable = seen
        .into_iter()
        .filter(|(namespace, _)| !unknown.iter().any(|it| it.covers(namespace)));
    rivven_fsm::retention::topic_limits(readable.filter_map(|(namespace, name)| {
        let found = caches.topics.get(&namespace, &name)?;
        let (topic, config) = match found.unpack() {
            Ok(topic) => {
                let last = last_limits(&topic, cluster, Some(accepted));
                if last.is_some_and(|it| is_remembered(&topic, cluster, it)) {
                    return None;
                }
                let spec = completed(&topic, cluster, Some(accepted), &Reported::NotAsked);
                (topic, spec.problems.is_empty().then_some(spec.config))
            }
            Err(_) => (found.outline()?, None),
        };
        Some((
            topic.topic_name(),
            ownership(caches, &topic, cluster),
            config,
        ))
    }))
}
