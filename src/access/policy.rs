//! Collects the logins and the topics' rules of a cluster from the caches.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kube::Resource;
use kube::core::DeserializeGuard;
use rivven_broker_client::access::{Grants, Mode, Policy, User};
use rivven_broker_client::scram::Verifier;
use tokio::task::yield_now;

use super::files::ImportedUsers;
use crate::api::{RivvenCluster, RivvenTopic, RivvenUser};
use crate::k8s::caches::Cache;
use crate::k8s::caches::known::Unknown;
use crate::k8s::key::ObjectKey;
use crate::k8s::secret::Texts;
use crate::memory::Access;
use crate::names;
use crate::observer::Observer;
use crate::reconcile::Reconciler;
use crate::shared::access::certificates::TakenNames;
use crate::shared::access::logins::{self, Client, ROUNDS};
use crate::shared::access::roles::{ROLES_KEY, Roles};
use crate::shared::access::state::{OPERATOR, SEED_KEY, password};
use crate::shared::access::{quotas, tenants, topics};
use crate::shared::acls::drop_largest;
use crate::shared::cluster_ref::allows;
use crate::shared::topic_owner::manages_topic;

/// The capacity of a Secret, less the policy's settings and the operator's login.
const ROOM: usize = (1 << 20) - 1024;

/// Logins or topics by name, each with the namespace that it comes from.
type Entries<T> = BTreeMap<String, (String, T)>;

pub(super) struct Collector<'a> {
    observer: &'a Observer,
    cluster: &'a RivvenCluster,
    key: ObjectKey<'a>,
    /// The written policy, for what cannot be observed now.
    before: &'a Policy,
    seed: &'a str,
    /// The Secret's keys besides the policy.
    data: Texts,
    users: Entries<User>,
    topics: Entries<Grants>,
    /// Entries without a password, which only give a certificate its group.
    certificates: Entries<User>,
    /// The namespaces that have a `RivvenTopic` on the cluster.
    with_topics: BTreeSet<String>,
    /// Where objects of some kind cannot be read.
    unknown: Vec<Unknown>,
    problems: Vec<String>,
}

impl<'a> Collector<'a> {
    pub(super) fn new(
        observer: &'a Observer,
        cluster: &'a RivvenCluster,
        before: &'a Policy,
        seed: &'a str,
        data: Texts,
    ) -> Self {
        Self {
            observer,
            cluster,
            key: ObjectKey::of(cluster),
            before,
            seed,
            data,
            users: Entries::new(),
            topics: Entries::new(),
            certificates: Entries::new(),
            with_topics: BTreeSet::new(),
            unknown: Vec::new(),
            problems: Vec::new(),
        }
    }

    pub(super) async fn add_logins(&mut self) {
        let caches = &self.observer.caches;
        let roles = Roles::of(&self.data);
        self.add_imported(&roles);
        let target = Some((self.key.namespace, self.key.name));
        for found in self.allowed(&caches.users, "", |it| it.cluster() == target) {
            if let Ok(user) = &found.0 {
                self.add_user(user, &roles);
            }
            yield_now().await;
        }
        self.add_clients(&caches.backups).await;
        self.add_clients(&caches.restores).await;
        self.add_clients(&caches.connects).await;
    }

    fn add_imported(&mut self, roles: &Roles) {
        let text = self.data.get(names::USERS_KEY);
        let file = text.and_then(|text| ImportedUsers::parse(text).ok());
        let mut unknown = None;
        for (login, imported) in file.unwrap_or_default().users {
            let mut user = logins::with_own_group(&login);
            user.passwords.push(imported.password_hash);
            for role in &imported.roles {
                if !roles.assign(role, &mut user) {
                    unknown = Some(format!(
                        "auth.scramSecretName: user {login:.63} has the unknown role {role:.63}"
                    ));
                }
            }
            self.users
                .insert(login, (self.key.namespace.to_owned(), user));
        }
        self.problems.extend(unknown);
    }

    fn add_user(&mut self, object: &RivvenUser, roles: &Roles) {
        let (key, login) = (ObjectKey::of(object), logins::of_user(object));
        if object.metadata.deletion_timestamp.is_some() {
            return;
        }
        let mut user = logins::user_rights(object, self.cluster, roles).0;
        // Until this process has read the user's Secret, the written passwords stay valid.
        let read = self.observer.memory.get(key.uid, |it| it.passwords.clone());
        user.passwords = read.unwrap_or_else(|| self.written(&login, &logins::salt(key.uid)));
        // An imported user of this name stays until the object has a password.
        if !user.passwords.is_empty() {
            self.users.insert(login, (key.namespace.to_owned(), user));
        }
    }

    async fn add_clients<K: Client + Reconciler>(&mut self, cache: &Cache<DeserializeGuard<K>>) {
        // The pods of a connect can use another cluster than its spec names.
        for found in self.allowed(cache, K::PREFIX, |_| true) {
            let Ok(object) = &found.0 else { continue };
            let Some(mut user) = object.rights_on(&self.observer.caches, self.cluster) else {
                continue;
            };
            let (key, login) = (ObjectKey::of(object), object.login());
            user.passwords = self.generated(&login, key.uid);
            if K::MOUNTS_PASSWORD {
                let password = password(self.seed, &login, key.uid);
                self.data.insert(logins::password_key(&login), password);
            }
            self.users.insert(login, (key.namespace.to_owned(), user));
            yield_now().await;
        }
    }

