//! The name and the rights of each login: of users, and of the pods that the operator runs.

use kube::Resource;
use rivven_broker_client::access::Right::{self, Alter, Create, Delete, Describe, Read, Write};
use rivven_broker_client::access::{RESTORE, User};
use rivven_broker_client::scram;
use rivven_fsm::access::{PolicySync, Proxy};
use rivven_fsm::status::{Cause, Reason};
use sha2::{Digest, Sha256};

use super::roles::{Roles, add_rights, grant};
use super::{quotas, state, tenants};
use crate::api::backup::TopicChoice;
use crate::api::connectors::{SinkConnector, SourceConnector};
use crate::api::{RivvenBackup, RivvenCluster, RivvenConnect, RivvenRestore, RivvenUser};
use crate::k8s::caches::Caches;
use crate::k8s::changes::name_of;
use crate::k8s::key::ObjectKey;
use crate::names;
use crate::reconcile::{Context, Reconciler};
use crate::shared::accepted_connect::in_force;
use crate::shared::archive_job::running_spec;
use crate::shared::cluster_ref::allows;

/// The fewest that clients accept. More would slow down each connection, and protect no generated
/// password better.
pub(crate) const ROUNDS: u32 = *scram::ROUNDS.start();
const SALT_BYTES: usize = 16;
/// Whoever may move the offsets of a group that is listed for it may also delete them.
const ON_OWN_GROUP: &[Right] = &[Read, Delete];
const CHECKPOINTS: &str = "rivven-connect-state";

/// All passwords of an object have one salt, so that two can be valid at once.
pub(crate) fn salt(uid: &str) -> Vec<u8> {
    Sha256::digest(uid)[..SALT_BYTES].to_vec()
}

pub(crate) fn of_user(user: &RivvenUser) -> String {
    let ObjectKey {
        namespace, name, ..
    } = ObjectKey::of(user);
    if user.spec.cluster_ref.target(namespace).0 == namespace {
        name.to_owned()
    } else {
        format!("{namespace}.{name}")
    }
}

pub(crate) fn with_own_group(login: &str) -> User {
    let mut user = User::default();
    grant(&mut user.groups, login, ON_OWN_GROUP);
    user
}

/// Returns the rights that a user gets, and the refusals of those that it does not.
pub(crate) fn user_rights(
    object: &RivvenUser,
    cluster: &RivvenCluster,
    roles: &Roles,
) -> (User, Vec<Cause>) {
    let (namespace, spec) = (ObjectKey::of(object).namespace, &object.spec);
    let mut user = User {
        quota: quotas::limits(spec.quota.unwrap_or_default()),
        ..User::default()
    };
    let mut refusals = Vec::new();
    let own_group = [of_user(object)];
    for group in spec.groups.as_deref().unwrap_or(&own_group) {
        if tenants::is_given(cluster, namespace, group) {
            grant(&mut user.groups, group, ON_OWN_GROUP);
        } else if spec.groups.is_some() && refusals.is_empty() {
            refusals.push(tenants::refusal(cluster, namespace, "group", group));
        }
    }
    for role in &spec.roles {
        let why = if namespace != ObjectKey::of(cluster).namespace {
            "is only for users in the cluster's namespace; remove it, and use acls of the topics"
        } else if roles.assign(role, &mut user) {
            continue;
        } else {
            "does not exist; use admin, producer, consumer or read-only, or define it in the cluster's auth.rbac.configMapName"
        };
        refusals.push(Cause::new(
            Reason::InvalidSpec,
            format!("roles: {role} {why}"),
        ));
    }
    // Without rules, the user lacks nothing.
    refusals.retain(|_| cluster.auth().has_rules());
    (user, refusals)
}

/// A kind whose pods get a generated login.
pub(crate) trait Client: Resource + Sized {
    const PREFIX: &str;
    /// Its pods are in the cluster's namespace, and mount their password from the access Secret.
    const MOUNTS_PASSWORD: bool = true;

    fn login(&self) -> String {
        format!("{}:{}", Self::PREFIX, ObjectKey::of(self).name)
    }

