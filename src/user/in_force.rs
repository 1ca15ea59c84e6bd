//! What the status tells a user about its login. A guest can read neither the cluster nor its policy.

use std::collections::{BTreeMap, BTreeSet};

use rivven_broker_client::access::{EVERYBODY, Mode, Policy, Right};

use crate::api::{ByteCount, GrantedRights, NamespaceQuota, Quota, RivvenCluster, RivvenUser};
use crate::memory::Access;
use crate::observer::Observer;
use crate::shared::access::{logins, quotas};
use crate::shared::broker_tls::broker_tls;

/// Any team can grant rights to a user, and must not be able to make its status too large to write.
const MAX_RESOURCES: usize = 200;

#[derive(Default)]
pub(super) struct InForce {
    pub rights: Vec<GrantedRights>,
    pub quota: Option<Quota>,
    pub namespace_quota: Option<NamespaceQuota>,
    pub forwarder_image: Option<String>,
    pub needs_client_certificate: bool,
}

impl InForce {
    /// `access` is `None` if the cluster has no logins.
    pub(super) fn of(
        observer: &Observer,
        user: &RivvenUser,
        cluster: &RivvenCluster,
        access: Option<&Access>,
    ) -> Self {
        let mut in_force = Self {
            forwarder_image: observer
                .settings
                .backup_image
                .as_ref()
                .map(ToString::to_string),
            needs_client_certificate: broker_tls(observer, cluster)
                .is_some_and(|it| it.is_mutual()),
            ..Self::default()
        };
        let Some(access) = access else {
            in_force.rights = everything();
            return in_force;
        };
        let Some(policy) = access.confirmed.as_ref().map(|it| &it.policy) else {
            // The proxy has not answered this process yet, so the last report stands.
            if let Some(last) = &user.status {
                in_force.rights.clone_from(&last.rights);
                (in_force.quota, in_force.namespace_quota) = (last.quota, last.namespace_quota);
            }
            return in_force;
        };
        let login = logins::of_user(user);
        in_force.rights = rights(policy, &login);
        if let Some(user) = policy.users.get(&login).filter(|_| !access.lacks_quotas) {
            in_force.quota = quotas::reported(&user.quota);
            in_force.namespace_quota = user
                .namespace
                .as_ref()
                .and_then(|it| of_namespace(access, policy, it));
        }
        in_force
    }
}

fn of_namespace(access: &Access, policy: &Policy, namespace: &str) -> Option<NamespaceQuota> {
    let traffic = policy.namespaces.get(namespace).and_then(quotas::reported);
    let guest = policy
        .guests
        .get(namespace)
        .filter(|_| !access.lacks_storage_quotas);
    let quota = NamespaceQuota {
        traffic: traffic.unwrap_or_default(),
        partitions: guest.and_then(|it| it.partitions?.try_into().ok()),
        storage_bytes: guest.and_then(|it| it.storage_bytes).map(ByteCount),
    };
    (quota != NamespaceQuota::default()).then_some(quota)
}

fn everything() -> Vec<GrantedRights> {
    vec![granted("*".to_owned(), Right::ALL)]
}

fn granted<'a>(resource: String, rights: impl IntoIterator<Item = &'a Right>) -> GrantedRights {
    GrantedRights {
        resource,
        operations: rights.into_iter().map(|it| format!("{it:?}")).collect(),
    }
}

fn rights(policy: &Policy, login: &str) -> Vec<GrantedRights> {
    let Some(user) = policy.users.get(login) else {
        return Vec::new();
    };
    if policy.is_admin(login) || policy.mode == Mode::Audit {
        return everything();
    }
    let by_topics = policy.topics.iter().flat_map(|(topic, principals)| {
        let granted = [login, EVERYBODY]
            .into_iter()
            .filter_map(|it| principals.get(it));
        granted.map(move |rights| (topic, rights))
    });
    let topics = user.topics.iter().chain(by_topics).map(|it| ("topic", it));
    let groups = user.groups.iter().map(|it| ("group", it));
    let mut all = BTreeMap::<String, BTreeSet<Right>>::new();
    for (kind, (name, rights)) in topics.chain(groups) {
        all.entry(format!("{kind}:{name}"))
            .or_default()
            .extend(rights);
    }
    let listed = all.into_iter().take(MAX_RESOURCES);
    listed
        .map(|(resource, rights)| granted(resource, &rights))
        .collect()
}
