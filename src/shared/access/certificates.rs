//! Says which certificates get the consumer group of their own name. A name like `billing.example.com` cannot
//! have a `RivvenUser`, so a rule of a topic is all that the operator knows of it.

use std::collections::BTreeSet;

use rivven_broker_client::access::{Right, User};
use rivven_contract::pattern::matches;

use super::tenants;
use crate::api::RivvenCluster;
use crate::k8s::caches::known::{allows, recorded_users};
use crate::k8s::key::ObjectKey;
use crate::names;

/// The names of users, sinks and namespaces. Whoever got such a group could move another consumer's offsets.
pub(crate) struct TakenNames<'a> {
    cluster: &'a RivvenCluster,
    /// The other namespaces that have names on the cluster.
    teams: BTreeSet<String>,
    names: BTreeSet<String>,
    patterns: BTreeSet<String>,
}

impl<'a> TakenNames<'a> {
    pub(crate) fn new(cluster: &'a RivvenCluster) -> Self {
        // `*` counts only for namespaces that use the cluster. Otherwise it would take every name with a dot.
        let mut teams = recorded_users(cluster);
        teams.extend(cluster.spec.allowed_namespaces.iter().cloned());
        teams.extend(cluster.spec.auth.rbac.names.keys().cloned());
        let own = ObjectKey::of(cluster).namespace;
        teams.retain(|it| it != own && it != names::EVERY_NAMESPACE && allows(cluster, it));
        Self {
            cluster,
            teams,
            names: BTreeSet::new(),
            patterns: BTreeSet::new(),
        }
    }

    pub(crate) fn add_login(&mut self, namespace: &str, login: &str, user: &User) {
        self.names.insert(login.to_owned());
        for (group, rights) in &user.groups {
            if rights.contains(&Right::Read) {
                self.add_group(namespace, group);
            }
        }
    }

    pub(crate) fn add_group(&mut self, namespace: &str, group: &str) {
        if !tenants::is_given(self.cluster, namespace, group) {
            return;
        }
        if !group.contains('*') {
            self.names.insert(group.to_owned());
        } else if group != "*" && namespace == ObjectKey::of(self.cluster).namespace {
            // A right on all groups claims none. A team's patterns lie within its names, which only its own
            // topics can hand out, and comparing thousands of them would delay everybody's revocations.
            self.patterns.insert(group.to_owned());
        }
    }

    /// Returns true if no user and no sink has this name, and a certificate can have it.
    pub(crate) fn is_free(&self, name: &str) -> bool {
        !name.contains([':', '*'])
            && !self.names.contains(name)
            && !self.patterns.iter().any(|it| matches(it, name))
    }

    /// Returns true if the cluster gives the name to `namespace`, and to no other team.
    pub(crate) fn belongs_to(&self, namespace: &str, name: &str) -> bool {
        let has_name = |namespace: &str| tenants::is_given(self.cluster, namespace, name);
        has_name(namespace) && !self.teams.iter().any(|it| it != namespace && has_name(it))
    }
}
