//! Observes a user: its Secret, the password that it follows, and what the proxy has confirmed.

use std::sync::Arc;
use std::time::Duration;

use chrono::TimeDelta;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use rivven_broker_client::scram::Verifier;
use rivven_fsm::access::{Confirmation, Proxy};
use rivven_fsm::cluster::Presence;
use rivven_fsm::status::Ignored;
use rivven_fsm::topic::Cluster;
use rivven_fsm::user::{Connection, Observation, Rotation, Turn};
use rivven_fsm::{Cause, Reason};
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::in_force::InForce;
use super::secret::{self, Passwords};
use crate::annotations::{self, Annotations};
use crate::api::{InheritedMetadata, RivvenCluster, RivvenUser};
use crate::k8s::changes::name_of;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::{compare_object, has_finalizer, is_controlled};
use crate::k8s::read_cache::memory_of;
use crate::k8s::secret::{Texts, texts, without_data};
use crate::k8s::status::CommonStatus;
use crate::memory::Access;
use crate::names;
use crate::observer::Observer;
use crate::reconcile::Context;
use crate::shared::accepted_spec::inherited_metadata;
use crate::shared::access::roles::Roles;
use crate::shared::access::{logins, quotas, state};
use crate::shared::broker_tls::broker_tls;
use crate::shared::cluster_ref::resolve_cluster;
use crate::shared::credentials::read_text;

/// The entry of the user's Secret in the read cache.
pub(super) const CACHED_SECRET: &str = "Secret";
/// A login request has at most 4 KiB.
const MAX_PASSWORD_BYTES: usize = 1024;

pub(crate) struct UserView {
    pub(super) observation: Observation,
    /// The live Secret, without its content.
    pub(super) live: Option<Value>,
    pub(super) passwords: Option<Passwords>,
    /// The Secret's keys that say how to connect.
    pub(super) connection: Texts,
    /// The password in `passwordSecretRef`.
    pub(super) followed: Option<String>,
    /// The current password in the cluster's policy, which outlives a deleted Secret.
    pub(super) in_use: Option<Verifier>,
    pub(super) inherited: InheritedMetadata,
    pub(super) in_force: InForce,
}

struct LiveSecret {
    object: Value,
    data: Texts,
    passwords: Option<Passwords>,
}

pub(super) async fn observe(ctx: &Context, user: &RivvenUser) -> Result<UserView, ObserveError> {
    let (caches, key) = (&ctx.observer.caches, ObjectKey::of(user));
    let reference = &user.spec.cluster_ref;
    let mut observation = Observation::new(
        logins::of_user(user),
        resolve_cluster(caches, key.namespace, reference),
    );
    observation.recorded = user.phase();
    observation.deletion = user.metadata.deletion_timestamp.is_some();
    observation.finalizer = has_finalizer(user);
    let mut view = UserView {
        observation,
        live: None,
        passwords: None,
        connection: Texts::new(),
        followed: None,
        in_use: None,
        inherited: InheritedMetadata::default(),
        in_force: InForce::default(),
    };
    let (namespace, name) = reference.target(key.namespace);
    let found = caches.clusters.get(namespace, name);
    let cluster = found.as_ref().and_then(|found| found.0.as_ref().ok());
    let Some(cluster) = cluster else {
        return Ok(view);
    };
    let (seen, cluster_key) = (&mut view.observation, ObjectKey::of(cluster));
    seen.has_logins = state::has_logins(caches, cluster_key);
    seen.connection = state::connection(caches, cluster_key);
    let access = match seen.connection {
        _ if seen.has_logins => Some(state::current(&ctx.observer, cluster_key).await),
        Connection::WithoutLogin => None,
        _ => return Ok(view),
    };
    if seen.deletion {
        if access.is_none_or(|it| it.has_revoked(&seen.login, &logins::salt(key.uid))) {
            seen.confirmation = Confirmation::Confirmed;
        } else {
            ctx.access_inputs.send(name_of(&cluster.metadata));
        }
    } else if seen.cluster != Cluster::NotAllowed {
        let turn = turn(ctx, key.uid);
        seen.next_read = Some(turn.next_in.min(ctx.resync));
        seen.ignored
            .extend(ignored_rights(user, cluster, seen.has_logins));
        add_followed(&ctx.observer, user, turn.max_age, &mut view).await;
        add_metadata(&ctx.observer, user, cluster_key, &mut view);
        add_secret(ctx, user, cluster, turn.max_age, &mut view).await?;
        add_revocation(&ctx.observer, user, &mut view).await;
        // The access controller gets the passwords without logins too, so that its first policy has them.
        if let Some(passwords) = &view.passwords {
            let memory = &ctx.observer.memory;
            memory.update(key.uid, |it| it.passwords = Some(passwords.hashes()));
        }
        view.in_force = InForce::of(&ctx.observer, user, cluster, access.as_deref());
        let shared = quotas::of_namespace(cluster, key.namespace)
            .map(|_| "namespaceQuotas of the RivvenCluster");
        let fields = user.spec.quota.map(|_| "quota").into_iter().chain(shared);
        let unenforced = quotas::unenforced(&ctx.observer, cluster, fields.collect());
        view.observation.ignored.extend(unenforced);
        if let Some(access) = access {
            add_proxy(ctx, user, (cluster, &access), &mut view);
        }
        report_waiting_revocation(user, &mut view);
    }
    Ok(view)
}

