//! Observes a user: its Secret, the password that it follows, and what the proxy has confirmed.

use std::sync::Arc;
use std::time::Duration;

use chrono::TimeDelta;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use rivven_broker_client::scram::Verifier;
use rivven_fsm::access::{PolicySync, Proxy};
use rivven_fsm::facts::{Cluster, Presence};
use rivven_fsm::reconcile::Meta;
use rivven_fsm::status::{Cause, Ignored, Reason};
use rivven_fsm::user::{
    ClusterAccess, Connection, Observation, PasswordState, Replacement, Restrictions,
    RevocationRequest, Rotation, Turn, ValidPasswords,
};
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::in_force::InForce;
use super::restrictions;
use super::secret::{self, Passwords};
use crate::annotations::{self, Annotations};
use crate::api::{InheritedMetadata, RivvenCluster, RivvenUser};
use crate::k8s::changes::name_of;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::{compare_object, has_finalizer, is_controlled};
use crate::k8s::read_cache::memory_of;
use crate::k8s::secret::{Texts, texts, without_data};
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

/// What `passwordSecretRef` has.
#[derive(Default)]
struct Followed {
    text: Option<String>,
    /// Why it cannot be used.
    problem: Option<String>,
}

pub(super) async fn observe(
    ctx: &Context,
    user: &RivvenUser,
    meta: Meta,
) -> Result<UserView, ObserveError> {
    let (caches, key) = (&ctx.observer.caches, ObjectKey::of(user));
    let standing = resolve_cluster(caches, key.namespace, &user.spec.cluster_ref);
    let (namespace, name) = user.spec.cluster_ref.target(key.namespace);
    let found = caches.clusters.get(namespace, name);
    let cluster = found.as_ref().and_then(|found| found.0.as_ref().ok());
    let has_logins = cluster.is_some_and(|it| state::has_logins(caches, ObjectKey::of(it)));
    let connection = cluster.map_or(Connection::WithLogin, |it| {
        state::connection(caches, ObjectKey::of(it))
    });
    let access = match cluster {
        Some(it) if has_logins => Some(state::current(&ctx.observer, ObjectKey::of(it)).await),
        _ => None,
    };
    let (access, deletion) = (
        access.as_deref(),
        user.metadata.deletion_timestamp.is_some(),
    );
    let confirmation =
        match cluster.filter(|_| has_logins || connection == Connection::WithoutLogin) {
            Some(cluster) if deletion => confirm_deletion(ctx, user, cluster, access),
            Some(cluster) if standing != Cluster::NotAllowed => {
                return with_secret(ctx, user, meta, (cluster, standing), access, connection).await;
            }
            _ => PolicySync::Pending,
        };
    // The Secret of a user that is deleted, or that cannot get a login, is not read.
    let observation = Observation {
        meta,
        deletion,
        finalizer: has_finalizer(user),
        login: logins::of_user(user),
        cluster: standing,
        access: ClusterAccess {
            has_logins,
            connection,
            confirmation,
            awaited_window: None,
        },
        refusals: Vec::new(),
        secret: Presence::Missing,
        password: PasswordState::default(),
        next_read: None,
        ignored: Vec::new(),
        restrictions: Restrictions::default(),
    };
    Ok(UserView {
        observation,
        live: None,
        passwords: None,
        connection: Texts::new(),
        followed: None,
        in_use: None,
        inherited: InheritedMetadata::default(),
        in_force: InForce::default(),
    })
}

/// `access` is `None` if the cluster has no logins.
async fn with_secret(
    ctx: &Context,
    user: &RivvenUser,
    meta: Meta,
    (cluster, standing): (&RivvenCluster, Cluster),
    access: Option<&Access>,
    published: Connection,
) -> Result<UserView, ObserveError> {
    let (observer, key, login) = (&ctx.observer, ObjectKey::of(user), logins::of_user(user));
    let turn = turn(ctx, key.uid);
    let mut followed = read_followed(observer, user, turn.max_age).await;
    let live = read_secret(ctx, key, &login, turn.max_own_age()).await?;
    let live = live.as_deref();
    let (inherited, mut refusals) = metadata(observer, user, cluster, live);
    let connection = connection(observer, cluster, &login, live);
    let lacks_ca =
        live.is_none() && broker_tls(observer, cluster).is_some_and(|it| it.authorities.is_none());
    let passwords = live.and_then(|it| passwords(it, &followed));
    let passwords = passwords.as_ref();
    let secret = live.map_or(Presence::Missing, |live| {
        let desired = passwords.map(|it| it.data(&connection));
        presence(observer, key, &inherited, live, desired.as_ref())
    });
    let rotation = passwords.map_or(Rotation::None, |it| rotation(user, it, &followed));
    if let Some(passwords) = passwords {
        if revocation_request(user, Some(passwords)).is_open() {
            // The user has just changed this Secret, and the cached password may be the leaked one.
            let again = read_followed(observer, user, Duration::ZERO).await;
            followed.text = again.text.or(followed.text);
            followed.problem = again.problem.or(followed.problem);
        }
        // The access controller gets the passwords without logins too, so that its first policy has them.
        observer
            .memory
            .update(key.uid, |it| it.passwords = Some(passwords.hashes()));
    }
    let in_use = access.and_then(|it| password_in_policy(it, &login, key.uid));
    let (confirmation, refused_rights) = access
        .map(|it| compare_with_proxy(ctx, user, cluster, it, passwords))
        .unwrap_or_default();
    refusals.extend(refused_rights);
    let observation = Observation {
        meta,
        deletion: false,
        finalizer: has_finalizer(user),
        login,
        cluster: standing,
        access: ClusterAccess {
            has_logins: access.is_some(),
            connection: if lacks_ca {
                Connection::Unknown
            } else {
                published
            },
            confirmation,
            awaited_window: access.and_then(|it| awaited_window(cluster, it)),
        },
        refusals,
        secret,
        password: password_state(user, passwords, in_use.is_some(), &followed, rotation),
        next_read: Some(turn.next_in.min(ctx.resync)),
        ignored: ignored(observer, user, cluster, access.is_some()),
        restrictions: restrictions::observe(user, cluster, access),
    };
    Ok(UserView {
        observation,
        live: live.map(|it| it.object.clone()),
        passwords: passwords.cloned(),
        connection,
        followed: followed.text,
        in_use,
        inherited,
        in_force: InForce::of(observer, user, cluster, access),
    })
}

