//! Observes what Kubernetes has of a cluster, besides its pods and claims.

use rivven_fsm::change::Choice;
use rivven_fsm::cluster::{Object, Objects};
use rivven_fsm::facts::{Presence, StatefulSet};

use crate::cluster::observe::basis::Basis;
use crate::cluster::observe::dependents::list_dependents;
use crate::cluster::observe::namespaces;
use crate::cluster::optional::Optional;
use crate::cluster::resolve::objects::DesiredObjects;
use crate::cluster::revision::Revision;

pub(super) fn observe(
    basis: &Basis<'_>,
    choice: &Choice<Revision>,
    desired: &DesiredObjects,
    compared: Vec<(Object, Presence)>,
) -> Objects {
    let (caches, memory, live) = (&basis.observer.caches, &basis.observer.memory, basis.live);
    let cluster = live.cluster;
    let optional = Optional {
        memory,
        cluster,
        desired: &desired.objects,
    };
    let dependents = live.deletion().map(|_| list_dependents(caches, cluster));
    Objects {
        compared: optional.with_refusals(compared),
        stateful_set: live.stateful_set.clone().map(|set| StatefulSet {
            last_good: choice.can_roll_back,
            outdated: desired.outdated.clone(),
            ..set
        }),
        dependents: dependents.unwrap_or_default(),
        namespaces: namespaces::observe(caches, cluster),
    }
}
