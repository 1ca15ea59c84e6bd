//! The builder of user observations.

use rivven_fsm::access::PolicySync;
use rivven_fsm::facts::{Cluster, Presence};
use rivven_fsm::reconcile::Meta;
use rivven_fsm::user::{ClusterAccess, Connection, Observation, PasswordState, Restrictions};

/// A new user on a cluster where no proxy checks the logins.
pub fn new_user(login: &str, cluster: Cluster) -> Observation {
    Observation {
        meta: Meta::default(),
        deletion: false,
        finalizer: false,
        login: login.to_owned(),
        cluster,
        access: ClusterAccess {
            has_logins: false,
            connection: Connection::WithLogin,
            confirmation: PolicySync::Pending,
            awaited_window: None,
        },
        refusals: Vec::new(),
        secret: Presence::Missing,
        password: PasswordState::default(),
        next_read: None,
        ignored: Vec::new(),
        restrictions: Restrictions::default(),
    }
}
