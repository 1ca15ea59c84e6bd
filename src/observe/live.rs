//! The live objects of a cluster, as they are held against what is wanted.

use std::collections::HashSet;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Secret};
use kube::api::DynamicObject;
use kube::{Api, Resource};
use rivven_fsm::cluster::{Claim, Object, Presence};
use serde::Serialize;
use serde_json::{Value, json};

use super::key::ClusterKey;
use super::read_cache::memory_of;
use super::{ObserveError, Observer, compare, credentials, pod, read_named};
use crate::broker::{Login, Token};
use crate::names;

/// How many bytes of token and login are kept for when their Secret is deleted. The operator writes
/// far fewer.
const LARGEST_KEYS: usize = 4096;

/// What the operator's own Secret of a cluster holds.
#[derive(Clone)]
pub(super) struct Keys {
    /// The token of the brokers' admin API.
    pub(super) token: Token,
    /// Who the operator was to the brokers when they all had the same users.
    pub(super) login: Option<Login>,
    /// The Secret as it was read. Shared, as there may be thousands of topics that look at the
    /// token.
    pub(super) live: Arc<Value>,
}

impl Keys {
    fn bytes(&self) -> usize {
        self.token.text().len() + self.login.as_ref().map_or(0, Login::bytes)
    }
}

/// The operator's own Secret of a cluster: how it stands to what is wanted, and what it holds.
#[derive(Clone)]
pub(super) struct OwnSecret {
    pub(super) presence: Presence,
    /// Of a Secret that is missing, what it held when it was last read: brokers run with that
    /// token.
    pub(super) keys: Option<Keys>,
}

impl OwnSecret {
    const fn without_keys(presence: Presence) -> Self {
        Self {
            presence,
            keys: None,
        }
    }
}

/// One object of a cluster: from the cache or, if it is not there, from the API server. The
/// watches show only objects with the operator's labels, and a foreign object of the same name
/// need not have them.
pub(super) async fn live_cluster_object(
    observer: &Observer,
    cluster: ClusterKey<'_>,
    object: Object,
) -> Result<Option<Value>, ObserveError> {
    if let Some(cached) = cached_cluster_object(observer, cluster, object)? {
        return Ok(Some(cached));
    }
    let (version, name) = identity(cluster.name, object);
    let (group, version) = version.split_once('/').unwrap_or(("", version));
    let kind = kube::core::GroupVersionKind::gvk(group, version, object.kind());
    let resource = kube::core::ApiResource::from_gvk(&kind);
    let api = Api::<DynamicObject>::namespaced_with(
        observer.client.clone(),
        cluster.namespace,
        &resource,
    );
    match api.get(&name).await {
        Ok(found) => value(&found).map(Some),
        // Of an object that is not there the API server tells which; of a kind that is not
        // there it cannot.
        Err(kube::Error::Api(status))
            if status.code == 404 && status.details.as_ref().is_none_or(|d| d.name.is_empty()) =>
        {
            Err(ObserveError::NoSuchKind {
                group: group.to_owned(),
                kind: object.kind(),
            })
        }
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
        Err(error) => Err(ObserveError::reading(
            object.kind(),
            cluster.namespace,
            &name,
        )(error)),
    }
}

/// The same from the cache only.
pub(super) fn cached_cluster_object(
    observer: &Observer,
    cluster: ClusterKey<'_>,
    object: Object,
) -> Result<Option<Value>, ObserveError> {
    let (caches, namespace, (_, name)) = (
        &observer.caches,
        cluster.namespace,
        identity(cluster.name, object),
    );
    match object {
        Object::AuthSecret | Object::Certificate | Object::ServiceMonitor => return Ok(None),
        Object::ConfigMap => caches
            .config_maps
            .get(namespace, &name)
            .map(|found| value(found.as_ref())),
        Object::HeadlessService | Object::ClientService | Object::ExternalService(_) => caches
            .services
            .get(namespace, &name)
            .map(|found| value(found.as_ref())),
        Object::PodDisruptionBudget => caches
            .budgets
            .get(namespace, &name)
            .map(|found| value(found.as_ref())),
        Object::NetworkPolicy => caches
            .policies
            .get(namespace, &name)
            .map(|found| value(found.as_ref())),
        Object::RestoreJob | Object::ImageCheckJob => caches
            .jobs
            .get(namespace, &name)
            .map(|found| value(found.as_ref())),
        Object::StatefulSet => caches
            .stateful_sets
            .get(namespace, &name)
            .map(|found| value(found.as_ref())),
        Object::Ingress => caches
            .ingresses
            .get(namespace, &name)
            .map(|found| value(found.as_ref())),
    }
    .transpose()
}

