//! Reads the state of a cluster that is stored in Kubernetes.

use std::sync::Arc;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::{Resource, ResourceExt};
use rivven_fsm::cluster::rebuild::{NO_VOLUME, Stage};
use rivven_fsm::cluster::{self as fsm, Object};
use rivven_fsm::status::{ConditionType, Reason};
use rivven_fsm::{Phase, facts};

use super::live::{cached_config_map, cached_object};
use crate::annotations::{self, Annotation, Annotations, Encoding};
use crate::api::{ReclaimPolicy, RivvenCluster, RivvenClusterSpec};
use crate::broker::Freshness;
use crate::cluster::history::{self, History};
use crate::cluster::revision::Revision;
use crate::cluster::{defaults, moves};
use crate::k8s::caches::Caches;
use crate::k8s::error::ObserveError;
use crate::k8s::explain::is_pod_overdue;
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::{has_finalizer, has_label, is_controlled};
use crate::k8s::status::CommonStatus;
use crate::k8s::{pod, stateful_set};
use crate::names;
use crate::observer::Observer;
use crate::shared::brokers::broker_pod;
use crate::shared::{canary, rebuild};

/// A cluster, with what its own objects say about it.
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct LiveCluster<'a> {
    pub cluster: &'a RivvenCluster,
    pub key: ObjectKey<'a>,
    /// Objects that no cache has count as missing, and are not read by name.
    pub is_first_attempt: bool,
    /// The live StatefulSet, regardless of its owner.
    pub live_set: Option<Arc<StatefulSet>>,
    /// The StatefulSet, if the cluster controls it.
    pub stateful_set: Option<facts::StatefulSet>,
    /// The live ConfigMap, regardless of its owner.
    pub config_map: Option<Arc<ConfigMap>>,
    /// The pod of broker 0.
    pub first_pod: Option<Arc<Pod>>,
    /// The StatefulSet has been without a pod for too long.
    pub lacks_pod: bool,
    pub history: History,
    /// The spec as it is written, with the defaults that the CRD cannot have.
    pub requested: Revision,
    /// The cluster has the defaults of a new one, or gets them with its finalizer.
    pub has_new_defaults: bool,
    /// The recorded replica moves.
    pub moves: Vec<fsm::Move>,
    /// No pod has used the volume of broker 0 before its current one.
    pub is_first_pod: bool,
    /// Brokers may have served from these volumes.
    pub has_history: bool,
    /// The requested storage class is the one that the volumes have, or the volume has yet to be rebuilt.
    pub keeps_storage_class: bool,
    /// The capacity of the largest volume.
    pub provisioned_bytes: Option<u64>,
    /// The storage class or size was edited, and no volume exists or is being provisioned.
    pub may_correct_storage: bool,
    pub rebuild: Stage,
    /// Without its proxy, the broker may show aborted records.
    pub has_aborted_records: bool,
}

