//! Reads the credentials with which the operator connects to the brokers of a cluster.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use serde_json::json;

use super::access::state;
use super::certificate::{SECRET_MAX_AGE, SecretError, client_tls, read_secret, served_tls};
use crate::annotations::{self, Annotations};
use crate::api::{RivvenClusterSpec, TlsSpec};
use crate::broker::{Login, Tls};
use crate::k8s::key::ObjectKey;
use crate::k8s::read::Reader;
use crate::k8s::read_cache::Key;
use crate::k8s::{compare, stateful_set};
use crate::names;
use crate::observer::Observer;

/// The TLS configuration and the logins for broker connections.
#[derive(Default)]
pub(crate) struct Credentials {
    /// `None` means plaintext.
    pub(crate) tls: Option<Tls>,
    /// The logins that the brokers may accept.
    pub(crate) logins: Vec<Login>,
}

/// The users of a cluster, as a Secret holds them.
pub(crate) struct Users {
    /// The hash of the users file only.
    pub(crate) hash: String,
    /// The operator's own login.
    pub(crate) login: Login,
}

/// Reads the users in a Secret. They are cached only briefly, so that changes are observed.
pub(crate) async fn read_users(
    reader: &Reader,
    namespace: &str,
    name: &str,
) -> Result<Arc<Users>, SecretError> {
    let key = Key::shared(namespace, format!("users in {name}"));
    if let Some(users) = reader.cache.newer_than(&key, SECRET_MAX_AGE) {
        return Ok(users);
    }
    let before = reader.cache.get::<Arc<Users>>(&key);
    let secret = read_secret(reader, namespace, name).await?;
    let value = |key| {
        text(&secret, key)
            .ok_or_else(|| SecretError::MissingKey(format!("key {key} of Secret {name}")))
    };
    let (file, login) = (
        value(names::USERS_KEY)?,
        Login::new(value(names::USERNAME_KEY)?, value(names::PASSWORD_KEY)?),
    );
    // Reuse an unchanged login, because it remembers which brokers rejected it.
    let known = before
        .map(|users| users.login.clone())
        .filter(|before| *before == login);
    let users = Arc::new(Users {
        hash: compare::hash(&json!(file)),
        login: known.unwrap_or(login),
    });
    reader
        .cache
        .insert(key, Arc::clone(&users), users.login.bytes());
    Ok(users)
}

/// Returns the credentials for brokers that run with `spec`. `previous` is the login from before
/// the Secret changed, which is needed because brokers read their users only at startup.
pub(crate) async fn credentials_for(
    observer: &Observer,
    cluster: ObjectKey<'_>,
    spec: &RivvenClusterSpec,
    previous: Option<&Login>,
) -> Credentials {
    let Observer { caches, reader, .. } = observer;
    let tls = client_tls(observer, cluster, &served_tls(caches, cluster, &spec.tls)).await;
    let by_proxy = proxy_login(observer, cluster).await;
    let by_broker =
        |_: &&str| by_proxy.is_empty() && state::accepted_auth(caches, cluster).is_none();
    let Some(secret) = spec.users().filter(by_broker) else {
        return Credentials {
            tls,
            logins: by_proxy,
        };
    };
    let current = read_users(reader, cluster.namespace, secret)
        .await
        .ok()
        .map(|users| users.login.clone());
    let mut logins: Vec<Login> = current.into_iter().chain(previous.cloned()).collect();
    logins.dedup();
    Credentials { tls, logins }
}

/// Returns the credentials for the accepted spec of a cluster.
pub(crate) async fn running_credentials(
    observer: &Observer,
    cluster: ObjectKey<'_>,
    previous: Option<&Login>,
) -> Credentials {
    let caches = &observer.caches;
    let spec = || {
        let Some(set) = caches
            .stateful_sets
            .get(cluster.namespace, &names::stateful_set(cluster.name))
        else {
            return super::accepted_spec::accepted_spec(caches, cluster);
        };
        let template = stateful_set::pod_annotations(&set);
        // Skip parsing without TLS and users, the usual case: thousands of topics may call this.
        let secured =
            template.has(annotations::CERTIFICATE_HASH) || template.has(annotations::USERS);
        secured.then(|| super::accepted_spec::of_cluster(set.annotations()))?
    };
    // Boxed, because both would be part of the future of every topic and canary.
    if let Some(spec) = spec().map(Box::new) {
        return Box::pin(credentials_for(observer, cluster, &spec, previous)).await;
    }
    let tls = served_tls(caches, cluster, &TlsSpec::default());
    Credentials {
        tls: Box::pin(client_tls(observer, cluster, &tls)).await,
        logins: proxy_login(observer, cluster).await,
    }
}

/// Returns the operator's login, if the running proxy asks for one.
async fn proxy_login(observer: &Observer, cluster: ObjectKey<'_>) -> Vec<Login> {
    if !state::needs_login(&observer.caches, cluster) {
        return Vec::new();
    }
    let access = state::current(observer, cluster).await;
    let known = access.confirmed.as_ref().or(access.written.as_ref());
    Vec::from_iter(known.map(|it| it.operator.clone()))
}

/// Reads one key of a user's Secret, from the read cache if it is younger than `max_age`.
pub(crate) async fn read_text(
    reader: &Reader,
    namespace: &str,
    name: &str,
    key: &str,
    max_age: Duration,
) -> Result<String, String> {
    let entry = Key::shared(namespace, format!("key {key} of Secret {name}"));
    if let Some(text) = reader.cache.newer_than(&entry, max_age) {
        return Ok(text);
    }
    let secret = read_secret(reader, namespace, name).await;
    let text = text(&secret.map_err(|error| error.message())?, key)
        .ok_or_else(|| format!("Secret {name} has no text under the key {key}"))?;
    reader.cache.insert(entry, text.clone(), text.len());
    Ok(text)
}

/// Returns the value of a key, unless it is blank or not UTF-8.
pub(crate) fn text(secret: &Secret, key: &str) -> Option<String> {
    let text = String::from_utf8(secret.data.as_ref()?.get(key)?.0.clone()).ok()?;
    (!text.trim().is_empty()).then_some(text)
}
