//! Reads the state of a cluster that is stored in Kubernetes.

use std::sync::Arc;

use chrono::{DateTime, Utc};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use rivven_fsm::cluster::rebuild::{NO_VOLUME, Stage};
use rivven_fsm::cluster::{self as fsm, Object};
use rivven_fsm::{Phase, Reason};
use serde_json::{Value, json};

use super::history::{History, Revision};
use super::live::cached_object;
use super::{certificate, default_image, failed_start};
use crate::api::quantity::bytes;
use crate::api::{ReclaimPolicy, RivvenCluster, RivvenClusterSpec};
use crate::broker::{Freshness, capabilities};
use crate::cluster::{moves, render};
use crate::k8s::caches::Caches;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::{has_finalizer, has_label, is_foreign};
use crate::k8s::pod;
use crate::k8s::read::Reader;
use crate::k8s::status::CommonStatus;
use crate::names;
use crate::observer::{Observer, Settings};
use crate::shared::brokers::broker_pod;
use crate::shared::{canary, rebuild};

#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct Stored<'a> {
    pub(super) cluster: &'a RivvenCluster,
    pub(super) key: ObjectKey<'a>,
    /// Objects that no cache has count as missing, and are not read by name.
    pub(super) is_first_attempt: bool,
    /// The live StatefulSet, regardless of its owner.
    pub(super) live_set: Option<Value>,
    /// The StatefulSet, if the cluster controls it.
    pub(super) stateful_set: Option<fsm::StatefulSet>,
    pub(super) history: History,
    pub(super) requested: Revision,
    /// The certificate that the running brokers were rendered with.
    pub(super) live_material: Option<render::Material>,
    /// The fields that were saved from a StatefulSet that is being replaced.
    pub(super) carry_over: Option<Value>,
    /// Clients in other namespaces are denied unless the spec lists them, even if it lists none.
    pub(super) closed: bool,
    /// The reasons why the brokers or this operator cannot carry out the requested spec.
    pub(super) unsupported: Vec<String>,
    /// The recorded replica moves.
    pub(super) moves: Vec<fsm::Move>,
    /// No pod has used the volume of broker 0 before its current one.
    pub(super) is_first_pod: bool,
    /// Brokers may have served from these volumes.
    pub(super) has_history: bool,
    /// The requested storage class is the one that the volumes have.
    pub(super) keeps_storage_class: bool,
    pub(super) rebuild: Stage,
    /// Why `requested` has a larger `storage.size` than the spec.
    pub(super) kept_size: Option<String>,
    /// Without its proxy, the broker may show aborted records.
    pub(super) has_aborted_records: bool,
}

