//! Reads a cluster's access Secret, and asks its proxy which policy is in force.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use rivven_broker_client::access::{self, User};
use rivven_broker_client::scram::{Key, hmac};
use rivven_fsm::access::{PolicySync, Proxy, RuleAudit};
use rivven_fsm::user::Connection;
use sha2::{Digest, Sha256};
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;

use crate::annotations::{self, Annotations};
use crate::api::security::AuthSpec;
use crate::broker::{BrokerAddress, Login, proxy_status};
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::is_controlled;
use crate::k8s::{pod, secret};
use crate::memory::{Access, AccessSecret};
use crate::names;
use crate::observer::Observer;
use crate::shared::accepted_spec;

/// The operator's own login. No user or certificate may have a colon in its name.
pub(crate) const OPERATOR: &str = "rivven:operator";
/// Key of the access Secret: the random value from which generated passwords are derived.
pub(crate) const SEED_KEY: &str = "seed";

/// Returns `auth` of the accepted spec, if that has the proxy check logins.
pub(crate) fn accepted_auth(caches: &Caches, cluster: ObjectKey<'_>) -> Option<AuthSpec> {
    let name = names::config_map(cluster.name);
    let map = caches.config_maps.get(cluster.namespace, &name)?;
    let auth = map.annotations().load(annotations::LOGINS)?;
    is_controlled(&map.metadata, cluster.uid).then(|| serde_json::from_str(auth).ok())?
}

/// Returns true if clients must log in now. That differs from the accepted spec while a restart waits
/// for its maintenance window, and a broker without the proxy refuses a login.
pub(crate) fn needs_login(caches: &Caches, cluster: ObjectKey<'_>) -> bool {
    match caches
        .pods
        .get(cluster.namespace, &names::pod(cluster.name, 0))
    {
        Some(pod) => pod.annotations().has(annotations::LOGINS),
        None => accepted_auth(caches, cluster).is_some(),
    }
}

/// Returns true if clients must log in now or after the next restart.
pub(crate) fn has_logins(caches: &Caches, cluster: ObjectKey<'_>) -> bool {
    accepted_auth(caches, cluster).is_some() || needs_login(caches, cluster)
}

/// Returns whether the proxy or the brokers themselves ask for a login. It reads the ConfigMap, like
/// [`has_logins`], because the cache of another object could be ahead of that.
pub(crate) fn connection(caches: &Caches, cluster: ObjectKey<'_>) -> Connection {
    if has_logins(caches, cluster) {
        return Connection::WithLogin;
    }
    let map = caches
        .config_maps
        .get(cluster.namespace, &names::config_map(cluster.name));
    let own = map.filter(|it| is_controlled(&it.metadata, cluster.uid));
    match own.and_then(|it| accepted_spec::of_cluster(it.annotations())) {
        None => Connection::Unknown,
        Some(spec) if spec.users().is_some() => Connection::WithLogin,
        Some(_) => Connection::WithoutLogin,
    }
}

/// Returns the last observed state.
pub(crate) async fn current(observer: &Observer, cluster: ObjectKey<'_>) -> Arc<Access> {
    match remembered(observer, cluster.uid) {
        Some(access) => access,
        None => Box::pin(lock(observer, cluster)).await.1,
    }
}

pub(crate) fn remembered(observer: &Observer, uid: &str) -> Option<Arc<Access>> {
    observer.memory.get(uid, |state| state.access.clone())
}

pub(crate) fn remember(observer: &Observer, uid: &str, access: Arc<Access>) {
    observer
        .memory
        .update(uid, |state| state.access = Some(access));
}

/// Returns the state, and the right to replace it. The first caller in a process reads it, so that a
/// restart of the operator changes no status.
pub(crate) async fn lock(
    observer: &Observer,
    cluster: ObjectKey<'_>,
) -> (OwnedMutexGuard<()>, Arc<Access>) {
    let lock = observer.memory.update(cluster.uid, |state| {
        Arc::clone(state.access_lock.get_or_insert_default())
    });
    let guard = lock.lock_owned().await;
    if let Some(access) = remembered(observer, cluster.uid) {
        return (guard, access);
    }
    let mut access = Access::default();
    // The access controller repeats a failed read, and reports it.
    if !observer.reader.plan_only && read_secret(observer, cluster, &mut access).await.is_ok() {
        ask_proxy(observer, cluster, &mut access).await;
    }
    let access = Arc::new(access);
    remember(observer, cluster.uid, Arc::clone(&access));
    (guard, access)
}

/// Reads the Secret again. If it is deleted or damaged, its last content stays, so that it can be
/// written again with the same passwords.
pub(crate) async fn read_secret(
    observer: &Observer,
    cluster: ObjectKey<'_>,
    access: &mut Access,
) -> Result<(), String> {
    let name = names::access_secret(cluster.name);
    let live = observer.reader.get::<Secret>(cluster.namespace, &name);
    let live = live.await.map_err(|error| error.to_string())?;
    if live
        .as_ref()
        .is_some_and(|it| !is_controlled(&it.metadata, cluster.uid))
    {
        return Err(format!(
            "Secret {name} belongs to another object: delete or rename it"
        ));
    }
    access.set_live(live);
    Ok(())
}

