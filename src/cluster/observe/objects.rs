//! Compares the live objects with the desired ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt;
use rivven_fsm::cluster::Object;
use rivven_fsm::facts::Presence;
use serde_json::{Value, json};

use super::basis::Basis;
use super::brokers::BrokerReports;
use super::cluster::LiveCluster;
use super::external::external_objects;
use super::live::{cached_object, live_object};
use super::references::References;
use crate::annotations::{self, Annotations};
use crate::api::RivvenClusterSpec;
use crate::broker::{Login, Token};
use crate::cluster::optional;
use crate::cluster::render::{allow_evictions, allows_no_eviction};
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::k8s::object;
use crate::k8s::ownership::{compare_object, has_label, ownership, uid_of};
use crate::memory::Memory;
use crate::names;
use crate::observer::Observer;
use crate::shared::auth_secret::{AuthKeys, AuthSecret, read_auth_secret};
use crate::shared::certificate::SecretError;
use crate::shared::credentials::Users;

/// The live objects, and how each differs from the desired one.
#[derive(Default)]
pub(crate) struct LiveObjects {
    pub(crate) live: BTreeMap<Object, Value>,
    pub(crate) presences: Vec<(Object, Presence)>,
    /// The token of the admin API, if the auth Secret has one.
    pub(crate) token: Option<Token>,
    /// The login to store with the token.
    pub(crate) login: Option<Login>,
}

/// An object that a stage of its own compares.
#[derive(Default)]
pub(crate) struct ObjectState {
    /// `None` also if it is among the objects of the `desired` stage.
    pub(crate) desired: Option<Value>,
    /// `None`: the decision ignores the object.
    pub(crate) presence: Option<Presence>,
    pub(crate) live: Option<Value>,
}

impl LiveObjects {
    pub(crate) fn add(
        &mut self,
        object: Object,
        state: ObjectState,
        desired: &mut BTreeMap<Object, Value>,
    ) {
        desired.extend(state.desired.map(|value| (object, value)));
        if let Some(presence) = state.presence {
            self.presences.push((object, presence));
            self.live.extend(state.live.map(|live| (object, live)));
        }
    }

    /// Closes the disruption budget while no new pod could mount a volume. That is known only after the objects were
    /// rendered and compared.
    pub(crate) fn close_budget(
        &mut self,
        basis: &Basis<'_>,
        desired: &mut BTreeMap<Object, Value>,
    ) {
        const BUDGET: Object = Object::PodDisruptionBudget;
        let Some(desired) = desired.get_mut(&BUDGET) else {
            return;
        };
        object::edit(desired, |it: &mut PodDisruptionBudget| {
            allow_evictions(it.spec.get_or_insert_default(), 0, basis.spec.replicas);
        });
        let compared = self.presences.iter_mut().find(|it| it.0 == BUDGET);
        if let Some(((_, presence), found)) = compared.zip(self.live.get(&BUDGET)) {
            *presence = compare_budget(&basis.observer.memory, desired, found, basis.live.key.uid);
        }
    }
}

pub(crate) async fn compare_objects(
    observer: &Observer,
    owner: &LiveCluster<'_>,
    references: &References<'_>,
    reports: &BrokerReports,
    spec: &RivvenClusterSpec,
    desired: &BTreeMap<Object, Value>,
) -> LiveObjects {
    let secret = match &reports.secret {
        Some(secret) => secret.clone(),
        None if desired.is_empty() => return LiveObjects::default(),
        None if owner.is_first_attempt => AuthSecret::without_keys(Presence::Missing),
        None => read_auth_secret(observer, owner.key).await,
    };
    let token = secret.keys.as_ref().map(|keys| keys.token.clone());
    if desired.is_empty() {
        return LiveObjects {
            token,
            ..LiveObjects::default()
        };
    }
    let kept = secret.keys.as_ref().and_then(|keys| keys.login.as_ref());
    let login = login_to_keep(&observer.caches, owner.key, references.users(spec), kept);
    let mut compared = LiveObjects {
        token,
        login,
        ..LiveObjects::default()
    };
    compare_secret(observer, owner, secret, desired, &mut compared);
    compare_others(observer, owner, desired, &mut compared).await;
    find_surplus(observer, owner, reports, spec, desired, &mut compared);
    compared
}