pub(super) async fn read_stored<'a>(
    observer: &Observer,
    cluster: &'a RivvenCluster,
    now: DateTime<Utc>,
) -> Result<Stored<'a>, ObserveError> {
    let key = ObjectKey::of(cluster);
    let is_first_attempt =
        !observer.reader.plan_only && is_first_attempt(&observer.caches, cluster);
    let found = if is_first_attempt {
        None
    } else {
        read_stateful_set(&observer.caches, &observer.reader, cluster, key).await?
    };
    let live_set = found.as_deref().map(|set| json!(set));
    let own = live_set.as_ref().filter(|set| !is_foreign(set, key.uid));
    let stateful_set = found
        .as_deref()
        .filter(|_| own.is_some())
        .map(pod::stateful_set);
    let map = cached_object(&observer.caches, key, Object::ConfigMap);
    let own_map = map.as_ref().filter(|map| !is_foreign(map, key.uid));
    let is_new = !has_finalizer(cluster) && own.is_none() && own_map.is_none();
    let rebuild = rebuild::recorded(cluster).stage;
    let mut history = own.map_or_else(
        || history_from_config_map(&observer.caches, key, map.as_ref(), rebuild),
        History::of,
    );
    let has_aborted_records = has_aborted_records(&observer.caches, key);
    if history
        .accepted
        .as_ref()
        .is_some_and(Revision::needs_trimmer)
        && let Some(live) = broker_pod(&observer.caches, key, 0)
    {
        // A broker that has its trimmer is killed for another reason, which a new template would not fix.
        let is_newest = |it: &Revision| {
            it.generation >= render::Generation::NEWEST
                && it.trimmer_image.as_deref() == observer.settings.backup_image.as_deref()
        };
        history.needs_repair = pod::facts(&live).is_killed_at_start()
            && !history.accepted.as_ref().is_some_and(is_newest);
        if let Some(set) = &stateful_set {
            failed_start::adapt(&mut history, set, &live, has_aborted_records, now);
        }
    }
    let hides = |it: &Option<Revision>| it.as_ref().is_some_and(Revision::hides_aborted_records);
    if has_aborted_records && hides(&history.accepted) && !hides(&history.proven) {
        history.is_proven_broken = true;
    }
    let recorded = cluster.annotations().get(names::MOVES);
    let mut requested = history.requested(cluster);
    let kept_size = keep_size(&observer.caches, key, &history, &mut requested);
    let is_first_pod =
        history.proven.is_none() && is_first_pod(&observer.caches, cluster).unwrap_or(false);
    // Without its record, the image that a StatefulSet has pulled is unknown.
    if own.is_none() || history.accepted.is_some() {
        let first_pod = broker_pod(&observer.caches, key, 0)
            .filter(|_| is_first_pod)
            .map(|pod| pod::facts(&pod));
        // While a volume is rescued, only the ConfigMap records the image.
        let recorded = own_map.filter(|_| own.is_none()).map(History::of);
        default_image::resolve(
            &mut requested.spec,
            recorded.as_ref().unwrap_or(&history),
            first_pod.as_ref(),
            &observer.settings.allowed,
        );
    }
    let mut unsupported = if history.accepted.is_none() {
        restore_unsupported(&observer.reader, &observer.settings, &cluster.spec)
    } else {
        Vec::new()
    };
    if cluster.spec.storage.rebuild.is_some()
        && (capabilities::without_restore(cluster.spec.release()).is_some()
            || requested.capabilities().clustering)
    {
        unsupported.push("storage.rebuild: volumes can be written only for a single broker of Rivven 0.0.22; remove the field".to_owned());
    }
    let requested = with_sidecar_images(requested, &history, &observer.settings);
    if requested.has_proxy() && requested.proxy_image.is_none() && !observer.reader.plan_only {
        unsupported.push("this operator does not know the image of the proxy, which TLS and logins need: start it with --backup-image, as its chart does".to_owned());
    }
    Ok(Stored {
        cluster,
        key,
        is_first_attempt,
        stateful_set,
        requested,
        rebuild,
        kept_size,
        has_aborted_records,
        keeps_storage_class: keeps_storage_class(&observer.caches, cluster, own),
        is_first_pod,
        has_history: history.proven.is_some() || has_history(&observer.caches, cluster),
        unsupported,
        history,
        live_material: certificate::in_use(own, map.as_ref()),
        closed: is_new || cluster.annotations().contains_key(names::CLIENTS),
        carry_over: own_map
            .and_then(|map| map["metadata"]["annotations"].get(names::REPLACED).cloned()),
        moves: recorded.map(|text| moves::parse(text)).unwrap_or_default(),
        live_set,
    })
}

pub(super) fn has_aborted_records(caches: &Caches, key: ObjectKey<'_>) -> bool {
    let claim = caches.claims.get(key.namespace, &names::claim(key.name, 0));
    claim.is_some_and(|it| it.annotations().contains_key(names::ABORTED_RECORDS))
}

