//! How the operator connects to the brokers of a cluster: with TLS, and as one of their users.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use serde_json::json;

use super::certificate::{SECRET_MAX_AGE, SecretError, client_tls, read_secret};
use crate::api::RivvenClusterSpec;
use crate::broker::{Login, Tls};
use crate::k8s::caches::Caches;
use crate::k8s::compare;
use crate::k8s::key::ObjectKey;
use crate::k8s::read::Reader;
use crate::k8s::read_cache::Key;
use crate::names;

/// How the operator connects to brokers, and as whom.
#[derive(Default)]
pub(crate) struct Credentials {
    /// `None`: in plain text.
    pub(crate) tls: Option<Tls>,
    /// The logins that the brokers may take.
    pub(crate) logins: Vec<Login>,
}

/// The users of a cluster, as a Secret holds them.
pub(crate) struct Users {
    /// Changes with their file, and with nothing else.
    pub(crate) hash: String,
    /// The operator's own login.
    pub(crate) login: Login,
}

/// The users that a Secret holds. It is read again after a while, so that a change of it is
/// seen.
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
            .ok_or_else(|| SecretError::Missing(format!("key {key} of Secret {name}")))
    };
    let (file, login) = (
        value(names::USERS_KEY)?,
        Login::new(value(names::USERNAME_KEY)?, value(names::PASSWORD_KEY)?),
    );
    // The same login stays the same object: it knows who refused it.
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

/// How the brokers of a cluster are spoken to that runs as `spec` says. `kept`: the login that
/// they took before the Secret was changed, as they read their users when they start.
pub(crate) async fn credentials_for(
    reader: &Reader,
    cluster: ObjectKey<'_>,
    spec: &RivvenClusterSpec,
    kept: Option<&Login>,
) -> Credentials {
    let tls = client_tls(reader, cluster, &spec.tls).await;
    let Some(secret) = spec.users() else {
        return Credentials {
            tls,
            logins: Vec::new(),
        };
    };
    let current = read_users(reader, cluster.namespace, secret)
        .await
        .ok()
        .map(|users| users.login.clone());
    let mut logins: Vec<Login> = current.into_iter().chain(kept.cloned()).collect();
    logins.dedup();
    Credentials { tls, logins }
}

/// The same for a cluster that another object refers to.
pub(crate) async fn running_credentials(
    caches: &Caches,
    reader: &Reader,
    cluster: ObjectKey<'_>,
    kept: Option<&Login>,
) -> Credentials {
    let spec = || {
        let set = caches
            .stateful_sets
            .get(cluster.namespace, &names::stateful_set(cluster.name))?;
        let template = set
            .spec
            .as_ref()?
            .template
            .metadata
            .as_ref()?
            .annotations
            .as_ref()?;
        // Most brokers show no certificate and have no users, and there may be thousands of
        // topics that ask.
        let secured = [names::CERTIFICATE_HASH, names::USERS]
            .iter()
            .any(|key| template.contains_key(*key));
        serde_json::from_str::<RivvenClusterSpec>(
            set.annotations()
                .get(names::ACCEPTED_SPEC)
                .filter(|_| secured)?,
        )
        .ok()
    };
    match spec() {
        Some(spec) => credentials_for(reader, cluster, &spec, kept).await,
        None => Credentials::default(),
    }
}

/// A text in a Secret, if there is any.
pub(crate) fn text(secret: &Secret, key: &str) -> Option<String> {
    let text = String::from_utf8(secret.data.as_ref()?.get(key)?.0.clone()).ok()?;
    (!text.trim().is_empty()).then_some(text)
}
