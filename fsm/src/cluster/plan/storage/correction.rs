//! Applies a storage class or size that was corrected before any volume exists, or after the volumes were
//! replaced by hand. The claim template and an unbound claim are immutable, so both are created again.

use crate::cluster::observation::Observation;
use crate::cluster::observation::rebuild::Stage;
use crate::cluster::plan::answer::Plan;
use crate::cluster::plan::protection;
use crate::cluster::step::Step;
use crate::facts::Broker;
use crate::phase::Phase;
use crate::status::Reason;

pub(crate) fn plan(observed: &Observation) -> Plan {
    let steps = steps(observed);
    // A restore replaces its own claim.
    if steps.is_empty()
        || observed.spec.paused
        || !observed.finalizer
        || observed.recovery.restore.is_some()
    {
        return Plan::Done;
    }
    let message = "the StatefulSet, and any claim without a volume, are created again with the new storage settings";
    Plan::act_all(steps, Reason::ReplacingStatefulSet, message)
}

fn steps(observed: &Observation) -> Vec<Step> {
    let provisioning = &observed.storage.provisioning;
    let pods = || observed.brokers.iter().flat_map(|it| &it.pod);
    let has_no_volume = observed.recovery.rebuild.stage == Stage::Off
        && protection::stage(observed) == Stage::Off
        && observed
            .claims()
            .all(|it| provisioning.is_unprovisioned(it))
        && pods().all(|it| it.has_started() != Some(true));
    let Some(set) = &observed.objects.stateful_set else {
        // The operator's own claim waits for its StatefulSet, which Kubernetes may refuse for a long time.
        let is_outdated = has_no_volume && !provisioning.has_requested_claim;
        let brokers = observed.brokers.iter().filter(|_| is_outdated);
        return brokers.flat_map(delete).collect();
    };
    // A difference alone is no cause, because an admission policy may rewrite every new template.
    let is_starting = set.replicas == 0
        && pods().next().is_none()
        && observed.meta.last_phase == Some(Phase::Pending);
    let is_due = if has_no_volume {
        let differs =
            provisioning.has_other_class || set.claim_bytes != observed.spec.storage_bytes;
        differs && (provisioning.is_edited || is_starting)
    } else {
        provisioning.has_other_class && is_starting && observed.claims().all(|it| it.ours)
    };
    let uid = set.uid.clone();
    Vec::from_iter((is_due && !set.deleting).then_some(Step::DeleteStatefulSet { uid }))
}

/// Deletes the claim first, because that fails if it is getting a volume after all.
fn delete(broker: &Broker) -> Vec<Step> {
    let Some(claim) = &broker.claim else {
        return Vec::new();
    };
    let volume = (!claim.deleting).then(|| claim.delete());
    volume.into_iter().chain(broker.delete_orphan()).collect()
}
