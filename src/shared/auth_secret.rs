//! Reads the Secret in which the operator stores a cluster's admin token and login.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Secret;
use rivven_fsm::facts::Presence;
use serde_json::Value;

use super::credentials;
use crate::broker::{Login, Token};
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::ownership;
use crate::k8s::read::Reader;
use crate::k8s::read_cache::ReadCache;
use crate::memory::Memory;
use crate::names;
use crate::observer::Observer;

/// The limit on the token and login kept in case their Secret is deleted. Ours are far smaller.
const MAX_KEY_BYTES: usize = 4096;

/// The content of a cluster's auth Secret.
#[derive(Clone)]
pub(crate) struct AuthKeys {
    /// The token of the brokers' admin API.
    pub(crate) token: Token,
    /// The operator's login when all brokers last had the same users.
    pub(crate) login: Option<Login>,
    /// The live Secret as JSON text, which takes far less memory. It is shared, because
    /// thousands of topics may need the token.
    live: Arc<str>,
}

impl AuthKeys {
    /// Returns the live Secret, or null if it was not read.
    pub(crate) fn live(&self) -> Value {
        serde_json::from_str(&self.live).unwrap_or_default()
    }

    fn bytes(&self) -> usize {
        self.token.text().len() + self.login.as_ref().map_or(0, Login::bytes)
    }
}

/// The observed state of a cluster's auth Secret.
#[derive(Clone)]
pub(crate) struct AuthSecret {
    pub(crate) presence: Presence,
    /// If the Secret is missing, its last known content, because the brokers still use that token.
    pub(crate) keys: Option<AuthKeys>,
}

impl AuthSecret {
    pub(crate) const fn without_keys(presence: Presence) -> Self {
        Self {
            presence,
            keys: None,
        }
    }
}

/// Reads a cluster's auth Secret, from the read cache if possible.
pub(crate) async fn read_auth_secret(observer: &Observer, cluster: ObjectKey<'_>) -> AuthSecret {
    if observer.reader.plan_only {
        return assumed_auth_secret(&observer.caches, cluster);
    }
    let name = names::auth_secret(cluster.name);
    let key = cluster.cache_key(&name);
    if let Some(keys) = observer.reader.cache.get::<AuthKeys>(&key) {
        return AuthSecret {
            presence: Presence::Current,
            keys: Some(keys),
        };
    }
    let secret = match observer
        .reader
        .get::<Secret>(cluster.namespace, &name)
        .await
    {
        Ok(Some(secret)) => secret,
        Ok(None) => {
            let last = observer.memory.get(cluster.uid, |state| state.auth.clone());
            let keys = last.map(|last| AuthKeys {
                token: last.0,
                login: last.1,
                live: Arc::default(),
            });
            let presence = Presence::Missing;
            return AuthSecret { presence, keys };
        }
        Err(error) => return AuthSecret::without_keys(Presence::Unknown { why: error.cause() }),
    };
    cache_auth_secret(&observer.reader.cache, &observer.memory, cluster, secret)
}

/// Caches the Secret that the API server has returned, if it is the cluster's own and is usable.
pub(crate) fn cache_auth_secret(
    cache: &ReadCache,
    memory: &Memory,
    cluster: ObjectKey<'_>,
    mut secret: Secret,
) -> AuthSecret {
    secret.metadata.managed_fields = None;
    match (ownership(&secret.metadata, cluster.uid), keys(&secret)) {
        (Presence::Current, None) => {
            let why = format!(
                "it has no usable key {}; delete it to have it recreated",
                names::TOKEN_KEY
            );
            AuthSecret::without_keys(Presence::Unknown { why })
        }
        (Presence::Current, Some(keys)) => {
            if keys.bytes() <= MAX_KEY_BYTES {
                let auth = Some(Box::new((keys.token.clone(), keys.login.clone())));
                memory.update(cluster.uid, |state| state.auth = auth);
            }
            let key = cluster.cache_key(names::auth_secret(cluster.name));
            cache.insert(key, keys.clone(), keys.live.len() + keys.bytes());
            AuthSecret {
                presence: Presence::Current,
                keys: Some(keys),
            }
        }
        (other, _) => AuthSecret::without_keys(other),
    }
}

/// Infers the Secret from the ConfigMap, which is created after it, for an observer that reads no
/// Secrets. The placeholder token is never sent to a broker.
fn assumed_auth_secret(caches: &Caches, cluster: ObjectKey<'_>) -> AuthSecret {
    let name = names::config_map(cluster.name);
    let map = caches.config_maps.get(cluster.namespace, &name);
    if map.is_none_or(|map| ownership(&map.metadata, cluster.uid) != Presence::Current) {
        return AuthSecret::without_keys(Presence::Missing);
    }
    let keys = Token::new("unread").map(|token| AuthKeys {
        token,
        login: None,
        live: Arc::default(),
    });
    AuthSecret {
        presence: Presence::Current,
        keys,
    }
}

/// Drops a deleted cluster's keys and passwords. Other clusters read the shared ones again.
pub(crate) fn forget_secrets(reader: &Reader, memory: &Memory, namespace: &str, uid: &str) {
    memory.get(uid, |state| state.auth.take());
    reader.cache.remove_owned(uid);
    reader.cache.remove_shared(namespace);
}

fn keys(secret: &Secret) -> Option<AuthKeys> {
    let text = |key| credentials::text(secret, key);
    let login = text(names::USERNAME_KEY)
        .zip(text(names::PASSWORD_KEY))
        .map(|(name, password)| Login::new(name, password));
    Some(AuthKeys {
        token: Token::new(&text(names::TOKEN_KEY)?)?,
        login,
        live: serde_json::to_string(secret).ok()?.into(),
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use kube::client::Body;
    use serde_json::json;

    use super::*;
    use crate::broker::{Access, Brokers};
    use crate::k8s::caches::Caches;

    #[tokio::test]
    async fn secrets_of_a_deleted_cluster_are_forgotten() {
        let service = tower::service_fn(|_: http::Request<Body>| async {
            let data = |text: &str| k8s_openapi::ByteString(text.as_bytes().to_vec());
            let data = json!({
                "users.yaml": data("users"), "username": data("operator"), "password": data("hunter2"),
                "token": data("0123"),
            });
            let owner = json!({ "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenCluster", "name": "x", "uid": "u", "controller": true });
            let secret =
                json!({ "metadata": { "name": "s", "ownerReferences": [owner] }, "data": data });
            let response = http::Response::new(Body::from(secret.to_string().into_bytes()));
            Ok::<_, std::convert::Infallible>(response)
        });
        let observer = Observer::new(
            kube::Client::new(service, "ns"),
            Caches::default(),
            Brokers::new(Access::Direct),
            "cluster.local".to_owned(),
        );
        let cluster = ObjectKey {
            namespace: "ns",
            name: "x",
            uid: "u",
        };
        assert!(
            credentials::read_users(&observer.reader, "ns", "logins")
                .await
                .is_ok()
        );
        assert!(read_auth_secret(&observer, cluster).await.keys.is_some());
        let held = || observer.reader.cache.len();
        assert_eq!(held(), 2);
        forget_secrets(&observer.reader, &observer.memory, "ns", "u");
        assert_eq!(held(), 0);
        assert!(
            observer
                .memory
                .get("u", |state| state.auth.take())
                .is_none()
        );
    }
}