pub(crate) async fn read<'a>(
    observer: &Observer,
    cluster: &'a RivvenCluster,
) -> Result<LiveCluster<'a>, ObserveError> {
    let key = ObjectKey::of(cluster);
    let caches = &observer.caches;
    let is_first_attempt = !observer.reader.plan_only && is_first_attempt(caches, cluster);
    let live_set = if is_first_attempt {
        None
    } else {
        read_stateful_set(observer, cluster).await?
    };
    let own_set = live_set
        .as_deref()
        .filter(|set| is_controlled(&set.metadata, key.uid));
    let stateful_set = own_set.map(pod::stateful_set);
    let config_map = cached_config_map(caches, key);
    let own_map = config_map
        .as_deref()
        .filter(|map| is_controlled(&map.metadata, key.uid));
    // `kubectl replace` removes the finalizer of an older cluster too.
    let has_run =
        own_set.is_some() || own_map.is_some() || cluster.phase().is_some_and(Phase::has_served);
    let has_new_defaults = cluster.has_new_defaults() || !(has_finalizer(cluster) || has_run);
    let rebuild = rebuild::recorded(cluster).stage;
    let claims = own_claims(caches, key);
    // The ConfigMap has a copy for the time in which the StatefulSet is replaced. If no volume is known
    // to belong to the cluster, no broker ever ran and the history is empty.
    let copy = own_map.filter(|_| claims.iter().any(|it| !is_new(it)) || rebuild != Stage::Off);
    let record = own_set.map(Resource::meta).or(copy.map(Resource::meta));
    let history = record.map(history::read).unwrap_or_default();
    let moves = cluster.annotations().load(annotations::MOVES);
    let may_correct_storage = match &history.accepted {
        Some(accepted)
            if rebuild == Stage::Off && is_storage_edited(&accepted.spec, &cluster.spec) =>
        {
            claims.iter().all(|it| pod::is_unprovisioned(it))
                && !Box::pin(has_foreign_claim(observer, key, accepted.spec.replicas)).await?
        }
        _ => false,
    };
    // No broker has run on such a claim, so it can be replaced by one of another class.
    let awaits_rebuilt_volume = matches!(rebuild, Stage::Rebuilding { .. })
        && own_set.is_none()
        && claims
            .iter()
            .all(|it| it.annotations().has(annotations::RESTORING));
    let mut requested = history::requested(&history, cluster);
    let accepted = history.accepted.as_ref();
    defaults::set_rules(&mut requested, accepted, has_new_defaults);
    defaults::set_segment_size(
        &mut requested,
        accepted.filter(|_| !may_correct_storage),
        has_new_defaults,
    );
    let first_pod = broker_pod(caches, key, 0);
    let first_claim = caches.claims.get(key.namespace, &names::claim(key.name, 0));
    let (pod, claim) = (first_pod.as_deref(), first_claim.as_deref());
    // The operator's own claim may be much older than its StatefulSet, and a placeholder much younger.
    let first_start = match own_set.filter(|it| rebuild == Stage::Off && creates_placeholders(it)) {
        Some(set) => set.creation_timestamp(),
        None => claim.and_then(ResourceExt::creation_timestamp),
    };
    Ok(LiveCluster {
        may_correct_storage,
        cluster,
        key,
        is_first_attempt,
        lacks_pod: stateful_set
            .as_ref()
            .is_some_and(|set| is_pod_overdue(&observer.memory, &set.uid)),
        requested,
        has_new_defaults,
        moves: moves.map(|text| moves::parse(text)).unwrap_or_default(),
        is_first_pod: history.last_good.is_none()
            && is_first_pod(cluster, pod, first_start.as_ref()).unwrap_or(false),
        has_history: history.last_good.is_some() || has_history(cluster, pod),
        keeps_storage_class: awaits_rebuilt_volume || keeps_storage_class(caches, cluster, own_set),
        provisioned_bytes: claims
            .iter()
            .filter_map(|it| pod::claim(it, key.uid).capacity)
            .max(),
        has_aborted_records: claim
            .is_some_and(|it| it.annotations().has(annotations::ABORTED_RECORDS)),
        first_pod,
        rebuild,
        history,
        stateful_set,
        live_set,
        config_map,
    })
}

pub(crate) fn is_storage_edited(before: &RivvenClusterSpec, after: &RivvenClusterSpec) -> bool {
    before.storage.size != after.storage.size
        || before.storage.storage_class_name != after.storage.storage_class_name
}