/// Triggers the access controller until the proxy has dropped the login.
fn confirm_deletion(
    ctx: &Context,
    user: &RivvenUser,
    cluster: &RivvenCluster,
    access: Option<&Access>,
) -> PolicySync {
    let (login, salt) = (logins::of_user(user), logins::salt(ObjectKey::of(user).uid));
    if access.is_none_or(|it| it.has_revoked(&login, &salt)) {
        return PolicySync::Confirmed;
    }
    ctx.access_inputs.send(name_of(&cluster.metadata));
    PolicySync::Pending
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

/// Returns the labels and annotations of the Secret, and why the user's own are refused.
fn metadata(
    observer: &Observer,
    user: &RivvenUser,
    cluster: &RivvenCluster,
    live: Option<&LiveSecret>,
) -> (InheritedMetadata, Vec<Cause>) {
    // An annotation can have a Secret copied, so the cluster's do not reach those of other teams.
    let of_cluster = if cluster.metadata.namespace == user.metadata.namespace {
        inherited_metadata(&observer.caches, ObjectKey::of(cluster)).unwrap_or_default()
    } else {
        InheritedMetadata::default()
    };
    let own = &user.spec.inherited_metadata;
    let invalid = own.problems().into_iter();
    let invalid = invalid.map(|it| Cause::new(Reason::InvalidSpec, it));
    let refused = observer
        .settings
        .allowed
        .refused_of_metadata(own)
        .into_iter();
    let refused = refused.map(|it| Cause::new(Reason::NotAllowedByInstallation, it));
    let refusals: Vec<_> = invalid.chain(refused).collect();
    let inherited = match live {
        _ if refusals.is_empty() => of_cluster.with(own),
        // Other tools may act on what the Secret has, so that stays.
        Some(live) => secret::inherited(&live.object),
        None => of_cluster,
    };
    (inherited, refusals)
}

async fn read_followed(observer: &Observer, user: &RivvenUser, max_age: Duration) -> Followed {
    let Some(source) = &user.spec.password_secret_ref else {
        return Followed::default();
    };
    let namespace = ObjectKey::of(user).namespace;
    let read = read_text(
        &observer.reader,
        namespace,
        &source.name,
        &source.key,
        max_age,
    );
    let text = match read.await {
        Ok(text) if text.len() <= MAX_PASSWORD_BYTES => Ok(secret::trimmed(&text).to_owned()),
        Ok(_) => Err(format!(
            "the password has more than {MAX_PASSWORD_BYTES} bytes"
        )),
        Err(why) => Err(why),
    };
    Followed {
        problem: text
            .as_ref()
            .err()
            .map(|why| format!("passwordSecretRef: {why}")),
        text: text.ok(),
    }
}

fn passwords(live: &LiveSecret, followed: &Followed) -> Option<Passwords> {
    let mut passwords = live.passwords.clone()?;
    // A stored Secret can lack the record of its password's origin.
    passwords.is_followed |=
        passwords.next.is_none() && followed.text.as_ref() == Some(&passwords.current.text);
    Some(passwords)
}

/// `content` is the desired one, if the Secret has a password.
fn presence(
    observer: &Observer,
    user: ObjectKey<'_>,
    inherited: &InheritedMetadata,
    live: &LiveSecret,
    content: Option<&Texts>,
) -> Presence {
    let desired = secret::object(user, inherited);
    let presence = compare_object(&observer.memory, &desired, Some(&live.object), user.uid);
    match (presence, content) {
        // Of the Secrets without this owner, only a restored one is read.
        (Presence::Foreign { .. }, Some(_)) => Presence::Drifted,
        (Presence::Current | Presence::Drifted, None) => Presence::Missing,
        (Presence::Current, Some(content)) if *content != live.data => Presence::Drifted,
        (presence, _) => presence,
    }
}

fn rotation(user: &RivvenUser, passwords: &Passwords, followed: &Followed) -> Rotation {
    let request = user.annotations().load(annotations::ROTATE);
    let is_requested = match &followed.text {
        Some(text) => *text != passwords.next.as_ref().unwrap_or(&passwords.current).text,
        None if passwords.is_followed && user.spec.password_secret_ref.is_none() => true,
        None => request.is_some() && request != passwords.request.as_ref(),
    };
    match &passwords.next {
        _ if is_requested => Rotation::Requested,
        Some(_) => Rotation::Staged,
        None => Rotation::None,
    }
}

fn revocation_request<'a>(
    user: &'a RivvenUser,
    passwords: Option<&'a Passwords>,
) -> RevocationRequest<'a> {
    RevocationRequest {
        requested: user
            .annotations()
            .load(annotations::REVOKE)
            .map(String::as_str),
        recorded: passwords.and_then(|it| it.revocation.as_deref()),
    }
}