fn turn(ctx: &Context, uid: &str) -> Turn {
    let digest = Sha256::digest(uid);
    let hash = u32::from_le_bytes(std::array::from_fn(|index| digest[index]));
    Turn::new(
        ctx.observer.caches.users.count(),
        hash,
        ctx.started.elapsed(),
    )
}

/// Returns the keys that say how to connect. A client uses TLS if there is a CA among them.
fn connection(
    observer: &Observer,
    cluster: &RivvenCluster,
    login: &str,
    live: Option<&LiveSecret>,
) -> Texts {
    let key = ObjectKey::of(cluster);
    let address = names::client_address(key.name, key.namespace, &observer.settings.domain);
    let kept = |key: &str| live?.data.get(key).cloned();
    let (server_name, ca) = match broker_tls(observer, cluster) {
        None => (None, None),
        // A deleted ConfigMap must not switch clients to plaintext.
        Some(tls) if tls.authorities.is_none() => {
            (kept(names::SERVER_NAME_KEY), kept(names::AUTHORITIES_KEY))
        }
        Some(tls) => (tls.name_for_service().map(str::to_owned), tls.authorities),
    };
    [
        (names::USERNAME_KEY, Some(login.to_owned())),
        ("address", Some(address)),
        (names::AUTHORITIES_KEY, ca),
        (names::SERVER_NAME_KEY, server_name),
    ]
    .into_iter()
    .filter_map(|(key, text)| Some((key.to_owned(), text?)))
    .collect()
}

fn add_metadata(
    observer: &Observer,
    user: &RivvenUser,
    cluster: ObjectKey<'_>,
    view: &mut UserView,
) {
    // An annotation can have a Secret copied, so the cluster's do not reach those of other teams.
    if cluster.namespace == ObjectKey::of(user).namespace {
        view.inherited = inherited_metadata(&observer.caches, cluster).unwrap_or_default();
    }
    let own = &user.spec.inherited_metadata;
    let invalid = own
        .problems()
        .into_iter()
        .map(|it| Cause::new(Reason::InvalidSpec, it));
    let refused = observer
        .settings
        .allowed
        .refused_of_metadata(own)
        .into_iter();
    let refused = refused.map(|it| Cause::new(Reason::NotAllowedByInstallation, it));
    view.observation.refusals = invalid.chain(refused).collect();
    if view.observation.refusals.is_empty() {
        view.inherited = std::mem::take(&mut view.inherited).with(own);
    }
}

async fn add_followed(
    observer: &Observer,
    user: &RivvenUser,
    max_age: Duration,
    view: &mut UserView,
) {
    let Some(source) = &user.spec.password_secret_ref else {
        return;
    };
    let namespace = ObjectKey::of(user).namespace;
    let why = match read_text(
        &observer.reader,
        namespace,
        &source.name,
        &source.key,
        max_age,
    )
    .await
    {
        Ok(text) if text.len() <= MAX_PASSWORD_BYTES => {
            view.followed = Some(secret::trimmed(&text).to_owned());
            return;
        }
        Ok(_) => format!("the password has more than {MAX_PASSWORD_BYTES} bytes"),
        Err(why) => why,
    };
    view.observation.password_problem = Some(format!("passwordSecretRef: {why}"));
}

