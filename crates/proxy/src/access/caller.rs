//! Judges one client by the policy of one moment.

use std::net::IpAddr;
use std::sync::Arc;

use rivven_broker_client::access::{Mode, RESTORE, Right};
use rivven_protocol::{Request, Response};

use super::gate::Gate;
use super::needs::Need;
use super::passwords;
use super::policy::InForce;
use super::producers::Owner;
use crate::frames::error;
use crate::log::printable;
use crate::metrics::Counter;
use crate::workarounds::Client;

pub(crate) const LOGIN_REQUIRED: &str =
    "AUTHENTICATION_REQUIRED: log in with SCRAM-SHA-256, as a RivvenUser of this cluster";
pub(super) const NO_POLICY: &str = "AUTHENTICATION_REQUIRED: the proxy has no valid access policy and refuses everybody: see its log";

pub(crate) struct Caller<'a> {
    /// `None` without logins: everything is allowed.
    pub(super) rules: Option<(&'a Gate, Arc<InForce>)>,
    pub(super) name: Option<Arc<str>>,
    pub(super) address: IpAddr,
}

impl Caller<'_> {
    pub(crate) fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    pub(crate) fn name_or_address(&self) -> String {
        self.name()
            .map_or_else(|| self.address.to_string(), str::to_owned)
    }

    /// The guest namespace of the login.
    pub(crate) fn namespace(&self) -> Option<&str> {
        let (_, in_force) = self.rules.as_ref()?;
        in_force
            .policy
            .users
            .get(self.name()?)?
            .namespace
            .as_deref()
    }

    pub(crate) fn client(&self) -> Client {
        let name = self.name_or_address();
        // No login has a space in its name.
        let namespace = self.namespace().map(|it| format!("namespace {it}"));
        Client {
            tenant: namespace.unwrap_or_else(|| name.clone()),
            name,
        }
    }

    pub(crate) fn is_restore(&self) -> bool {
        let generated = self.name().and_then(|it| it.split_once(':'));
        generated.is_some_and(|(kind, _)| kind == RESTORE)
    }

    pub(crate) fn owner(&self) -> Option<Owner<'_>> {
        let (_, in_force) = self.rules.as_ref()?;
        Some(Owner {
            key: &in_force.key,
            name: self.name()?,
        })
    }

    fn is_enforced(&self) -> bool {
        self.rules.as_ref().is_some_and(|(_, in_force)| {
            let is_audited_user = in_force.status.audit_rules && self.name.is_some();
            in_force.policy.mode != Mode::Audit && !is_audited_user
        })
    }

    pub(crate) fn must_log_in(&self) -> bool {
        self.is_enforced() && self.name.is_none()
    }

    pub(crate) fn sees_everything(&self) -> bool {
        self.may(Need::Admin)
    }

    pub(crate) fn has(&self, need: Need) -> bool {
        let Some((_, in_force)) = &self.rules else {
            return true;
        };
        let policy = &in_force.policy;
        self.owner().is_some_and(|user| match need {
            Need::Login => true,
            Need::Admin => policy.is_admin(user.name),
            Need::Topic(right, topic) => policy.allows_topic(user.name, right, topic),
            Need::Group(right, group) => policy.allows_group(user.name, right, group),
            Need::Producer => policy.allows_some_topic(user.name, Right::Write),
            Need::ProducerId(id) => policy.is_admin(user.name) || user.owns(id),
        })
    }

    /// Whether a request with this need would be served.
    pub(crate) fn may(&self, need: Need) -> bool {
        !self.is_enforced() || self.has(need)
    }

    /// Reports what the caller lacks, and returns the answer if the request must be refused.
    pub(crate) fn refusal(&self, needs: &[Need]) -> Option<Response> {
        let (gate, in_force) = self.rules.as_ref()?;
        let policy = &in_force.policy;
        let mut missing = needs.iter().copied().filter(|need| !self.has(*need));
        let first = missing.next()?;
        let mode = if self.is_enforced() {
            Mode::Enforce
        } else {
            Mode::Audit
        };
        let record = |need| {
            gate.refusals
                .record(self.name.clone(), self.address, need, mode);
        };
        let count = |counter| {
            let topic = if let Need::Topic(_, topic) = first {
                topic
            } else {
                ""
            };
            let is_known = policy.topics.contains_key(topic);
            gate.metrics
                .add(self.name(), topic, is_known, &[(counter, 1)]);
        };
        record(first);
        if mode == Mode::Audit {
            missing.for_each(record);
            count(Counter::Audited);
            return None;
        }
        count(Counter::Refused);
        Some(match self.name() {
            Some(user) => error(message(
                user,
                first,
                !passwords::of(in_force, user).is_empty(),
            )),
            None if in_force.status.policy.is_none() => error(NO_POLICY),
            None => error(LOGIN_REQUIRED),
        })
    }

    /// For an additional check of a request, which an audit must not count twice.
    pub(crate) fn enforced_refusal(&self, needs: &[Need]) -> Option<Response> {
        self.is_enforced().then(|| self.refusal(needs))?
    }

    pub(crate) fn log_if_administrative(&self, request: &Request) {
        let (kind, name) = match request {
            Request::CreateTopic { name, .. } => ("CreateTopic", name.as_str()),
            Request::DeleteTopic { name } => ("DeleteTopic", name.as_str()),
            Request::DeleteRecords { topic, .. } => ("DeleteRecords", topic.as_str()),
            Request::AlterTopicConfig { topic, .. } => ("AlterTopicConfig", topic.as_str()),
            Request::CreatePartitions { topic, .. } => ("CreatePartitions", topic.as_str()),
            Request::DeleteGroup { consumer_group } => ("DeleteGroup", consumer_group.as_str()),
            Request::AlterQuotas { .. } => ("AlterQuotas", "cluster"),
            _ => return,
        };
        if self.rules.is_some() {
            tracing::info!(user = self.name(), address = %self.address, "{kind} {}", printable(name));
        }
    }
}