    /// Returns the least rights with which it works, or `None` if it no longer needs a login.
    fn rights(&self, cluster: &RivvenCluster) -> Option<User>;

    /// Returns the object as its pods run, if that may differ from its spec.
    fn in_force(&self, _: &Caches) -> Option<Self> {
        None
    }

    /// Returns its rights on this cluster: those of the running pods, and those of the pods that the spec asks
    /// for, which need theirs before they start.
    fn rights_on(&self, caches: &Caches, cluster: &RivvenCluster) -> Option<User>
    where
        Self: Reconciler,
    {
        let (key, running) = (ObjectKey::of(cluster), self.in_force(caches));
        let forms = running.iter().chain([self]);
        let using = forms.filter(|it| it.cluster() == Some((key.namespace, key.name)));
        using
            .filter_map(|it| it.rights(cluster))
            .reduce(|mut all, more| {
                add_rights(&mut all, more);
                all
            })
    }
}

/// Returns the key of a generated password in the access Secret.
pub(crate) fn password_key(login: &str) -> String {
    login.replacen(':', ".", 1)
}

/// The salt of a generated login changes with its password.
pub(crate) fn generated_salt(seed: &str, login: &str, uid: &str) -> Vec<u8> {
    state::derive(seed, &format!("salt {login} {uid}"))[..SALT_BYTES].to_vec()
}

/// Returns whether the object's pods can start, and asks the access controller for what they lack.
/// The pods may use another `cluster` than the spec names.
pub(crate) async fn confirmation<K: Client + Reconciler>(
    ctx: &Context,
    object: &K,
    cluster: Option<(&str, &str)>,
) -> PolicySync {
    let (caches, key) = (&ctx.observer.caches, ObjectKey::of(object));
    let found = cluster.and_then(|(namespace, name)| caches.clusters.get(namespace, name));
    let cluster = found.as_ref().and_then(|found| found.0.as_ref().ok());
    let applies = |cluster: &&RivvenCluster| {
        object.meta().deletion_timestamp.is_none()
            && allows(cluster, key.namespace)
            && state::has_logins(caches, ObjectKey::of(*cluster))
    };
    let Some(cluster) = cluster.filter(applies) else {
        return PolicySync::Confirmed;
    };
    let access = state::current(&ctx.observer, ObjectKey::of(cluster)).await;
    let (login, rights, written) = (
        object.login(),
        object.rights_on(caches, cluster),
        access.written.as_ref(),
    );
    let salt = written.map(|it| generated_salt(it.seed(), &login, key.uid));
    let is_desired = |user: &User| {
        (rights.as_ref()).is_some_and(|it| (&it.topics, &it.groups) == (&user.topics, &user.groups))
            && user.passwords.first().map(|it| &it.salt) == salt.as_ref()
    };
    let confirmation = access.confirms(&login, is_desired);
    let user = written.and_then(|it| it.policy.users.get(&login));
    if !user.map_or(rights.is_none(), is_desired) && confirmation != PolicySync::LeftOut {
        ctx.access_inputs.send(name_of(&cluster.metadata));
    }
    // While the broker is down, a backup must still be suspended or record its result.
    if rights.is_none() || access.proxy == Proxy::Absent {
        return PolicySync::Confirmed;
    }
    confirmation
}

fn included(topics: &TopicChoice) -> impl Iterator<Item = &str> {
    let all = topics.include.is_empty().then_some("*");
    topics.include.iter().map(String::as_str).chain(all)
}

impl Client for RivvenBackup {
    const PREFIX: &str = "backup";

    fn in_force(&self, caches: &Caches) -> Option<Self> {
        let key = ObjectKey::of(self);
        let spec = running_spec(caches, key, &names::backup(key.name))?;
        Some(Self {
            spec,
            ..self.clone()
        })
    }

    fn rights(&self, _: &RivvenCluster) -> Option<User> {
        let mut user = User::default();
        for pattern in included(&self.spec.topics) {
            grant(&mut user.topics, pattern, &[Read]);
        }
        grant(&mut user.topics, &format!("{CHECKPOINTS}.*"), &[Read]);
        // A backup reports the topics that it leaves out.
        grant(&mut user.topics, "*", &[Describe]);
        grant(&mut user.groups, "*", &[Describe]);
        Some(user)
    }
}