async fn add_secret(
    ctx: &Context,
    user: &RivvenUser,
    cluster: &RivvenCluster,
    max_age: Duration,
    view: &mut UserView,
) -> Result<(), ObserveError> {
    let (key, seen) = (ObjectKey::of(user), &mut view.observation);
    let live = read_secret(ctx, key, &seen.login, max_age).await?;
    view.connection = connection(&ctx.observer, cluster, &seen.login, live.as_deref());
    let Some(live) = live else {
        if broker_tls(&ctx.observer, cluster).is_some_and(|it| it.authorities.is_none()) {
            seen.connection = Connection::Unknown;
        }
        return Ok(());
    };
    (view.live, view.passwords) = (Some(live.object.clone()), live.passwords.clone());
    // Only the metadata can be refused so far. Other tools may act on what the Secret has, so that stays.
    if !seen.refusals.is_empty() {
        view.inherited = secret::inherited(&live.object);
    }
    // A stored Secret can lack the record of its password's origin.
    if let Some(passwords) = &mut view.passwords {
        passwords.is_followed |=
            passwords.next.is_none() && view.followed.as_ref() == Some(&passwords.current.text);
    }
    let presence = compare_object(
        &ctx.observer.memory,
        &secret::object(key, &view.inherited),
        Some(&live.object),
        key.uid,
    );
    seen.secret = match (presence, &view.passwords) {
        // Of the Secrets without this owner, only a restored one is read.
        (Presence::Foreign { .. }, Some(_)) => Presence::Drifted,
        (Presence::Current | Presence::Drifted, None) => Presence::Missing,
        (Presence::Current, Some(it)) if it.data(&view.connection) != live.data => {
            Presence::Drifted
        }
        (presence, _) => presence,
    };
    let Some(passwords) = &live.passwords else {
        return Ok(());
    };
    let request = user.annotations().load(annotations::ROTATE);
    let is_requested = match &view.followed {
        Some(text) => *text != passwords.next.as_ref().unwrap_or(&passwords.current).text,
        None if passwords.is_followed && user.spec.password_secret_ref.is_none() => true,
        None => request.is_some() && request != passwords.request.as_ref(),
    };
    seen.rotation = match &passwords.next {
        _ if is_requested => Rotation::Requested,
        Some(_) => Rotation::Staged,
        None => Rotation::None,
    };
    let grace = TimeDelta::seconds(user.spec.rotation_grace_seconds.into());
    let previous = passwords.previous.as_ref();
    seen.previous_until =
        previous.map(|it| it.replaced_at.checked_add_signed(grace).unwrap_or_default());
    Ok(())
}

async fn add_revocation(observer: &Observer, user: &RivvenUser, view: &mut UserView) {
    let Some(passwords) = view.passwords.clone() else {
        return;
    };
    let request = user.annotations().load(annotations::REVOKE);
    let Some(request) = request.or(passwords.revocation.as_ref()) else {
        return;
    };
    if passwords.revocation.as_ref() == Some(request) {
        view.observation.revoked = Some(format!("{request:.64}"));
        return;
    }
    if user.spec.password_secret_ref.is_some() {
        // The user has just changed this Secret, and the cached password may be the leaked one.
        add_followed(observer, user, Duration::ZERO, view).await;
        let is_unchanged = view.observation.password_problem.is_none()
            && view.followed.as_ref() == Some(&passwords.current.text);
        if is_unchanged && passwords.previous.is_none() {
            view.observation.ignored.extend(waiting_revocation());
            return;
        }
    }
    view.observation.rotation = Rotation::Revocation;
}

fn waiting_revocation() -> Option<Ignored> {
    let needs = "a new password in the Secret of passwordSecretRef, and until then the old password is still valid";
    Ignored::protection([annotations::REVOKE.key], needs)
}

