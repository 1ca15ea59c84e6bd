//! Applies the parts of a refused spec that do not depend on its pod, and cannot delete data.
//!
//! If a new broker pod fails its check, the operator refuses the pod. If the pod passes the check but does not start,
//! the operator halts the rollout (`RolloutHalted`). A cluster with only one broker then rolls back to its old pod.
//! During a refusal or a halt, some settings of the new spec apply anyway:
//!
//! | Settings | While the pod is refused or halted |
//! |---|---|
//! | `storage.size`, `storage.autoExpand`, `podDisruptionBudget`, `metrics.serviceMonitor` | apply |
//! | longer retention, and a reclaim policy of `Retain` | apply |
//! | `maintenanceWindows`, `minReadySeconds` | apply, but not while an earlier edit is still waiting for its broker restart |
//! | shorter retention, a reclaim policy of `Delete`, `storage.rebuild`, `replicas` | wait, because they can delete data (but see below) |
//! | `auth`, `tls` | wait. A rollback keeps the old or the new login settings, whichever are stricter (but see below) |
//! | `networkPolicy`, `allowedNamespaces`, `externalAccess`, `ingress` | apply, but wait if the edit also changes `auth` or `tls`. During a halt, they grant no new access (see below) |
//!
//! - The settings that can delete data, such as shorter retention, wait only until the new pod passes its check. If
//!   that pod then fails to start, they are already in effect, and the rollback does not undo them.
//! - During a halt, the network settings in the last row can take access away, but cannot grant or restore it. For
//!   example, a namespace that is removed from `networkPolicy.clientsFrom` during a halt, and added again, stays
//!   blocked until the halt ends.
//! - A rollback keeps stricter login settings, with two exceptions: the old pod does not support them, or they were the
//!   only change to the pod, so that keeping them would recreate the failed pod.
//! - None of the table's settings applies if the operator refuses the spec itself: because it is invalid, unsupported
//!   or not allowed, or changes the storage class of existing volumes.
//! - If the old pod fails too after a rollback, the operator tries the new pod again.
//! - A halt ends by itself if the failed broker pod becomes ready before it is replaced. If the operator was upgraded
//!   during that halt, the operator may then restart the broker once more, to give it the new release's sidecars.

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