impl Client for RivvenRestore {
    const PREFIX: &str = RESTORE;

    fn in_force(&self, caches: &Caches) -> Option<Self> {
        let key = ObjectKey::of(self);
        let spec = running_spec(caches, key, &names::publish(key.name))?;
        Some(Self {
            spec,
            ..self.clone()
        })
    }

    fn rights(&self, _: &RivvenCluster) -> Option<User> {
        let (spec, status, mut user) = (&self.spec, self.status.as_ref(), User::default());
        if status.is_some_and(|it| {
            it.finished.is_some() && it.observed_generation == self.metadata.generation
        }) {
            return None;
        }
        let (on_topics, on_groups): (&[Right], &[Right]) = if spec.dry_run {
            (&[Read], &[])
        } else {
            (&[Read, Write, Create, Alter], &[Read])
        };
        let kept = included(&spec.topics).filter(|name| !spec.rename.contains_key(*name));
        for pattern in kept.chain(spec.rename.values().map(String::as_str)) {
            grant(&mut user.topics, pattern, on_topics);
        }
        // Only the archive has the names of the groups.
        grant(&mut user.groups, "*", on_groups);
        Some(user)
    }
}

impl Client for RivvenConnect {
    const PREFIX: &str = "connect";
    const MOUNTS_PASSWORD: bool = false;

    fn in_force(&self, caches: &Caches) -> Option<Self> {
        in_force(caches, self)
    }

    fn login(&self) -> String {
        let ObjectKey {
            namespace, name, ..
        } = ObjectKey::of(self);
        format!("{}:{namespace}.{name}", Self::PREFIX)
    }

    fn rights(&self, cluster: &RivvenCluster) -> Option<User> {
        let mut user = User::default();
        for source in self.spec.enabled_sources() {
            add_source(&mut user, source);
        }
        for sink in self.spec.enabled_sinks() {
            add_sink(&mut user, sink);
        }
        let namespace = ObjectKey::of(self).namespace;
        for grants in [&mut user.topics, &mut user.groups] {
            grants.retain(|name, _| tenants::is_given(cluster, namespace, name));
        }
        Some(user)
    }
}

pub(crate) fn add_source(user: &mut User, source: &SourceConnector) {
    if !matches!(&*source.connector, "postgres-cdc" | "mysql-cdc") {
        return grant(&mut user.topics, &source.topic, &[Write, Create]);
    }
    let config = &source.config;
    let routing =
        (source.topic_routing.as_deref()).or_else(|| config.get("topic_routing")?.as_str());
    let routed = routing.map(|pattern| {
        let placeholders = ["{database}", "{schema}", "{table}"].iter();
        placeholders.fold(pattern.to_owned(), |pattern, it| pattern.replace(it, "*"))
    });
    let checkpoints = format!("{CHECKPOINTS}.{}.*", source.name);
    let typed = source
        .captured_tables()
        .iter()
        .map(|it| it.topic.as_deref());
    let untyped = ["tables", "include_tables"]
        .iter()
        .filter_map(|key| config.get(*key)?.as_array());
    let of_tables = typed.chain(untyped.flatten().map(|it| it["topic"].as_str()));
    let others = [Some(&*source.topic), Some(&checkpoints), routed.as_deref()];
    for topic in of_tables.chain(others).flatten() {
        // The source reads its records back, to notice if the broker has lost some.
        grant(&mut user.topics, topic, &[Read, Write, Create]);
    }
}

pub(crate) fn add_sink(user: &mut User, sink: &SinkConnector) {
    for topic in &sink.topics {
        grant(&mut user.topics, topic, &[Read]);
    }
    if let Some(topic) = &sink.dead_letter_topic {
        grant(&mut user.topics, topic, &[Write, Create]);
    }
    grant(&mut user.groups, &sink.consumer_group, &[Read]);
}
