//! Builds the status of a user.

use chrono::{DateTime, Utc};
use kube::ResourceExt;
use rivven_fsm::status::Status;

use super::observe::UserView;
use crate::api::{BlockedBy, RivvenUser, RivvenUserStatus};
use crate::k8s::write::status::new_conditions;
use crate::names;

pub(super) fn build(
    user: &RivvenUser,
    view: &UserView,
    decided: &Status,
    now: DateTime<Utc>,
) -> RivvenUserStatus {
    RivvenUserStatus {
        phase: Some(decided.phase()),
        reason: Some(decided.reason().as_str().to_owned()),
        message: Some(decided.message().to_owned()),
        observed_generation: user.metadata.generation,
        username: Some(view.observation.login.clone()),
        secret_name: (view.passwords.as_ref()).map(|_| names::user_secret(&user.name_any())),
        rights: view.in_force.rights.clone(),
        quota: view.in_force.quota,
        namespace_quota: view.in_force.namespace_quota,
        forwarder_image: view.in_force.forwarder_image.clone(),
        needs_client_certificate: view.in_force.needs_client_certificate,
        conditions: new_conditions(user, decided, now),
        blocked_by: BlockedBy::list(decided.blocked_by()),
    }
}
