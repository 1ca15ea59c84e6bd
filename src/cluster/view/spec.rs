//! Reads the values of the spec in force, and what has become of the requested one.

use std::time::Duration;

use kube::ResourceExt;
use rivven_fsm::change::{Choice, Workload};
use rivven_fsm::cluster::{self as fsm, AdmissionState, Spec};
use rivven_fsm::facts::Broker;

use crate::annotations::{self, Annotations};
use crate::cluster::observe::basis::Basis;
use crate::cluster::observe::cluster::policy;
use crate::cluster::observe::ignored;
use crate::cluster::resolve::default_image::single_broker_edit;
use crate::cluster::resolve::workload::BrokerPods;
use crate::cluster::revision::Revision;
use crate::shared::accepted_spec::accepted_spec;

pub(super) fn observe(
    pods: &BrokerPods<'_>,
    choice: &Choice<Revision>,
    brokers: &[Broker],
    storage_bytes: u64,
) -> Spec {
    let (cluster, requested) = (pods.live.cluster, &pods.live.requested);
    let spec = &choice.in_force.as_ref().unwrap_or(requested).spec;
    Spec {
        paused: cluster.spec.paused,
        stopped: cluster.spec.stopped,
        adopt_volumes: cluster.annotations().load(annotations::ADOPT_VOLUMES),
        windows: spec.windows(),
        min_ready: Duration::from_secs(spec.min_ready_seconds.into()),
        replicas: spec.replicas,
        rebalance: spec.rebalance,
        scale_in: policy(spec.storage.scale_in_policy),
        storage_bytes,
        auto_expand: spec.auto_expand(),
        capabilities: match &choice.in_force {
            Some(in_force) => in_force.as_reported(brokers),
            None => requested.capabilities(),
        },
    }
}

pub(super) fn admission(
    basis: &Basis<'_>,
    choice: &Choice<Revision>,
    kept_size: Option<String>,
) -> AdmissionState {
    let Basis { observer, live, .. } = basis;
    let next = choice.in_force.as_ref().unwrap_or(&live.requested);
    let single = live
        .history
        .accepted
        .as_ref()
        .filter(|it| !it.capabilities().clustering);
    // While the requested spec is refused, no guard looks at the one that runs.
    let running = choice
        .admission
        .refusals()
        .first()
        .and_then(|_| accepted_spec(&observer.caches, live.key));
    let not_allowed = running.map(|it| {
        observer
            .settings
            .refused_of_cluster(live.key.namespace, &it)
    });
    AdmissionState {
        outcome: choice.admission.clone(),
        is_held_by_check: choice.is_held_by_check(),
        notes: choice.notes.clone(),
        kept_size,
        lost_safeguards: single
            .and_then(|it| fsm::admission::lost_safeguards(it.spec.release(), next.spec.release())),
        single_broker_edit: single_broker_edit(&live.cluster.spec),
        size_without_unit: live.cluster.spec.size_without_unit(),
        not_allowed: not_allowed.unwrap_or_default(),
        ignored: ignored::settings(basis, &choice.admission),
    }
}

pub(super) fn deletion(pods: &BrokerPods<'_>, choice: &Choice<Revision>) -> Option<fsm::Deletion> {
    let mut deletion = pods.live.deletion()?;
    let policy = |it: &Revision| policy(it.spec.storage.reclaim_policy);
    let specs = pods
        .live
        .history
        .accepted
        .as_ref()
        .zip(choice.in_force.as_ref());
    deletion.reclaim = deletion.reclaim.in_force(specs.map(|(accepted, in_force)| {
        let has_same_pod = pods.changed_fields(accepted, in_force).is_empty();
        (policy(accepted), policy(in_force), has_same_pod)
    }));
    Some(deletion)
}
