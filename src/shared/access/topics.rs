//! The access rules of a topic, as the proxy gets them.

use rivven_broker_client::access::{EVERYBODY, Grants, Mode, Policy, Right};
use rivven_fsm::access::TopicRules;
use rivven_fsm::status::{Cause, Reason};

use super::tenants;
use crate::api::topic::{AclOperation, TopicAcl};
use crate::api::{RivvenCluster, RivvenTopic};
use crate::k8s::key::ObjectKey;
use crate::memory::Access;

/// A suggestion compares at most this many logins, because all reconciles share one thread.
const MAX_COMPARED: usize = 200;

/// Returns the rights by login.
pub(crate) fn grants(acls: &[TopicAcl]) -> Grants {
    let mut grants = Grants::new();
    for acl in acls {
        if let Some(login) = login(&acl.principal) {
            let rights = acl.operations.iter().copied().flat_map(rights);
            grants.entry(login.to_owned()).or_default().extend(rights);
        }
    }
    grants
}

/// Also accepts Kafka's spelling, `User:`.
fn login(principal: &str) -> Option<&str> {
    let Some(("user" | "User", login)) = principal.split_once(':') else {
        return (principal == EVERYBODY).then_some(principal);
    };
    (login == EVERYBODY || !login.is_empty() && !login.contains('*')).then_some(login)
}

const fn rights(operation: AclOperation) -> &'static [Right] {
    match operation {
        AclOperation::Read => &[Right::Read],
        AclOperation::Write => &[Right::Write],
        AclOperation::Create => &[Right::Create],
        AclOperation::Delete => &[Right::Delete],
        AclOperation::Alter => &[Right::Alter],
        AclOperation::Describe => &[Right::Describe],
        AclOperation::All => Right::ALL,
    }
}

/// Compares the rules with the last confirmed policy. With the newest one, each change of any topic
/// would change the status of all.
pub(crate) fn observe(access: &Access, cluster: &RivvenCluster, topic: &RivvenTopic) -> TopicRules {
    let (namespace, name) = (ObjectKey::of(topic).namespace, topic.topic_name());
    let acls = &topic.spec.acls;
    let policy = access.confirmed.as_ref().map(|it| &it.policy);
    let refusal = if tenants::is_given(cluster, namespace, &name) {
        let wrong = acls.iter().find(|acl| login(&acl.principal).is_none());
        wrong.map(|TopicAcl { principal, .. }| {
            let message = format!("acls: the principal {principal:?} has no effect; write user:LOGIN, or * for every login");
            Cause::new(Reason::InvalidSpec, message)
        })
    } else {
        Some(tenants::refusal_of_topic(cluster, namespace, &name))
    };
    let is_confirmed = policy.and_then(|it| it.topics.get(&name)) == Some(&grants(acls));
    let team = Some(namespace).filter(|it| *it != ObjectKey::of(cluster).namespace);
    TopicRules {
        are_off: policy.is_some_and(|it| !it.rules && !it.audit_rules),
        are_audited: policy.is_some_and(|it| it.mode == Mode::Audit || it.audit_rules),
        refusal,
        confirmation: access.confirmation(&format!("topic:{name}"), is_confirmed),
        are_required: cluster.auth().enforces_rules(),
        // With `mtls`, every certificate is a login, and the policy does not list them.
        unknown_principal: policy
            .filter(|it| !it.certificates)
            .and_then(|it| unknown_principal(it, acls, team)),
    }
}

/// Describes the first principal that matches no login. `team` is the topic's namespace, unless that is the
/// cluster's.
fn unknown_principal(policy: &Policy, acls: &[TopicAcl], team: Option<&str>) -> Option<String> {
    let mut logins = acls.iter().filter_map(|acl| login(&acl.principal));
    let unknown = logins.find(|it| *it != EVERYBODY && !policy.users.contains_key(*it))?;
    let suggestion = closest_login(policy, unknown, team)
        .map(|login| format!(", or write user:{login} if you meant that login"))
        .unwrap_or_default();
    Some(format!(
        "acls: the principal user:{unknown} matches no login; create its RivvenUser{suggestion}"
    ))
}

/// Suggests only logins of the topic's namespace, because its readers may not see those of other teams.
fn closest_login<'a>(policy: &'a Policy, wanted: &str, team: Option<&str>) -> Option<&'a str> {
    let (_, wanted) = team_and_name(wanted);
    let logins = policy.users.keys().map(String::as_str);
    // Only the logins that the operator generates have a colon.
    let own = logins.filter(|it| !it.contains(':') && team_and_name(it).0 == team);
    let same_name = own.clone().find(|it| team_and_name(it).1 == wanted);
    same_name.or_else(|| {
        own.take(MAX_COMPARED)
            .map(|it| (strsim::osa_distance(team_and_name(it).1, wanted), it))
            .filter(|(edits, _)| *edits <= max_typing_errors(wanted))
            .min()
            .map(|(_, login)| login)
    })
}

/// A more distant login is another application, which must not get the topic by our advice.
fn max_typing_errors(name: &str) -> usize {
    (name.len() / 3).min(2)
}

fn team_and_name(login: &str) -> (Option<&str>, &str) {
    login
        .split_once('.')
        .map_or((None, login), |(team, name)| (Some(team), name))
}