/// Volumes cannot shrink, and that must not hold back the rest of a reverted commit.
fn keep_size(
    caches: &Caches,
    key: ObjectKey<'_>,
    history: &History,
    requested: &mut Revision,
) -> Option<String> {
    // Earlier releases refused the whole spec. To apply it at their upgrade could restart a broker.
    let accepted = history
        .accepted
        .as_ref()
        .filter(|it| it.generation >= render::Generation::CHECKED)?;
    let (size, before) = (
        &mut requested.spec.storage.size,
        &accepted.spec.storage.size,
    );
    let wanted = bytes(size).filter(|it| Some(*it) < bytes(before))?;
    let claims = own_claims(caches, key);
    let provisioned = claims
        .iter()
        .filter_map(|it| pod::claim(it, key.uid).capacity)
        .max();
    let least = match provisioned {
        Some(capacity) if capacity <= wanted => return None,
        Some(capacity) if provisioned < bytes(before) => fsm::quantity(capacity),
        _ => before.clone(),
    };
    let why = format!(
        "storage.size was reduced to {size}, but the volumes have {least} and cannot shrink: set it back; the rest of the spec applies"
    );
    *size = least;
    Some(why)
}

/// Returns the revision with this operator's image for its sidecars, or else with the running one.
fn with_sidecar_images(requested: Revision, history: &History, settings: &Settings) -> Revision {
    let running = history.accepted.as_ref().and_then(|accepted| {
        let image = accepted.proxy_image.as_ref();
        image
            .or(accepted.trimmer_image.as_ref())
            .map(String::as_str)
    });
    match settings.backup_image.as_deref().or(running) {
        Some(image) => requested.with_sidecar_image(image),
        None => requested,
    }
}

/// Returns true until the operator first tries to create the objects of a new cluster. A `POST` fails
/// if a foreign object has the name, and the StatefulSet comes last. The status has changed by then,
/// so the next reconcile reads each object and reports the collision.
fn is_first_attempt(caches: &Caches, cluster: &RivvenCluster) -> bool {
    let key = ObjectKey::of(cluster);
    let is_new = match cluster.phase() {
        None => true,
        Some(Phase::Pending) => canary::has_reason(cluster, &[Reason::Applying]),
        Some(_) => false,
    };
    // These write to a volume before the StatefulSet is created, and a foreign one may use it.
    let writes_volume = cluster.spec.restore_from.is_some()
        || cluster.annotations().contains_key(names::ADOPT_VOLUMES);
    is_new
        && !writes_volume
        && cluster.metadata.deletion_timestamp.is_none()
        && [Object::ConfigMap, Object::StatefulSet]
            .iter()
            .all(|object| cached_object(caches, key, *object).is_none())
}

/// The default class can be written out, and taken out again.
fn keeps_storage_class(caches: &Caches, cluster: &RivvenCluster, set: Option<&Value>) -> bool {
    let (key, requested) = (
        ObjectKey::of(cluster),
        &cluster.spec.storage.storage_class_name,
    );
    if requested.is_empty() {
        return set.is_some_and(|set| {
            set["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"].is_null()
        });
    }
    let claims = own_claims(caches, key);
    let mut classes = claims
        .iter()
        .map(|claim| claim.spec.as_ref()?.storage_class_name.as_ref());
    !claims.is_empty() && classes.all(|class| class == Some(requested))
}

fn own_claims(caches: &Caches, cluster: ObjectKey<'_>) -> Vec<Arc<PersistentVolumeClaim>> {
    caches
        .claims
        .select_by_metadata(cluster.namespace, |claim| {
            has_label(claim, names::CLUSTER_UID, cluster.uid)
        })
}

/// `kubectl replace` drops the annotations, so the pods count too.
fn has_history(caches: &Caches, cluster: &RivvenCluster) -> bool {
    let marks = [names::FORMED, names::ADOPT_VOLUMES];
    let first = broker_pod(caches, ObjectKey::of(cluster), 0);
    marks
        .iter()
        .any(|it| cluster.annotations().contains_key(*it))
        || first.is_some_and(|it| pod::facts(&it).ready || pod::has_been_ready(&it))
}

fn is_first_pod(caches: &Caches, cluster: &RivvenCluster) -> Option<bool> {
    let key = ObjectKey::of(cluster);
    let claim = caches
        .claims
        .get(key.namespace, &names::claim(key.name, 0))?;
    let later = pod::time(&broker_pod(caches, key, 0)?.creation_timestamp()?)
        - pod::time(&claim.creation_timestamp()?);
    let has_run =
        canary::recorded(cluster).created || cluster.annotations().contains_key(names::FORMED);
    Some(fsm::rollback::is_first_pod(later, has_run))
}