    /// Returns the objects of a kind that may use the cluster. Where they cannot be read, it keeps
    /// their written logins, which have this prefix.
    fn allowed<K: Reconciler>(
        &mut self,
        cache: &Cache<DeserializeGuard<K>>,
        prefix: &str,
        is_wanted: impl Fn(&K) -> bool,
    ) -> Vec<Arc<DeserializeGuard<K>>> {
        let (cluster, key) = (self.cluster, self.key);
        let found = self.observer.caches.allowed_on(cache, cluster, is_wanted);
        self.report::<K>(&found.unknown);
        for unknown in &found.unknown {
            let written = self.before.users.iter();
            for (login, user) in written.filter(|(_, user)| !is_certificate(user)) {
                let (kind, name) = login.split_once(':').unwrap_or(("", login));
                let namespace = name.split_once('.').map_or(key.namespace, |it| it.0);
                if kind == prefix && unknown.covers(namespace) && allows(cluster, namespace) {
                    let entry = self.users.entry(login.clone());
                    entry.or_insert_with(|| (namespace.to_owned(), user.clone()));
                }
            }
        }
        found.seen
    }

    /// The cluster itself reports a namespace that is not watched.
    fn report<K: Resource<DynamicType = ()>>(&mut self, unknown: &[Unknown]) {
        self.unknown.extend_from_slice(unknown);
        let unreadable = unknown
            .iter()
            .find(|it| matches!(it, Unknown::Unreadable(_)));
        self.problems.extend(unreadable.map(|it| {
            let (kind, place) = (K::kind(&()), it.place());
            format!("the operator cannot read {kind} objects in {place}, so their rights stay as they are")
        }));
    }

    /// Returns the written passwords of a login, unless they were another object's.
    fn written(&self, login: &str, salt: &[u8]) -> Vec<Verifier> {
        let all = self
            .before
            .users
            .get(login)
            .into_iter()
            .flat_map(|it| &it.passwords);
        all.filter(|it| it.salt == salt).cloned().collect()
    }

    /// Hashes a generated password, unless the written policy has its hash.
    fn generated(&self, login: &str, uid: &str) -> Vec<Verifier> {
        let salt = &logins::generated_salt(self.seed, login, uid);
        let hash = || Verifier::new(&password(self.seed, login, uid), salt, ROUNDS);
        vec![self.written(login, salt).pop().unwrap_or_else(hash)]
    }

    /// A topic's rules apply even if the rest of its spec is refused, so that nothing delays a revocation.
    pub(super) async fn add_topics(&mut self) {
        let (caches, cluster, key) = (&self.observer.caches, self.cluster, self.key);
        let objects = caches.topics_of(cluster);
        self.report::<RivvenTopic>(&objects.unknown);
        for unknown in &objects.unknown {
            let namespace = unknown.namespace().unwrap_or(key.namespace);
            for (name, grants) in &self.before.topics {
                if tenants::is_given(cluster, namespace, name) {
                    self.topics
                        .insert(name.clone(), (namespace.to_owned(), grants.clone()));
                }
            }
        }
        for (namespace, name) in objects.seen {
            yield_now().await;
            self.with_topics.insert(namespace.clone());
            let Some(found) = caches.topics.get(&namespace, &name) else {
                continue;
            };
            let topic = found.unpack().ok();
            let grants = topic.as_ref().map(|it| topics::grants(&it.spec.acls));
            let Some(topic) = topic.or_else(|| found.outline()) else {
                continue;
            };
            let name = topic.topic_name();
            if tenants::is_given(cluster, &namespace, &name)
                && manages_topic(caches, &topic, cluster)
            {
                // A malformed object keeps its written rules.
                let grants = grants.or_else(|| self.before.topics.get(&name).cloned());
                match grants.filter(|it| !it.is_empty()) {
                    Some(grants) => self.topics.insert(name, (namespace, grants)),
                    None => self.topics.remove(&name),
                };
            }
        }
    }

    /// Gives each principal of the collected rules the group of its own name, unless that is taken.
    pub(super) async fn add_certificates(&mut self) {
        let taken = self.taken_names();
        for (namespace, grants) in self.topics.values() {
            // An object that cannot be read may have the name, so then only the written groups stay.
            let is_unknown = self
                .unknown
                .iter()
                .any(|it| it.covers(namespace) || it.covers(self.key.namespace));
            for name in grants.keys().filter(|it| taken.is_free(it)) {
                let gets_group = if is_unknown {
                    self.before.users.get(name).is_some_and(is_certificate)
                } else {
                    taken.belongs_to(namespace, name)
                };
                if gets_group {
                    let entry = (namespace.clone(), logins::with_own_group(name));
                    self.certificates.insert(name.clone(), entry);
                }
            }
            yield_now().await;
        }
    }

