//! The steps that stop no broker, and that nothing waits for.

use super::{own_ca, restore};
use crate::cluster::observation::{Namespaces, Observation, ProxyReport};
use crate::cluster::step::Step;
use crate::reconcile::JobStep;

pub(crate) fn steps(observed: &Observation) -> Vec<Step> {
    if !observed.finalizer || observed.deletion.is_some() {
        return Vec::new();
    }
    // Other namespaces get logins and topics during a pause too.
    let Namespaces {
        using, recorded, ..
    } = &observed.objects.namespaces;
    let namespaces = using.iter().cloned().collect();
    let mut steps =
        Vec::from_iter((using != recorded).then_some(Step::RecordNamespaces { namespaces }));
    if observed.spec.paused {
        return steps;
    }
    // The StatefulSet is created only after the restore is recorded.
    let is_restore_recorded =
        observed.recovery.restore.is_none() && observed.objects.stateful_set.is_some();
    steps.extend(
        observed
            .recovery
            .jobs
            .steps(is_restore_recorded)
            .map(Step::Job),
    );
    let exhausted = observed.recovery.jobs.exhausted.clone();
    let retried = exhausted.filter(|_| restore::is_retried(observed));
    steps.extend(retried.map(|(job, uid)| Step::Job(JobStep::DeleteJob { job, uid })));
    let unlabelled = observed.claims().filter(|it| {
        it.ours && !it.deleting && observed.storage.unlabelled_claims.contains(&it.name)
    });
    steps.extend(unlabelled.map(|it| Step::LabelClaim {
        claim: it.name.clone(),
        uid: it.uid.clone(),
    }));
    if let Some(proxy) = &observed.sidecars.proxy {
        steps.extend(of_proxy(proxy, observed));
    }
    steps
}

/// The steps of the operator's CA, and the record of a replaced CA.
pub(crate) fn of_authorities(observed: &Observation) -> Vec<Step> {
    let tls = &observed.security.tls;
    if !observed.finalizer || observed.deletion.is_some() || observed.spec.paused {
        return Vec::new();
    }
    let mut steps = Vec::new();
    if let Some(own) = &tls.own_ca {
        steps.extend(own_ca::steps(own, observed.meta.now));
    }
    if tls.is_ca_replaced && tls.ca_replaced_at.is_none() {
        steps.push(Step::RecordCaReplacement);
    }
    steps
}

/// Keeps what the proxy would forget.
fn of_proxy(proxy: &ProxyReport, observed: &Observation) -> Vec<Step> {
    let is_marked = observed.sidecars.has_aborted_records;
    let mut steps = Vec::new();
    // Any transaction counts, because it may abort just before the pod dies. An older proxy forgets
    // its transactions when it restarts, so it never clears the mark.
    let has_aborted =
        proxy.has_transactions || proxy.aborted.as_ref().map_or(is_marked, |it| it.count > 0);
    if let Some(claim) = observed.claim(0)
        && claim.ours
        && has_aborted != is_marked
    {
        steps.push(Step::RecordAborted {
            claim: claim.name.clone(),
            uid: claim.uid.clone(),
            has_aborted,
        });
    }
    if !proxy.new_losses.is_empty() || proxy.has_unrecorded_ids {
        let losses = proxy.new_losses.clone();
        steps.push(Step::RecordLosses { losses });
    }
    steps
}