/// As [`presence()`], but what the API server alters each time it is written is as good as
/// wanted.
pub(super) fn compare_object(
    observer: &Observer,
    desired: &Value,
    live: Option<&Value>,
    uid: &str,
) -> Presence {
    match presence(desired, live, uid) {
        Presence::Drifted
            if live.is_some_and(|live| observer.refusals.is_altered(desired, live)) =>
        {
            Presence::Current
        }
        other => other,
    }
}

/// The operator's own Secret of a cluster.
pub(super) async fn read_auth_secret(observer: &Observer, cluster: ClusterKey<'_>) -> OwnSecret {
    if observer.trusts {
        return assumed_auth_secret(observer, cluster);
    }
    let key = cluster.cache_key(names::auth_secret(cluster.name));
    if let Some(keys) = observer.read_cache.get::<Keys>(&key) {
        return OwnSecret {
            presence: Presence::Current,
            keys: Some(keys),
        };
    }
    let secret = match live_cluster_object(observer, cluster, Object::AuthSecret).await {
        Ok(Some(secret)) => secret,
        Ok(None) => {
            let keys = observer.last_keys.lock().get(cluster.uid).cloned();
            let presence = Presence::Missing;
            return OwnSecret { presence, keys };
        }
        Err(error) => return OwnSecret::without_keys(Presence::Unknown { why: error.cause() }),
    };
    match (ownership(&secret, cluster.uid), keys(secret)) {
        (Presence::Current, None) => {
            let why = format!(
                "it has no usable key {}; delete it to have it made anew",
                names::TOKEN_KEY
            );
            OwnSecret::without_keys(Presence::Unknown { why })
        }
        (Presence::Current, Some(keys)) => {
            remember_keys(observer, cluster, &keys);
            observer
                .read_cache
                .insert(key, keys.clone(), memory_of(&keys.live) + keys.bytes());
            OwnSecret {
                presence: Presence::Current,
                keys: Some(keys),
            }
        }
        (other, _) => OwnSecret::without_keys(other),
    }
}

/// The same for an observer that reads no Secret. The operator makes it before the ConfigMap,
/// and no broker is asked with its token.
fn assumed_auth_secret(observer: &Observer, cluster: ClusterKey<'_>) -> OwnSecret {
    let map = cached_cluster_object(observer, cluster, Object::ConfigMap)
        .ok()
        .flatten();
    if map.is_none_or(|map| ownership(&map, cluster.uid) != Presence::Current) {
        return OwnSecret::without_keys(Presence::Missing);
    }
    let keys = Token::new("unread").map(|token| Keys {
        token,
        login: None,
        live: Arc::default(),
    });
    OwnSecret {
        presence: Presence::Current,
        keys,
    }
}

/// Keeps what the Secret of a cluster holds, for when somebody deletes it. That of clusters
/// which are gone is forgotten.
fn remember_keys(observer: &Observer, cluster: ClusterKey<'_>, keys: &Keys) {
    let clusters = observer.caches.clusters.select_all(|_| true);
    let uids = clusters.iter().filter_map(|of| of.meta().uid.as_deref());
    let uids: HashSet<&str> = uids.collect();
    let mut last = observer.last_keys.lock();
    last.retain(|uid, _| uids.contains(uid.as_str()));
    if keys.bytes() <= LARGEST_KEYS {
        let live = Arc::default();
        last.insert(
            cluster.uid.to_owned(),
            Keys {
                live,
                ..keys.clone()
            },
        );
    }
}

/// A volume claim that the watches do not show, as it lacks the operator's labels.
pub(super) async fn unwatched_claim(
    observer: &Observer,
    cluster: ClusterKey<'_>,
    ordinal: u32,
) -> Result<Option<Claim>, ObserveError> {
    let name = names::claim(cluster.name, ordinal);
    let found = read_named::<PersistentVolumeClaim>(observer, cluster.namespace, &name).await?;
    Ok(found.map(|claim| pod::claim(&claim, cluster.uid)))
}

/// A cluster is gone. No key or password of it stays in memory. Those that other clusters of the
/// namespace share are read again.
pub(crate) fn forget_secrets(observer: &Observer, namespace: &str, uid: &str) {
    forget_owner(observer, uid);
    observer.last_keys.lock().remove(uid);
    observer.read_cache.remove_shared(namespace);
}

/// Forgets what was read for this object alone.
pub(crate) fn forget_owner(observer: &Observer, uid: &str) {
    observer.read_cache.remove_owned(uid);
}

fn keys(live: Value) -> Option<Keys> {
    let secret: Secret = serde_json::from_value(live.clone()).ok()?;
    let text = |key| credentials::text(&secret, key);
    let login = text(names::USERNAME_KEY)
        .zip(text(names::PASSWORD_KEY))
        .map(|(name, word)| Login::new(name, word));
    Some(Keys {
        token: Token::new(&text(names::TOKEN_KEY)?)?,
        login,
        live: Arc::new(live),
    })
}