fn password_state(
    user: &RivvenUser,
    passwords: Option<&Passwords>,
    is_in_policy: bool,
    followed: &Followed,
    rotation: Rotation,
) -> PasswordState {
    let previous = passwords.and_then(|it| it.previous.as_ref());
    let valid = match passwords {
        Some(_) if previous.is_some() => ValidPasswords::CurrentAndPrevious,
        Some(_) => ValidPasswords::Current,
        None if is_in_policy => ValidPasswords::OnlyInPolicy,
        None => ValidPasswords::None,
    };
    let replacement = match followed.text.as_ref().zip(passwords) {
        _ if followed.problem.is_some() => Replacement::Unusable,
        Some((text, it)) if *text == it.current.text => Replacement::Unchanged,
        _ => Replacement::New,
    };
    let request = revocation_request(user, passwords);
    let revocation = request.decide(valid, replacement);
    let grace = TimeDelta::seconds(user.spec.rotation_grace_seconds.into());
    PasswordState {
        problem: followed.problem.clone(),
        rotation: if revocation.is_due {
            Rotation::Revocation
        } else {
            rotation
        },
        revocation_waits: revocation.awaits_password,
        revoked: request.completed().map(|it| format!("{it:.64}")),
        previous_until: previous
            .map(|it| it.replaced_at.checked_add_signed(grace).unwrap_or_default()),
    }
}

fn ignored(
    observer: &Observer,
    user: &RivvenUser,
    cluster: &RivvenCluster,
    has_logins: bool,
) -> Vec<Ignored> {
    let shared = quotas::of_namespace(cluster, ObjectKey::of(user).namespace);
    let fields = user.spec.quota.map(|_| "quota").into_iter();
    let fields = fields.chain(shared.map(|_| "namespaceQuotas of the RivvenCluster"));
    let quotas = quotas::unenforced(observer, cluster, fields.collect())
        .or_else(|| quotas::unenforced_storage(observer, cluster, &shared));
    let rights = ignored_rights(user, cluster, has_logins);
    rights.into_iter().chain(quotas).collect()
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

/// Returns what the restart that turns logins on waits for.
fn awaited_window(cluster: &RivvenCluster, access: &Access) -> Option<String> {
    let mut waits = cluster.status.iter().flat_map(|it| &it.blocked_by);
    let window = waits.find(|it| it.reason == Reason::OutsideMaintenanceWindow.as_str())?;
    (access.proxy == Proxy::Absent).then(|| window.message.clone())
}

fn password_in_policy(access: &Access, login: &str, uid: &str) -> Option<Verifier> {
    let user = access.written.as_ref()?.policy.users.get(login)?;
    let current = user.passwords.first();
    current.filter(|it| it.salt == logins::salt(uid)).cloned()
}

/// Compares the login with the proxy's, and triggers the access controller if the policy lacks it. Also returns the
/// rights that the user does not get.
fn compare_with_proxy(
    ctx: &Context,
    user: &RivvenUser,
    cluster: &RivvenCluster,
    access: &Access,
    passwords: Option<&Passwords>,
) -> (PolicySync, Vec<Cause>) {
    let (login, written) = (logins::of_user(user), access.written.as_ref());
    let roles = written.filter(|_| !user.spec.roles.is_empty());
    let roles = roles.map(|it| Roles::of(&it.data)).unwrap_or_default();
    let (mut desired, refusals) = logins::user_rights(user, cluster, &roles);
    let Some(passwords) = passwords else {
        return (PolicySync::Pending, refusals);
    };
    desired.passwords = passwords.hashes();
    let namespace = ObjectKey::of(user).namespace;
    desired.namespace = quotas::as_guest(cluster, namespace).map(str::to_owned);
    if written.and_then(|it| it.policy.users.get(&login)) != Some(&desired) {
        ctx.access_inputs.send(name_of(&cluster.metadata));
    }
    (access.confirms(&login, |it| *it == desired), refusals)
}
