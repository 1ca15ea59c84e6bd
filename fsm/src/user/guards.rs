//! The guards on a user's Secret and on its deletion.

use rivven_contract::versions::NEWEST;

use super::observation::{Connection, Observation};
use crate::facts::{Cluster, Presence};
use crate::reconcile::Group;
use crate::status::{Cause, Reason};

/// Returns what keeps the operator from writing the user's Secret. A broker that is down does not, so
/// that it starts with the current passwords.
pub(super) fn secret_obstacle(observed: &Observation) -> Option<Cause> {
    obstacle(observed).filter(|it| Group::Secret.is_on(it.reason))
}

fn obstacle(observed: &Observation) -> Option<Cause> {
    // A client takes a Secret without a CA as the instruction to use plaintext.
    let is_known = observed.access.connection != Connection::Unknown;
    let is_supported = observed.access.has_logins || observed.access.is_open();
    match &observed.cluster {
        Cluster::Ready { .. } if !is_known => {
            let message = "the cluster's ConfigMap does not say how to connect yet; if the cluster is paused, resume it";
            return Some(Cause::new(Reason::ClusterNotReady, message));
        }
        Cluster::Ready { .. } if !is_supported => {
            let message = format!(
                "the brokers of this cluster check logins themselves, so the operator cannot add one: add the user to the Secret in auth.scramSecretName, or use a RivvenCluster of version {NEWEST}"
            );
            return Some(Cause::new(Reason::AuthenticationOff, message));
        }
        Cluster::Ready { .. } | Cluster::NotReady { .. } | Cluster::Stopped { .. }
            if is_known && is_supported => {}
        cluster => return Some(cluster.describe(&observed.meta, "users")),
    }
    match &observed.secret {
        Presence::Foreign { owner } => Some(Cause::new(
            Reason::NameCollision,
            format!(
                "the Secret that this user needs belongs to {owner}; rename this user, or delete that object"
            ),
        )),
        secret => secret.obstacle("Secret"),
    }
}

/// Returns why the proxy may still have the login of a deleted user.
pub(super) fn deletion_obstacle(observed: &Observation) -> Option<Cause> {
    let login = &observed.login;
    let obstacle = match &observed.cluster {
        Cluster::Missing | Cluster::Terminating => None,
        Cluster::Unknown { .. } => Some(observed.cluster.standing("users")),
        _ if !observed.access.has_logins => None,
        _ => {
            (observed.access.confirmation).obstacle(&format!("the revocation of the login {login}"))
        }
    };
    obstacle.filter(|it| Group::Deletion.is_on(it.reason))
}