/// Clients decide by the words in capitals whether to retry.
fn message(user: &str, need: Need, has_password: bool) -> String {
    const ACLS: &str = "grant it in spec.acls of the RivvenTopic, or with a role; if it is there, check that the RivvenTopic is Ready";
    match need {
        Need::Topic(Right::Create, topic) => format!(
            "TOPIC_AUTHORIZATION_FAILED: user {user} may not Create topic {}: create it with a RivvenTopic, or grant the right with a role",
            printable(topic)
        ),
        Need::Topic(right, topic) => format!(
            "TOPIC_AUTHORIZATION_FAILED: user {user} may not {right:?} topic {}: {ACLS}",
            printable(topic)
        ),
        Need::Group(right, group) if !has_password => format!(
            "GROUP_AUTHORIZATION_FAILED: user {user} may not {right:?} group {}: without a RivvenUser, a certificate gets only the group of its own name, if spec.acls of a RivvenTopic names it and no user, sink or other namespace has that name",
            printable(group)
        ),
        Need::Group(right, group) => format!(
            "GROUP_AUTHORIZATION_FAILED: user {user} may not {right:?} group {}: grant it in spec.groups of the RivvenUser, or with a role",
            printable(group)
        ),
        Need::Login | Need::Admin => format!(
            "CLUSTER_AUTHORIZATION_FAILED: user {user} needs admin in spec.roles of the RivvenUser"
        ),
        Need::Producer => {
            format!("CLUSTER_AUTHORIZATION_FAILED: user {user} may not Write any topic: {ACLS}")
        }
        // Also has the broker's words for an id from before a restart, on which clients get a new one.
        Need::ProducerId(id) => format!(
            "TRANSACTIONAL_ID_AUTHORIZATION_FAILED: user {user} does not own producer id {id} (UNKNOWN_PRODUCER_ID): create a new producer"
        ),
    }
}
