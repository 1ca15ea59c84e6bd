//! Keeps other namespaces to the topics and groups that a cluster gives them.

use rivven_fsm::status::{Cause, Reason};

use super::state::has_logins;
use crate::api::RivvenCluster;
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;

/// Returns true if objects in `namespace` can get rights on this name or pattern.
pub(crate) fn is_given(cluster: &RivvenCluster, namespace: &str, name: &str) -> bool {
    ObjectKey::of(cluster).namespace == namespace || cluster.spec.auth.rbac.gives(namespace, name)
}

/// Returns true if the operator, which has all rights, must act for `namespace` only within its
/// names. In audit mode it refuses nothing that worked before.
pub(crate) fn is_confined(caches: &Caches, cluster: &RivvenCluster, namespace: &str) -> bool {
    let key = ObjectKey::of(cluster);
    key.namespace != namespace && cluster.auth().enforces_rules() && has_logins(caches, key)
}

/// Returns true if a `RivvenTopic` in `namespace` must leave the topic alone because of its name.
pub(crate) fn is_withheld(
    caches: &Caches,
    cluster: &RivvenCluster,
    namespace: &str,
    topic: &str,
) -> bool {
    is_confined(caches, cluster, namespace) && !is_given(cluster, namespace, topic)
}

/// `kind` is `topic` or `group`.
pub(crate) fn refusal(cluster: &RivvenCluster, namespace: &str, kind: &str, name: &str) -> Cause {
    let given = cluster.spec.auth.rbac.names_of(namespace).join(", ");
    let message = format!(
        "{kind} {name} is not among the names that the cluster gives namespace {namespace} ({given:.200}): use one of those names, or add this one to auth.rbac.names of the RivvenCluster"
    );
    Cause::new(Reason::NameNotAllowed, message)
}

/// The same for a `RivvenTopic`, whose name at the broker is immutable.
pub(crate) fn refusal_of_topic(cluster: &RivvenCluster, namespace: &str, name: &str) -> Cause {
    let Cause {
        reason, message, ..
    } = refusal(cluster, namespace, "topic", name);
    let how = "topicName cannot change, so another name needs a new RivvenTopic";
    Cause::new(reason, format!("{message}; {how}"))
}
