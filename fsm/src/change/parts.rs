//! Applies the parts of a refused spec that do not depend on its pod, and cannot delete data.

use super::inputs::Inputs;
use super::workload::{Part, Workload};
use crate::status::{Cause, Reason};

/// The guards that are known to judge none of these parts. Any other, also a new one, holds back the whole spec.
const OF_PODS: &[Reason] = &[
    Reason::BrokerCannotAuthenticate,
    Reason::BrokerCannotCluster,
    Reason::BrokerCannotServeTls,
    Reason::CertificateInvalid,
    Reason::CertificateNotTrusted,
    Reason::DowngradeRefused,
    Reason::PrerequisiteMissing,
    Reason::RolloutHalted,
    Reason::ScaleRefused,
    Reason::TlsSwitchRefused,
    Reason::VersionSkipRefused,
    Reason::VersionUntested,
];

/// Whether these refusals hold back the whole spec, and not only its pod.
pub(crate) fn may_be_refused(refusals: &[Cause]) -> bool {
    refusals.iter().any(|it| !OF_PODS.contains(&it.reason))
}

/// Returns `kept` with those parts of `requested`.
pub(super) fn beside_pod<W: Workload>(
    workload: &W,
    kept: &W::Revision,
    requested: &W::Revision,
    is_rolled_back: bool,
    inputs: &Inputs<'_>,
) -> W::Revision {
    let mut kept = kept.clone();
    let mut parts = vec![
        Part::Volumes,
        Part::LongerRetention,
        Part::DisruptionBudget,
        Part::Monitoring,
    ];
    // An open window would let a broker restart onto the earlier edit that the refused one replaces.
    if !awaits_restart(inputs) {
        parts.push(Part::Schedule);
    }
    // Otherwise the network would open before the logins or the TLS that came with it.
    if workload.checks_clients_alike(&kept, requested) {
        if is_rolled_back {
            narrow_network(workload, &mut kept, requested);
        } else {
            parts.push(Part::Network);
        }
    }
    copy(workload, &mut kept, requested, &parts);
    kept
}

/// Gives `target` each of these parts of `newer` that leaves its pod as it is.
pub(super) fn copy<W: Workload>(
    workload: &W,
    target: &mut W::Revision,
    newer: &W::Revision,
    parts: &[Part],
) {
    for part in parts {
        let mut next = target.clone();
        workload.set_part(&mut next, newer, *part);
        if next != *target && workload.template(&next) == workload.template(target) {
            *target = next;
        }
    }
}

/// Leaves `target` the network access that `newer` gives too.
pub(super) fn narrow_network<W: Workload>(
    workload: &W,
    target: &mut W::Revision,
    newer: &W::Revision,
) {
    let network = workload.network(newer).within(workload.network(target));
    workload.set_network(target, newer, network);
}

fn awaits_restart(inputs: &Inputs<'_>) -> bool {
    let revision = inputs.set.and_then(|it| it.update_revision.as_ref());
    let mut pods = inputs.brokers.iter().flat_map(|it| &it.pod);
    pods.any(|it| Some(&it.revision) != revision)
}