    fn taken_names(&self) -> TakenNames<'a> {
        let (caches, cluster) = (&self.observer.caches, self.cluster);
        let mut taken = TakenNames::new(cluster);
        for (login, (namespace, user)) in &self.users {
            taken.add_login(namespace, login, user);
        }
        // A user without a password and a disabled sink have no rights now, but their groups may have offsets.
        let target = Some((self.key.namespace, self.key.name));
        let users = caches.allowed_on(&caches.users, cluster, |it| it.cluster() == target);
        for user in users.seen.iter().flat_map(|it| &it.0) {
            let rights = logins::user_rights(user, cluster, &Roles::default()).0;
            taken.add_login(
                ObjectKey::of(user).namespace,
                &logins::of_user(user),
                &rights,
            );
        }
        let connects = caches.allowed_on(&caches.connects, cluster, |it| it.cluster() == target);
        for connect in connects.seen.iter().flat_map(|it| &it.0) {
            for sink in &connect.spec.sinks {
                taken.add_group(ObjectKey::of(connect).namespace, &sink.consumer_group);
            }
        }
        taken
    }

    /// Fills the policy with what fits, records the rest, and returns the Secret's other keys.
    pub(super) fn finish(mut self, policy: &mut Policy, access: &mut Access) -> Texts {
        self.data.retain(|key, _| {
            [SEED_KEY, ROLES_KEY, names::USERS_KEY].contains(&key.as_str())
                || self.users.contains_key(&key.replacen('.', ":", 1))
        });
        for (namespace, user) in self
            .users
            .values_mut()
            .chain(self.certificates.values_mut())
        {
            user.namespace = quotas::as_guest(self.cluster, namespace).map(str::to_owned);
            let quota = quotas::of_namespace(self.cluster, namespace).unwrap_or_default();
            let limits = quotas::limits(quota.traffic);
            if !limits.is_empty() {
                policy.namespaces.insert(namespace.clone(), limits);
            }
        }
        if policy.rules && policy.mode == Mode::Enforce {
            let with_logins = self.users.values().map(|(namespace, _)| namespace);
            policy.guests = quotas::guests(self.cluster, with_logins.chain(&self.with_topics));
        }
        let of_quotas = serde_json::to_vec(&(&policy.namespaces, &policy.guests));
        let of_quotas = of_quotas.map_or(0, |it| it.len());
        let mut room =
            ROOM.saturating_sub(of_quotas + self.data.values().map(String::len).sum::<usize>());
        let requested = measure("user", &self.users).chain(measure("topic", &self.topics));
        access.left_out = fit(requested, &mut room).into_iter().collect();
        // No spec asks for these groups, so they must not displace a login or a rule.
        access
            .left_out
            .extend(fit(measure("group", &self.certificates), &mut room));
        if let Some(first) = access.left_out.first() {
            let count = access.left_out.len();
            self.problems.push(format!("the logins and rules exceed 1 MiB, so the operator has left out {count} of them, such as {first}"));
        }

        let operator = User {
            admin: true,
            passwords: self.generated(OPERATOR, ""),
            ..User::default()
        };
        policy.users = kept("user", self.users, access);
        policy
            .users
            .extend(kept("group", self.certificates, access));
        policy.users.insert(OPERATOR.to_owned(), operator);
        policy.topics = kept("topic", self.topics, access);
        access.problems.extend(self.problems);
        self.data
    }
}

/// Every other entry of a policy has a password.
fn is_certificate(user: &User) -> bool {
    user.passwords.is_empty()
}

/// Takes `room` for the measured entries that fit, and returns the names of the others.
fn fit<'a>(
    entries: impl Iterator<Item = (&'a str, (usize, String))>,
    room: &mut usize,
) -> Vec<String> {
    let mut sizes = BTreeMap::<&str, Vec<_>>::new();
    for (namespace, entry) in entries {
        sizes.entry(namespace).or_default().push((entry.0, entry));
    }
    let (kept, dropped) = drop_largest(sizes.into_values(), *room);
    *room -= kept.iter().map(|(bytes, _)| bytes).sum::<usize>();
    dropped.into_iter().map(|(_, name)| name).collect()
}

/// Yields the namespace of each entry, its size in the policy, and `KIND:NAME`.
fn measure<'a>(
    kind: &'a str,
    entries: &'a Entries<impl serde::Serialize>,
) -> impl Iterator<Item = (&'a str, (usize, String))> {
    entries.iter().map(move |(name, (namespace, entry))| {
        let bytes = serde_json::to_vec(&(name, entry)).map_or(0, |it| it.len());
        (namespace.as_str(), (bytes, format!("{kind}:{name}")))
    })
}

fn kept<T>(kind: &str, mut entries: Entries<T>, access: &Access) -> BTreeMap<String, T> {
    entries.retain(|name, _| !access.left_out.contains(&format!("{kind}:{name}")));
    let entries = entries.into_iter();
    entries.map(|(name, (_, entry))| (name, entry)).collect()
}