/// The token never changes after the Secret is created. Only the login and metadata can be stale.
fn compare_secret(
    observer: &Observer,
    owner: &LiveCluster<'_>,
    secret: AuthSecret,
    desired: &BTreeMap<Object, Value>,
    compared: &mut LiveObjects,
) {
    let rendered = desired.get(&Object::AuthSecret).unwrap_or(&Value::Null);
    let Observer { memory, reader, .. } = observer;
    let is_drifted = |keys: &AuthKeys| {
        compare_object(memory, rendered, Some(&keys.live()), owner.key.uid) == Presence::Drifted
    };
    let exists = secret.presence == Presence::Current;
    let presence = match secret.keys {
        Some(keys) if exists && (keys.login != compared.login || is_drifted(&keys)) => {
            // The Secret is about to be written, which makes the cached copy stale.
            let name = names::auth_secret(owner.key.name);
            reader.cache.remove(&owner.key.cache_key(name));
            compared.live.insert(Object::AuthSecret, keys.live());
            Presence::Stale
        }
        _ => secret.presence,
    };
    compared.presences.push((Object::AuthSecret, presence));
}

async fn compare_others(
    observer: &Observer,
    owner: &LiveCluster<'_>,
    desired: &BTreeMap<Object, Value>,
    compared: &mut LiveObjects,
) {
    let is_compared_apart =
        |object: &Object| matches!(object, Object::AuthSecret | Object::ServiceMonitor);
    let others = desired
        .iter()
        .filter(|(object, _)| !is_compared_apart(object));
    let found = others.map(|(object, rendered)| async move {
        let live = match object {
            Object::StatefulSet => Ok(owner.live_set.as_deref().map(|it| json!(it))),
            Object::Certificate => observer.reader.certificate(owner.key, rendered).await,
            // A collision of an optional object would be noticed only after the brokers have started.
            _ if owner.is_first_attempt && !object.is_external_access()
                || optional::is_refused(&observer.memory, owner.key.uid, *object) =>
            {
                Ok(cached_object(&observer.caches, owner.key, *object))
            }
            _ => live_object(&observer.caches, &observer.reader, owner.key, *object).await,
        };
        (*object, rendered, live)
    });
    for (object, rendered, live) in join_all(found).await {
        let presence = match &live {
            Ok(Some(live)) if object == Object::PodDisruptionBudget => {
                compare_budget(&observer.memory, rendered, live, owner.key.uid)
            }
            Ok(live) => compare_object(&observer.memory, rendered, live.as_ref(), owner.key.uid),
            Err(error) => Presence::Unknown { why: error.cause() },
        };
        compared.presences.push((object, presence));
        compared
            .live
            .extend(live.ok().flatten().map(|live| (object, live)));
    }
}

/// The budget closes and opens with the state of the brokers, which is no reason for another phase.
fn compare_budget(memory: &Memory, desired: &Value, live: &Value, uid: &str) -> Presence {
    match compare_object(memory, desired, Some(live), uid) {
        Presence::Drifted if allows_no_eviction(live) != allows_no_eviction(desired) => {
            Presence::Stale
        }
        presence => presence,
    }
}

/// Finds the owned objects that are no longer desired. Reads only caches, so that an idle operator sends no
/// requests: an object that lost its label is left to the garbage collector.
fn find_surplus(
    observer: &Observer,
    owner: &LiveCluster<'_>,
    reports: &BrokerReports,
    spec: &RivvenClusterSpec,
    desired: &BTreeMap<Object, Value>,
    compared: &mut LiveObjects,
) {
    let runs = |ordinal| {
        reports
            .brokers
            .iter()
            .any(|broker| broker.ordinal == ordinal && broker.pod.is_some())
    };
    // A departing broker stays reachable for external clients until its pod is gone.
    let stays = |ordinal| {
        spec.external_access.is_some()
            && observer
                .settings
                .allowed
                .has(Object::ExternalService(ordinal))
            && runs(ordinal)
    };
    let mut candidates = external_objects(&observer.caches, owner.key, stays);
    candidates.insert(Object::PodDisruptionBudget);
    for object in candidates {
        if !desired.contains_key(&object)
            && let Some(live) = cached_object(&observer.caches, owner.key, object)
            && ownership(&object::metadata(&live), owner.key.uid) == Presence::Current
        {
            let uid = uid_of(&live);
            compared.presences.push((object, Presence::Surplus { uid }));
            compared.live.insert(object, live);
        }
    }
}

/// Returns the login to store in the auth Secret. The `kept` login stays while any pod runs with
/// previous `users`, or a restarted operator could not check if that broker is safe to restart.
pub(crate) fn login_to_keep(
    caches: &Caches,
    cluster: ObjectKey<'_>,
    users: Option<&Result<Arc<Users>, SecretError>>,
    kept: Option<&Login>,
) -> Option<Login> {
    let users = match users {
        Some(Ok(users)) => Some(users),
        Some(Err(_)) => return kept.cloned(),
        None => None,
    };
    let hash = users.map(|users| &users.hash);
    let pods = caches.pods.select_by_metadata(cluster.namespace, |pod| {
        has_label(pod, names::CLUSTER, cluster.name)
    });
    if pods
        .iter()
        .all(|pod| pod.annotations().load(annotations::USERS) == hash)
    {
        users.map(|users| users.login.clone())
    } else {
        kept.cloned()
    }
}