/// Returns false if the proxy enforces a policy that this process does not know.
pub(crate) async fn ask_proxy(
    observer: &Observer,
    cluster: ObjectKey<'_>,
    access: &mut Access,
) -> bool {
    let name = names::pod(cluster.name, 0);
    let found = observer.caches.pods.get(cluster.namespace, &name);
    if !found.is_some_and(|it| {
        it.annotations().has(annotations::LOGINS) && pod::container_id(&it).is_some()
    }) {
        access.proxy = Proxy::Absent;
        access.limited_logins.clear();
        return true;
    }
    let address = BrokerAddress {
        namespace: cluster.namespace.to_owned(),
        pod: name,
        host: names::host(
            cluster.name,
            cluster.namespace,
            0,
            &observer.settings.domain,
        ),
        client_port: names::CLIENT_PORT,
        api_port: names::API_PORT,
        tls: None,
        logins: Vec::new(),
    };
    let Ok(status) = proxy_status(&observer.brokers, &address).await else {
        access.proxy = Proxy::Unreachable;
        return true;
    };
    access.audits_rules = status.access.as_ref().is_some_and(|it| it.audit_rules);
    access.lacks_quotas = status.access.as_ref().is_some_and(|it| !it.quotas);
    access.lacks_storage_quotas = status.access.as_ref().is_some_and(|it| it.guests.is_none());
    let reported = status.access.unwrap_or_default();
    access.guests = reported.guests.unwrap_or_default();
    access.limited_logins = reported.limited_logins;
    let in_force = reported.policy;
    let is_in_force = |it: &Option<Arc<AccessSecret>>| {
        it.as_ref()
            .is_some_and(|it| Some(&it.hash) == in_force.as_ref())
    };
    access.proxy = Proxy::Behind;
    if is_in_force(&access.written) {
        access.proxy = Proxy::Current;
        access.confirmed.clone_from(&access.written);
    } else if in_force.is_none() {
        access.confirmed = None;
    }
    is_in_force(&access.confirmed)
}

impl Access {
    /// Records the Secret as the API server has it.
    pub(crate) fn set_live(&mut self, live: Option<Secret>) {
        self.read_at = Some(Instant::now());
        let parsed = live.as_ref().and_then(AccessSecret::parse);
        self.is_intact = parsed.is_some();
        self.written = parsed.map(Arc::new).or(self.written.take());
        self.live = live.map(secret::without_data).map(Arc::new);
    }

    /// Returns how far the audit of rules has come, if the confirmed policy asks for one.
    pub(crate) fn rule_audit(&self) -> Option<RuleAudit> {
        self.confirmed.as_ref().filter(|it| it.policy.audit_rules)?;
        Some(if self.audits_rules {
            RuleAudit::Running
        } else {
            RuleAudit::AwaitsRestart
        })
    }

    /// Returns whether the proxy has a login for which `is_desired` holds.
    pub(crate) fn confirms(&self, login: &str, is_desired: impl Fn(&User) -> bool) -> PolicySync {
        let confirmed = self.confirmed.as_ref();
        let user = confirmed.and_then(|it| it.policy.users.get(login));
        self.confirmation(&format!("user:{login}"), user.is_some_and(is_desired))
    }

    pub(super) fn confirmation(&self, entry: &str, is_confirmed: bool) -> PolicySync {
        if self.left_out.contains(entry) {
            PolicySync::LeftOut
        } else if is_confirmed {
            PolicySync::Confirmed
        } else {
            PolicySync::Pending
        }
    }

    /// Returns true if neither the running proxy nor the next one accepts a password with this salt.
    pub(crate) fn has_revoked(&self, login: &str, salt: &[u8]) -> bool {
        let lacks = |it: &Arc<AccessSecret>| {
            let user = it.policy.users.get(login);
            user.is_none_or(|user| user.passwords.iter().all(|it| it.salt != salt))
        };
        self.written.as_ref().is_none_or(lacks)
            && (self.proxy == Proxy::Absent || self.confirmed.as_ref().is_some_and(lacks))
    }
}

impl AccessSecret {
    fn parse(live: &Secret) -> Option<Self> {
        let mut data = secret::texts(live);
        let file = data.remove(names::ACCESS_KEY).unwrap_or_default();
        let operator = password(data.get(SEED_KEY)?, OPERATOR, "");
        Some(Self {
            hash: access::hash(file.as_bytes()),
            policy: serde_json::from_str(&file).ok()?,
            operator: Login::for_proxy(OPERATOR, operator),
            data,
        })
    }

    pub(crate) fn seed(&self) -> &str {
        self.data.get(SEED_KEY).map_or("", String::as_str)
    }
}

pub(crate) fn derive(seed: &str, purpose: &str) -> Key {
    hmac(&Sha256::digest(seed).into(), purpose.as_bytes())
}

/// Derives the password of a generated login. With the uid, an object of the same name gets another.
pub(crate) fn password(seed: &str, login: &str, uid: &str) -> String {
    let key = derive(seed, &format!("password {login} {uid}"));
    format!("{:x}", Sha256::digest(key))
}
