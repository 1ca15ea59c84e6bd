//! Observes what refuses or delays the requests of a user.

use rivven_fsm::user::{Delay, Restrictions};

use crate::api::{RivvenCluster, RivvenUser};
use crate::k8s::key::ObjectKey;
use crate::memory::Access;
use crate::shared::access::{logins, quotas};
use crate::shared::summary::refusal_of_records;

/// `access` is `None` if the cluster has no logins.
pub(super) fn observe(
    user: &RivvenUser,
    cluster: &RivvenCluster,
    access: Option<&Access>,
) -> Restrictions {
    let guest = quotas::as_guest(cluster, ObjectKey::of(user).namespace);
    let usage = access.zip(guest).and_then(|(it, guest)| it.usage(guest));
    Restrictions {
        // In the cluster's own namespace, the cluster says so.
        broker_refusal: guest.and_then(|_| refusal_of_records(cluster)),
        reached_storage: usage.and_then(|it| it.reached_storage()),
        reached_partitions: usage.and_then(|it| it.reached_partitions()),
        delays: access
            .and_then(|it| delays(it, &logins::of_user(user)))
            .unwrap_or_default(),
    }
}

fn delays(access: &Access, login: &str) -> Option<Vec<Delay>> {
    let policy = &access.confirmed.as_ref()?.policy;
    let user = policy.users.get(login)?;
    let shared = user
        .namespace
        .as_ref()
        .and_then(|it| policy.namespaces.get(it));
    let delays = access
        .limited_logins
        .get(login)?
        .iter()
        .map(|direction| Delay {
            direction: direction.as_str(),
            own: user.quota.get(direction).map(|it| it.get()),
            shared: shared.and_then(|it| it.get(direction)).map(|it| it.get()),
        });
    Some(delays.collect())
}
