//! Sixth stage: the live objects, compared with the desired ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use rivven_fsm::cluster::{Object, Presence};
use serde_json::Value;

use super::admission::Chosen;
use super::brokers::Reported;
use super::desired::Desired;
use super::external::surplus_external_objects;
use super::live::live_object;
use super::references::References;
use super::stored::Stored;
use crate::broker::{Login, Token};
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::{compare_object, uid_of};
use crate::k8s::read::Reader;
use crate::memory::Memory;
use crate::names;
use crate::observer::{Observer, Settings};
use crate::shared::auth_secret::{AuthKeys, AuthSecret, read_auth_secret};
use crate::shared::certificate::SecretError;
use crate::shared::credentials::Users;

/// How the live objects stand to the desired ones.
#[derive(Default)]
pub(super) struct Compared {
    pub(super) live: BTreeMap<Object, Value>,
    pub(super) objects: Vec<(Object, Presence)>,
    /// The token of the admin API, if the operator's own Secret has one.
    pub(super) token: Option<Token>,
    /// The login that is to stand beside it.
    pub(super) login: Option<Login>,
}

impl Compared {
    /// An object that was compared by itself.
    pub(super) fn add(&mut self, object: Object, compared: Option<(Presence, Option<Value>)>) {
        let Some((presence, live)) = compared else {
            return;
        };
        self.objects.push((object, presence));
        self.live.extend(live.map(|live| (object, live)));
    }
}

pub(super) async fn compare_objects(
    observer: &Observer,
    stored: &Stored<'_>,
    references: &References<'_>,
    reported: &Reported,
    chosen: &Chosen,
    desired: &Desired,
) -> Compared {
    let secret = match &reported.secret {
        Some(secret) => secret.clone(),
        None if desired.objects.is_empty() => return Compared::default(),
        None => read_auth_secret(observer, stored.key).await,
    };
    let token = secret.keys.as_ref().map(|keys| keys.token.clone());
    if desired.objects.is_empty() {
        return Compared {
            token,
            ..Compared::default()
        };
    }
    let kept = secret.keys.as_ref().and_then(|keys| keys.login.as_ref());
    let login = login_to_keep(
        &observer.caches,
        stored.key,
        references.users(chosen.spec(stored)),
        kept,
    );
    let mut compared = Compared {
        token,
        login,
        ..Compared::default()
    };
    compare_secret(
        &observer.reader,
        &observer.memory,
        stored,
        secret,
        desired,
        &mut compared,
    );
    compare_others(observer, stored, desired, &mut compared).await;
    find_unwanted(
        &observer.caches,
        &observer.settings,
        stored,
        reported,
        chosen,
        desired,
        &mut compared,
    );
    compared
}

/// The Secret has the token from the day that it was made; only the login and the metadata can
/// be behind.
fn compare_secret(
    reader: &Reader,
    memory: &Memory,
    stored: &Stored<'_>,
    secret: AuthSecret,
    desired: &Desired,
    compared: &mut Compared,
) {
    let wanted = desired
        .objects
        .get(&Object::AuthSecret)
        .unwrap_or(&Value::Null);
    let is_drifted = |keys: &AuthKeys| {
        compare_object(memory, wanted, Some(&keys.live), stored.key.uid) == Presence::Drifted
    };
    let is_there = secret.presence == Presence::Current;
    let presence = match secret.keys {
        Some(keys) if is_there && (keys.login != compared.login || is_drifted(&keys)) => {
            // It is about to be written, and what is remembered of it will be outdated.
            reader
                .cache
                .remove(&stored.key.cache_key(names::auth_secret(stored.key.name)));
            compared
                .live
                .insert(Object::AuthSecret, keys.live.as_ref().clone());
            Presence::Stale
        }
        _ => secret.presence,
    };
    compared.objects.push((Object::AuthSecret, presence));
}

async fn compare_others(
    observer: &Observer,
    stored: &Stored<'_>,
    desired: &Desired,
    compared: &mut Compared,
) {
    let is_compared_apart =
        |object: &Object| matches!(object, Object::AuthSecret | Object::ServiceMonitor);
    let others = desired
        .objects
        .iter()
        .filter(|(object, _)| !is_compared_apart(object));
    let found = others.map(|(object, wanted)| async move {
        let live = match object {
            Object::StatefulSet => Ok(stored.live_set.clone()),
            _ => live_object(&observer.caches, &observer.reader, stored.key, *object).await,
        };
        (*object, wanted, live)
    });
    for (object, wanted, live) in join_all(found).await {
        let presence = match &live {
            Ok(live) => compare_object(&observer.memory, wanted, live.as_ref(), stored.key.uid),
            Err(error) => Presence::Unknown { why: error.cause() },
        };
        compared.objects.push((object, presence));
        compared
            .live
            .extend(live.ok().flatten().map(|live| (object, live)));
    }
}

fn find_unwanted(
    caches: &Caches,
    settings: &Settings,
    stored: &Stored<'_>,
    reported: &Reported,
    chosen: &Chosen,
    desired: &Desired,
    compared: &mut Compared,
) {
    let runs = |ordinal| {
        reported
            .brokers
            .iter()
            .any(|broker| broker.ordinal == ordinal && broker.pod.is_some())
    };
    // A broker that leaves is reached from outside until it is gone.
    let stays = |ordinal| {
        chosen.spec(stored).external_access.is_some()
            && settings.allowed.has(Object::ExternalService(ordinal))
            && runs(ordinal)
    };
    for (object, live) in surplus_external_objects(caches, stored.key, &desired.objects, stays) {
        let uid = uid_of(&live);
        compared.objects.push((object, Presence::Surplus { uid }));
        compared.live.insert(object, live);
    }
}

/// The login that the operator's own Secret is to hold, as it must outlive a change of the
/// `users`. While a pod runs that was started with other users, the login stays that was `kept`
/// before: without it, a new operator could not see what the restart of such a broker takes
/// away.
pub(super) fn login_to_keep(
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
    let has_other_users = |pod: &Pod| {
        pod.labels()
            .get(names::CLUSTER)
            .is_some_and(|of| of == cluster.name)
            && pod.annotations().get(names::USERS) != hash
    };
    if caches
        .pods
        .select(cluster.namespace, has_other_users)
        .is_empty()
    {
        users.map(|users| users.login.clone())
    } else {
        kept.cloned()
    }
}