/// Returns the reasons why `restoreFrom` cannot be honoured.
fn restore_unsupported(
    reader: &Reader,
    settings: &Settings,
    spec: &RivvenClusterSpec,
) -> Vec<String> {
    if spec.restore_from.is_none() {
        return Vec::new();
    }
    let image = settings.backup_image.is_none() && !reader.plan_only;
    let image = image.then(|| "restoreFrom: this operator does not know the image that writes volumes: start it with --backup-image, as its chart does".to_owned());
    capabilities::without_restore(spec.release())
        .into_iter()
        .chain(image)
        .collect()
}

async fn read_stateful_set(
    caches: &Caches,
    reader: &Reader,
    cluster: &RivvenCluster,
    key: ObjectKey<'_>,
) -> Result<Option<Arc<StatefulSet>>, ObserveError> {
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

/// Returns the ConfigMap's copy of the history, for when the StatefulSet is being replaced. If no
/// volume is known to belong to the cluster, no broker ever ran and the history is empty.
fn history_from_config_map(
    caches: &Caches,
    key: ObjectKey<'_>,
    map: Option<&Value>,
    rebuild: Stage,
) -> History {
    let claims = own_claims(caches, key);
    match map.filter(|map| !is_foreign(map, key.uid)) {
        Some(map) if !claims.is_empty() || rebuild != Stage::Off => History::of(map),
        _ => History::default(),
    }
}

impl Stored<'_> {
    /// The StatefulSet as JSON, if the cluster controls it.
    pub(super) fn own_set(&self) -> Option<&Value> {
        self.live_set
            .as_ref()
            .filter(|_| self.stateful_set.is_some())
    }

    /// Returns the accepted spec, or the requested one if none was accepted yet.
    pub(super) fn running(&self) -> &Revision {
        self.history.accepted.as_ref().unwrap_or(&self.requested)
    }

    /// Returns every spec that may be in force after this reconcile.
    /// Each comes with whether its brokers read users and roles themselves.
    pub(super) fn specs(&self) -> impl Iterator<Item = (&RivvenClusterSpec, bool)> {
        let History {
            accepted, proven, ..
        } = &self.history;
        [Some(&self.requested), accepted.as_ref(), proven.as_ref()]
            .into_iter()
            .flatten()
            .map(|revision| (&revision.spec, !revision.proxy_checks_logins()))
    }

    pub(super) fn creates_placeholders(&self) -> bool {
        self.own_set().is_some_and(|set| {
            set["spec"]["volumeClaimTemplates"][0]["spec"]["volumeName"] == NO_VOLUME
        })
    }

    pub(super) fn has_confirmed_open(&self, logins_ended: i64) -> bool {
        self.cluster.annotations().get(names::CONFIRM_OPEN) == Some(&logins_ended.to_string())
    }

    pub(super) fn has_finalizer(&self) -> bool {
        has_finalizer(self.cluster)
    }

    pub(super) fn deletion(&self) -> Option<fsm::Deletion> {
        let requested_at = pod::time(self.cluster.metadata.deletion_timestamp.as_ref()?);
        Some(fsm::Deletion {
            requested_at,
            reclaim: policy(self.cluster.spec.storage.reclaim_policy),
        })
    }

    /// Returns true if the cluster is marked as formed.
    pub(super) fn is_formed(&self) -> bool {
        self.cluster
            .annotations()
            .get(names::FORMED)
            .is_some_and(|uid| uid == self.key.uid)
    }

    /// Returns the maximum age of broker responses that scaling and replica moves allow.
    pub(super) fn freshness(&self) -> Freshness {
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

pub(super) const fn policy(policy: ReclaimPolicy) -> fsm::ReclaimPolicy {
    match policy {
        ReclaimPolicy::Retain => fsm::ReclaimPolicy::Retain,
        ReclaimPolicy::Delete => fsm::ReclaimPolicy::Delete,
    }
}