/// Whether an object is controlled by another than the one with this uid, or by none.
pub(super) fn is_foreign(live: &Value, uid: &str) -> bool {
    matches!(ownership(live, uid), Presence::Foreign { .. })
}

/// How a live object stands to the desired one.
pub(super) fn presence(desired: &Value, live: Option<&Value>, uid: &str) -> Presence {
    let Some(live) = live else {
        return Presence::Missing;
    };
    match ownership(live, uid) {
        Presence::Current if compare::is_current(desired, live) => {
            if compare::is_behind(desired, live) {
                Presence::Stale
            } else {
                Presence::Current
            }
        }
        Presence::Current => Presence::Drifted,
        other => other,
    }
}

/// Whose an object is. Its ownerReference has to name this uid as the controller: a label or a name
/// proves nothing.
pub(super) fn ownership(live: &Value, uid: &str) -> Presence {
    let owners = live
        .pointer("/metadata/ownerReferences")
        .and_then(Value::as_array);
    let controller = owners.and_then(|owners| {
        owners
            .iter()
            .find(|owner| owner["controller"] == json!(true))
    });
    match controller {
        Some(owner) if owner["uid"] == json!(uid) => {
            if live.pointer("/metadata/deletionTimestamp").is_some() {
                Presence::Deleting
            } else {
                Presence::Current
            }
        }
        Some(owner) => Presence::Foreign {
            owner: format!(
                "{} {}",
                owner["kind"].as_str().unwrap_or("something"),
                owner["name"].as_str().unwrap_or_default()
            ),
        },
        None => Presence::Foreign {
            owner: "somebody else (it has no controller)".to_owned(),
        },
    }
}

/// API version and name of an object of a cluster.
fn identity(cluster: &str, object: Object) -> (&'static str, String) {
    match object {
        Object::AuthSecret => ("v1", names::auth_secret(cluster)),
        Object::Certificate => ("cert-manager.io/v1", names::certificate(cluster)),
        Object::ConfigMap => ("v1", names::config_map(cluster)),
        Object::HeadlessService => ("v1", names::headless_service(cluster)),
        Object::ClientService => ("v1", names::client_service(cluster)),
        Object::PodDisruptionBudget => ("policy/v1", names::disruption_budget(cluster)),
        Object::NetworkPolicy => ("networking.k8s.io/v1", names::network_policy(cluster)),
        Object::ImageCheckJob => ("batch/v1", names::image_check(cluster)),
        Object::RestoreJob => ("batch/v1", names::restore(cluster)),
        Object::StatefulSet => ("apps/v1", names::stateful_set(cluster)),
        Object::ExternalService(ordinal) => ("v1", names::external_service(cluster, ordinal)),
        Object::Ingress => ("networking.k8s.io/v1", names::ingress(cluster)),
        Object::ServiceMonitor => ("monitoring.coreos.com/v1", names::service_monitor(cluster)),
    }
}

pub(super) fn value<K: Serialize + Resource>(object: &K) -> Result<Value, ObserveError> {
    serde_json::to_value(object).map_err(|error| ObserveError::Internal(error.to_string()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use kube::client::Body;

    use super::*;
    use crate::broker::{Access, Brokers};
    use crate::observe::Caches;

    #[tokio::test]
    async fn nothing_secret_of_a_cluster_outlives_it() {
        let service = tower::service_fn(|_: http::Request<Body>| async {
            let data = |text: &str| k8s_openapi::ByteString(text.as_bytes().to_vec());
            let data = json!({
                "users.yaml": data("users"), "username": data("operator"), "password": data("hunter2"),
                "token": data("0123"),
            });
            let owner = json!({ "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenCluster", "name": "x", "uid": "u", "controller": true });
            let secret =
                json!({ "metadata": { "name": "s", "ownerReferences": [owner] }, "data": data });
            let answer = http::Response::new(Body::from(secret.to_string().into_bytes()));
            Ok::<_, std::convert::Infallible>(answer)
        });
        let observer = Observer::new(
            kube::Client::new(service, "ns"),
            Caches::default(),
            Brokers::new(Access::Direct),
            "cluster.local".to_owned(),
        );
        let cluster = ClusterKey {
            namespace: "ns",
            name: "x",
            uid: "u",
        };
        assert!(
            credentials::read_users(&observer, "ns", "logins")
                .await
                .is_ok()
        );
        assert!(read_auth_secret(&observer, cluster).await.keys.is_some());
        let held = || observer.read_cache.len();
        assert_eq!(held(), 2);
        forget_secrets(&observer, "ns", "u");
        assert_eq!(held(), 0);
        assert!(observer.last_keys.lock().is_empty());
    }
}
