//! Observes retention limits and partitions for brokers that do not enforce retention themselves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::{Stream, StreamExt};
use k8s_openapi::api::apps::v1::StatefulSet;
use kube::ResourceExt;
use rivven_fsm::retention::{
    Aged, Circumstances, Kept, Listed, Log, Millis, NO_LIMIT, Owner, Permission, Question, Rules,
    Scope, Unread, Weighed, kept,
};

use crate::annotations::{self, Annotations};
use crate::api::{RivvenCluster, RivvenTopic};
use crate::broker::{self, BrokerAddress, Brokers, Token, as_reported, capabilities};
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::memory::{Memory, RetentionResult};
use crate::observer::Observer;
use crate::shared::accepted_spec::{accepted_spec, needs_operator_retention, retention_scope};
use crate::shared::auth_secret::read_auth_secret;
use crate::shared::brokers::admin_broker;
use crate::shared::cluster_ref::{may_manage, serves, unreadable_scopes};
use crate::shared::summary::summary;
use crate::shared::topic_owner::{is_claimed_on, manages_topic};

/// The limit of concurrent partition requests on one connection. The broker handles them serially.
const MAX_IN_FLIGHT: usize = 8;

/// A cluster whose retention the operator enforces.
pub struct RetentionTarget {
    /// Its broker.
    pub address: BrokerAddress,
    /// The ID of the broker's container.
    pub incarnation: String,
    /// The token of its admin API.
    pub token: Option<Token>,
    /// The retention limits.
    pub rules: Rules,
}

impl RetentionTarget {
    pub(super) fn broker(&self) -> (&BrokerAddress, &str) {
        (&self.address, &self.incarnation)
    }
}

/// Returns what retention may do on a cluster.
pub(super) fn permission(caches: &Caches, cluster: &RivvenCluster) -> Permission {
    let (key, status) = (ObjectKey::of(cluster), cluster.status.as_ref());
    let versions = status.and_then(|status| status.version.as_deref());
    let versions = versions.unwrap_or_default().split(',');
    let overrides = cluster
        .annotations()
        .load(annotations::CAPABILITIES)
        .map(String::as_str);
    let features = as_reported(capabilities(""), "", versions, overrides);
    let (spec, progress) = (accepted_spec(caches, key), &caches.progress);
    let stale = progress.stale_in::<RivvenCluster>(key.namespace);
    let stale = stale.or(progress.stale_in::<StatefulSet>(key.namespace));
    let mut seen = Circumstances::default();
    seen.is_current = spec.is_some() && stale.is_none();
    seen.scope = spec.as_ref().and_then(retention_scope);
    seen.serves = status.is_some_and(serves);
    seen.brokers_enforce = !needs_operator_retention(&features);
    seen.is_deleted = cluster.metadata.deletion_timestamp.is_some();
    seen.is_paused = cluster.spec.paused;
    seen.has_open_loss = summary(cluster).has_open_loss();
    seen.awaits_confirmation = cluster.annotations().has(annotations::RESTORED);
    seen.permission()
}

/// Observes a cluster. Returns `None` if expired records may be neither deleted nor counted now.
pub(crate) async fn retention_target(
    observer: &Observer,
    cluster: &RivvenCluster,
) -> Option<RetentionTarget> {
    match permission(&observer.caches, cluster) {
        Permission::Count(scope) | Permission::Delete(scope) => {
            target(observer, cluster, scope).await
        }
        _ => None,
    }
}

/// Returns the broker and the limits of a cluster, if a broker runs.
pub(super) async fn target(
    observer: &Observer,
    cluster: &RivvenCluster,
    scope: Scope,
) -> Option<RetentionTarget> {
    let (key, status) = (ObjectKey::of(cluster), cluster.status.as_ref()?);
    let spec = accepted_spec(&observer.caches, key)?;
    let keys = read_auth_secret(observer, key).await.keys;
    let (address, incarnation) =
        admin_broker(observer, key, status.usable_brokers(), keys.as_ref()).await?;
    let time = Millis::from(spec.config.log_retention_hours) * 3_600_000;
    let bytes = Some(spec.config.log_retention_bytes)
        .filter(|bytes| *bytes >= 0)
        .unwrap_or(NO_LIMIT);
    let default = Kept { time, bytes };
    let unread = unreadable_scopes::<RivvenTopic>(&observer.caches, key.namespace, key.name);
    let rules = Rules {
        scope,
        default,
        named: topic_limits(&observer.caches, cluster, scope, &unread),
        all_read: unread.is_empty(),
    };
    Some(RetentionTarget {
        address,
        incarnation,
        token: keys.map(|keys| keys.token),
        rules,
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
            &target.incarnation,
            false,
            target.token.as_ref(),
        )
        .await?;
    let now = listing.now().ok_or_else(|| {
        broker::Error::Protocol(
            "the broker does not report its time: is its dashboard switched off?".to_owned(),
        )
    })?;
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
        .weigh(&target.address, &target.incarnation, unread)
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
        let partition = (request.topic.as_str(), request.partition);
        let response = brokers
            .expired_offset(
                &target.address,
                &target.incarnation,
                partition,
                request.before,
            )
            .await;
        (request, response)
    });
    let exists = |response: &Result<Aged, broker::Error>| {
        !response.as_ref().is_err_and(broker::Error::is_not_found)
    };
    responses
        .buffered(MAX_IN_FLIGHT)
        .filter(move |(_, response)| std::future::ready(exists(response)))
}

/// Remembers the result of a retention run for the cluster's status.
pub(crate) fn remember_retention(
    memory: &Memory,
    uid: &str,
    rules: &Rules,
    failure: Option<String>,
) {
    let result = Some(Box::new(RetentionResult {
        failure,
        fewest_bytes: rules.fewest_bytes(),
    }));
    memory.update(uid, |state| state.retention_result = result);
}

/// Returns the retention limits of each topic that a `RivvenTopic` names.
fn topic_limits(
    caches: &Caches,
    cluster: &RivvenCluster,
    scope: Scope,
    unread: &[Option<String>],
) -> BTreeMap<String, Kept> {
    let mut named = BTreeMap::new();
    let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    let is_read = |topic_ns: &str| {
        unread
            .iter()
            .all(|scope| scope.as_deref().is_some_and(|only| only != topic_ns))
    };
    for (topic_ns, object) in caches.topic_names.of(Some((&namespace, &name))) {
        // The cached object may be stale.
        if !is_read(&topic_ns) {
            continue;
        }
        let Some(found) = caches.topics.get(&topic_ns, &object) else {
            continue;
        };
        // An object that may not refer to the cluster has a say only about a topic that it once managed.
        let is_foreign = topic_ns != namespace
            && !found.at_least_outline().is_some_and(|topic| {
                may_manage(caches, cluster, &topic_ns, &topic.topic_name())
                    || is_claimed_on(&topic, cluster)
            });
        if is_foreign {
            continue;
        }
        let Ok(topic) = found.unpack() else {
            // The object's limits are unreadable, so keep all records.
            if let Some(topic) = found.outline() {
                named.entry(topic.topic_name()).or_insert(Kept::ALL);
            }
            continue;
        };
        let requested = topic.requested();
        let stays = requested.problems.is_empty() && topic.metadata.deletion_timestamp.is_none();
        if stays && manages_topic(caches, &topic, cluster) {
            let kept = kept(
                &requested.topic,
                Owner::Managed(&requested.config),
                scope,
                Kept::ALL,
            );
            named.insert(requested.topic, kept);
        } else {
            // Another object for the same topic may manage it.
            named.entry(requested.topic).or_insert(Kept::ALL);
        }
    }
    named
}