/// A revocation needs a new password. Whoever has deleted the Secret of a leaked one may believe that it has ended.
fn report_waiting_revocation(user: &RivvenUser, view: &mut UserView) {
    // Without the user's own Secret, the policy keeps the password, and nothing records a finished revocation.
    let is_only_in_policy = view.passwords.is_none() && view.in_use.is_some();
    let is_requested = user.annotations().load(annotations::REVOKE).is_some();
    let seen = &mut view.observation;
    let waits = seen.rotation == Rotation::Revocation || is_requested && is_only_in_policy;
    if let Some(problem) = seen.password_problem.as_mut().filter(|_| waits) {
        problem.push_str("; the revocation waits for it, so the old password is still valid");
        seen.ignored.extend(waiting_revocation());
    }
}

/// Without rules, every login may do everything.
fn ignored_rights(user: &RivvenUser, cluster: &RivvenCluster, has_logins: bool) -> Option<Ignored> {
    let groups = user.spec.groups.as_ref().map(|_| "groups");
    let roles = user.spec.roles.first().map(|_| "roles");
    let needs = match (has_logins, cluster.auth().has_rules()) {
        (true, true) => return None,
        (true, false) => "auth.rbac.enabled of the RivvenCluster",
        (false, _) => "auth.enabled and auth.rbac.enabled of the RivvenCluster",
    };
    Ignored::advice(groups.into_iter().chain(roles), needs)
}

/// Caches the user's own Secret with the hashes of its passwords, which are slow to compute.
async fn read_secret(
    ctx: &Context,
    user: ObjectKey<'_>,
    login: &str,
    max_age: Duration,
) -> Result<Option<Arc<LiveSecret>>, ObserveError> {
    let (reader, entry) = (&ctx.observer.reader, user.cache_key(CACHED_SECRET));
    if let Some(cached) = reader.cache.newer_than(&entry, max_age) {
        return Ok(Some(cached));
    }
    let name = names::user_secret(user.name);
    let found = reader.get::<Secret>(user.namespace, &name).await?;
    let before = reader.cache.get::<Arc<LiveSecret>>(&entry);
    reader.cache.remove(&entry);
    let Some(found) = found else {
        return Ok(None);
    };
    let mut data = texts(&found);
    if !is_controlled(&found.metadata, user.uid)
        && !secret::is_restored(&found.metadata, &data, login)
    {
        data.clear();
    }
    let passwords = match before {
        Some(before) if before.data == data => before.passwords.clone(),
        _ => Passwords::parse(&data, user.uid, ctx.now()),
    };
    let live = Arc::new(LiveSecret {
        object: without_data(found),
        passwords,
        data,
    });
    if live.passwords.is_some() {
        let bytes = memory_of(&live.object) + live.data.values().map(String::len).sum::<usize>();
        reader.cache.insert(entry, Arc::clone(&live), bytes);
    }
    Ok(Some(live))
}

/// Compares the login with the proxy's, and triggers the access controller if the policy lacks it.
fn add_proxy(
    ctx: &Context,
    user: &RivvenUser,
    (cluster, access): (&RivvenCluster, &Access),
    view: &mut UserView,
) {
    let (seen, written) = (&mut view.observation, access.written.as_ref());
    if access.proxy == Proxy::Absent {
        let mut waits = cluster.status.iter().flat_map(|it| &it.blocked_by);
        let window = waits.find(|it| it.reason == Reason::OutsideMaintenanceWindow.as_str());
        seen.awaited_window = window.map(|it| it.message.clone());
    }
    let roles = written.filter(|_| !user.spec.roles.is_empty());
    let roles = roles.map(|it| Roles::of(&it.data)).unwrap_or_default();
    let (mut desired, refusals) = logins::user_rights(user, cluster, &roles);
    seen.refusals.extend(refusals);
    let uid = ObjectKey::of(user).uid;
    let in_use = written.and_then(|it| it.policy.users.get(&seen.login)?.passwords.first());
    view.in_use = in_use.filter(|it| it.salt == logins::salt(uid)).cloned();
    let Some(passwords) = &view.passwords else {
        return;
    };
    desired.passwords = passwords.hashes();
    let namespace = ObjectKey::of(user).namespace;
    desired.namespace = quotas::of_namespace(cluster, namespace).map(|_| namespace.to_owned());
    seen.confirmation = access.confirms(&seen.login, |confirmed| *confirmed == desired);
    if written.and_then(|it| it.policy.users.get(&seen.login)) != Some(&desired) {
        ctx.access_inputs.send(name_of(&cluster.metadata));
    }
}