/// A claim that was created by hand lacks the labels by which the cache selects.
async fn has_foreign_claim(
    observer: &Observer,
    key: ObjectKey<'_>,
    replicas: u32,
) -> Result<bool, ObserveError> {
    for ordinal in 0..replicas {
        let name = names::claim(key.name, ordinal);
        let pod = broker_pod(&observer.caches, key, ordinal);
        let is_foreign = match observer.caches.claims.get(key.namespace, &name) {
            Some(claim) => !has_label(&claim.metadata, names::CLUSTER_UID, key.uid),
            None if pod.is_some_and(|it| pod::facts(&it).has_started() == Some(true)) => true,
            None => observer
                .reader
                .get::<PersistentVolumeClaim>(key.namespace, &name)
                .await?
                .is_some(),
        };
        if is_foreign {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns true until the operator first tries to create the objects of a new cluster. A `POST` fails
/// if a foreign object has the name, and the StatefulSet comes last. The status has changed by then,
/// so the next reconcile reads each object and reports the collision.
fn is_first_attempt(caches: &Caches, cluster: &RivvenCluster) -> bool {
    let key = ObjectKey::of(cluster);
    let ready = cluster.condition(ConditionType::Ready);
    let is_new = match cluster.phase() {
        None => true,
        Some(Phase::Pending) => ready.is_some_and(|it| it.reason == Reason::Applying.as_str()),
        Some(_) => false,
    };
    // These write to a volume before the StatefulSet is created, and a foreign one may use it.
    let writes_volume = cluster.spec.restore_from.is_some()
        || cluster.annotations().has(annotations::ADOPT_VOLUMES);
    is_new
        && !writes_volume
        && cluster.metadata.deletion_timestamp.is_none()
        && [Object::ConfigMap, Object::StatefulSet]
            .iter()
            .all(|object| cached_object(caches, key, *object).is_none())
}

/// The default class can be written out, and taken out again.
fn keeps_storage_class(
    caches: &Caches,
    cluster: &RivvenCluster,
    set: Option<&StatefulSet>,
) -> bool {
    let (key, requested) = (
        ObjectKey::of(cluster),
        &cluster.spec.storage.storage_class_name,
    );
    if requested.is_empty() {
        return set.is_some_and(|set| stateful_set::storage_class(set).is_none());
    }
    let claims = own_claims(caches, key);
    let mut classes = claims
        .iter()
        .map(|claim| claim.spec.as_ref()?.storage_class_name.as_ref());
    !claims.is_empty() && classes.all(|class| class == Some(requested))
}

pub(crate) fn own_claims(
    caches: &Caches,
    cluster: ObjectKey<'_>,
) -> Vec<Arc<PersistentVolumeClaim>> {
    caches
        .claims
        .select_by_metadata(cluster.namespace, |claim| {
            has_label(claim, names::CLUSTER_UID, cluster.uid)
        })
}

/// The annotations can be lost together with their copy, so the pods count too.
fn has_history(cluster: &RivvenCluster, first: Option<&Pod>) -> bool {
    let all = cluster.annotations();
    all.has(annotations::FORMED)
        || all.has(annotations::ADOPT_VOLUMES)
        || first.is_some_and(|it| pod::facts(it).ready || pod::has_been_ready(it))
}

/// Returns true if the operator has created a claim for a first start, and nothing provisions it yet.
fn is_new(claim: &PersistentVolumeClaim) -> bool {
    claim.annotations().has(annotations::SOURCE) && pod::is_unprovisioned(claim)
}

fn creates_placeholders(set: &StatefulSet) -> bool {
    stateful_set::claim_spec(set).is_some_and(|it| it.volume_name.as_deref() == Some(NO_VOLUME))
}

/// `first_start` is the time from which a pod could use the volume.
fn is_first_pod(
    cluster: &RivvenCluster,
    first: Option<&Pod>,
    first_start: Option<&Time>,
) -> Option<bool> {
    let later = pod::time(&first?.creation_timestamp()?) - pod::time(first_start?);
    let has_run =
        canary::recorded(cluster).created || cluster.annotations().has(annotations::FORMED);
    Some(rivven_fsm::change::release::is_first_pod(later, has_run))
}

async fn read_stateful_set(
    observer: &Observer,
    cluster: &RivvenCluster,
) -> Result<Option<Arc<StatefulSet>>, ObserveError> {
    let (caches, reader, key) = (&observer.caches, &observer.reader, ObjectKey::of(cluster));
    let name = names::stateful_set(key.name);
    match caches.stateful_sets.get(key.namespace, &name) {
        Some(set) => Ok(Some(set)),
        // The finalizer is added before anything is created, so there is nothing to read yet.
        None if !has_finalizer(cluster) => Ok(None),
        // The cache has only objects with the operator's labels, which a foreign one may lack.
        None => Ok(reader
            .get::<StatefulSet>(key.namespace, &name)
            .await?
            .map(Arc::new)),
    }
}

impl LiveCluster<'_> {
    /// The StatefulSet, if the cluster controls it.
    pub(crate) fn own_set(&self) -> Option<&StatefulSet> {
        self.live_set
            .as_deref()
            .filter(|_| self.stateful_set.is_some())
    }

    pub(crate) fn own_map(&self) -> Option<&ConfigMap> {
        self.config_map
            .as_deref()
            .filter(|map| is_controlled(&map.metadata, self.key.uid))
    }

    /// Returns an annotation that is kept beside the history.
    pub(crate) fn recorded<E: Encoding>(&self, annotation: Annotation<E>) -> E::Loaded<'_> {
        let copy = self.own_map().filter(|_| self.history.accepted.is_some());
        let record = self
            .own_set()
            .map(Resource::meta)
            .or(copy.map(Resource::meta));
        E::decode(record.and_then(|it| it.text(annotation.key)))
    }

    /// The revision that the pods should have. `None`: Kubernetes has not computed it yet.
    pub(crate) fn desired_revision(&self) -> Option<&str> {
        self.stateful_set.as_ref()?.update_revision.as_deref()
    }

    /// Returns the accepted spec, or the requested one if none was accepted yet.
    pub(crate) fn running(&self) -> &Revision {
        self.history.accepted.as_ref().unwrap_or(&self.requested)
    }

    /// Returns every spec that may be in force after this reconcile.
    pub(crate) fn revisions(&self) -> impl Iterator<Item = &Revision> {
        let History {
            accepted,
            last_good,
            ..
        } = &self.history;
        [Some(&self.requested), accepted.as_ref(), last_good.as_ref()]
            .into_iter()
            .flatten()
    }

    /// Returns these specs, each with whether its brokers read users and roles themselves.
    pub(crate) fn specs(&self) -> impl Iterator<Item = (&RivvenClusterSpec, bool)> {
        self.revisions()
            .map(|revision| (&*revision.spec, !revision.proxy_checks_logins()))
    }

    pub(crate) fn creates_placeholders(&self) -> bool {
        self.own_set().is_some_and(creates_placeholders)
    }

    /// Returns true if the StatefulSet would replace the lost volume of a single broker by an empty one.
    pub(crate) fn has_unprotected_volume(&self, is_single: bool) -> bool {
        is_single && self.rebuild != Stage::Off && !self.creates_placeholders()
    }

    pub(crate) fn has_confirmed_open(&self, logins_ended: i64) -> bool {
        self.cluster.annotations().load(annotations::CONFIRM_OPEN) == Some(logins_ended)
    }

    pub(crate) fn has_finalizer(&self) -> bool {
        has_finalizer(self.cluster)
    }

    pub(crate) fn deletion(&self) -> Option<fsm::Deletion> {
        let requested_at = pod::time(self.cluster.metadata.deletion_timestamp.as_ref()?);
        Some(fsm::Deletion {
            requested_at,
            reclaim: policy(self.cluster.spec.storage.reclaim_policy),
        })
    }

    /// Returns true if the cluster is marked as formed.
    pub(crate) fn is_formed(&self) -> bool {
        self.cluster
            .annotations()
            .load(annotations::FORMED)
            .is_some_and(|uid| uid == self.key.uid)
    }

    pub(crate) fn membership(&self, partitions: &fsm::Partitions) -> fsm::MembershipState {
        fsm::MembershipState {
            formed: self.is_formed(),
            partitions: partitions.clone(),
            moves: self.moves.clone(),
        }
    }

    /// Returns the maximum age of broker responses that scaling and replica moves allow.
    pub(crate) fn freshness(&self) -> Freshness {
        let (desired, running) = (self.cluster.spec.replicas, self.running().spec.replicas);
        let scales = running != desired
            || self
                .stateful_set
                .as_ref()
                .is_some_and(|set| set.replicas != running);
        if desired < running {
            // A scale-in is admitted only once, so it must see a topic that was just created.
            Freshness::Now
        } else if scales || !self.moves.is_empty() {
            Freshness::Recent
        } else {
            Freshness::Settled
        }
    }
}

pub(crate) const fn policy(policy: ReclaimPolicy) -> fsm::ReclaimPolicy {
    match policy {
        ReclaimPolicy::Retain => fsm::ReclaimPolicy::Retain,
        ReclaimPolicy::Delete => fsm::ReclaimPolicy::Delete,
    }
}
