//! The conditions of a cluster.

use super::fullness;
use crate::cluster::facts::{Certificate, Exposure, Object, Observation, Outdated, Presence};
use crate::cluster::plan::rollout::NextRestart;
use crate::cluster::plan::storage;
use crate::cluster::retry;
use crate::cluster::step::Step;
use crate::decision::{ConditionType, Decision};
use crate::guard::joined;
use crate::phase::{Kind, Phase};
use crate::reason::{Cause, Reason};

/// The decision for a phase, with the conditions that follow from it.
pub fn decision_for_phase(
    observed: &Observation,
    phase: Phase,
    Cause { reason, message }: Cause,
) -> Decision<Step> {
    let phase = reachable(observed, phase);
    let progresses = matches!(
        phase,
        Phase::Provisioning | Phase::Scaling | Phase::Upgrading
    );
    let degraded = phase == Phase::Degraded;
    // After an alert, users read this condition first, so its message includes the remedy.
    let with_remedy = if degraded {
        format!("{message}. {}", reason.remedy())
    } else {
        message.clone()
    };
    Decision::toward(
        Kind::Cluster,
        observed.recorded,
        phase,
        reason,
        message.clone(),
    )
    .with_condition(
        ConditionType::Ready,
        phase == Phase::Ready,
        reason,
        message.clone(),
    )
    .with_condition(ConditionType::Progressing, progresses, reason, message)
    .with_condition(ConditionType::Degraded, degraded, reason, with_remedy)
}

/// The transition table lets a cluster that has served return to Provisioning only via Degraded.
fn reachable(observed: &Observation, phase: Phase) -> Phase {
    let is_allowed = Kind::Cluster.table().allows(observed.recorded, phase);
    if phase == Phase::Provisioning && observed.has_served() && !is_allowed {
        Phase::Degraded
    } else {
        phase
    }
}

/// Sets `Progressing` whenever there are steps, even if the cluster is Degraded.
pub fn progressing(decision: Decision<Step>) -> Decision<Step> {
    if decision.steps.is_empty() {
        return decision;
    }
    let (reason, message) = (decision.reason, decision.message.clone());
    decision.with_condition(ConditionType::Progressing, true, reason, message)
}

/// The conditions that do not depend on the phase.
pub fn of_spec_in_force(decision: Decision<Step>, observed: &Observation) -> Decision<Step> {
    let refusals = observed.admission.refusals();
    let decision = spec_accepted(decision, refusals);
    let decision = certificate_valid(decision, observed);
    let decision = restart_advised(decision, observed);
    let decision = monitored(decision, observed);
    let decision = fullness::volumes_filling(decision, observed);
    let decision = clients_restricted(decision, observed);
    with_refusal_as_reason(decision, refusals)
}

pub fn spec_accepted(decision: Decision<Step>, refusals: &[Cause]) -> Decision<Step> {
    let Some(all) = joined(refusals) else {
        return decision.with_condition(
            ConditionType::SpecAccepted,
            true,
            Reason::Accepted,
            "the spec is in force",
        );
    };
    let decision = if refusals.iter().any(is_unwatched) {
        decision.look_again_in(retry::PREREQUISITE)
    } else {
        decision
    };
    decision.with_condition(ConditionType::SpecAccepted, false, all.reason, all.message)
}

/// Whether the spec was refused for an unwatched cause: a Secret, quota, service account or Job timeout.
fn is_unwatched(refusal: &Cause) -> bool {
    matches!(
        refusal.reason,
        Reason::PrerequisiteMissing
            | Reason::CheckingImage
            | Reason::CheckingPod
            | Reason::PodCheckFailed
    ) || is_about_certificate(refusal)
}

const fn is_about_certificate(refusal: &Cause) -> bool {
    matches!(
        refusal.reason,
        Reason::CertificateInvalid | Reason::CertificateNotTrusted
    )
}

/// Makes a refused spec the status reason of a Ready cluster, so that `kubectl get` shows it.
fn with_refusal_as_reason(mut decision: Decision<Step>, refusals: &[Cause]) -> Decision<Step> {
    if let (Some(refusal), Phase::Ready) = (joined(refusals), decision.phase) {
        decision.reason = refusal.reason;
        if matches!(
            refusal.reason,
            Reason::CheckingImage | Reason::ImageCheckFailed
        ) {
            // These messages already state what the cluster keeps running.
            decision.message.clone_from(&refusal.message);
            return decision;
        }
        decision.message = format!(
            "{}; the last accepted spec is in force: {}",
            refusal.message, decision.message
        );
    }
    decision
}

fn certificate_valid(decision: Decision<Step>, observed: &Observation) -> Decision<Step> {
    let Some(certificate) = &observed.certificate else {
        return decision;
    };
    let refusal = observed
        .admission
        .refusals()
        .iter()
        .find(|refusal| is_about_certificate(refusal));
    let problem = refusal
        .cloned()
        .or_else(|| certificate_problem(certificate));
    let is_valid = problem.is_none();
    let Cause { reason, message } = problem.unwrap_or_else(|| {
        Cause::new(
            Reason::AsWanted,
            "the certificate can be used for every broker",
        )
    });
    decision
        .look_again_in(retry::CERTIFICATE_RENEWED)
        .with_condition(ConditionType::CertificateValid, is_valid, reason, message)
}

fn certificate_problem(certificate: &Certificate) -> Option<Cause> {
    if let Some(why) = &certificate.awaited {
        return Some(Cause::new(Reason::CertificateNotIssued, why));
    }
    let message = "the certificate expires within two weeks; put a newer one into its Secret";
    certificate
        .ends_soon
        .then(|| Cause::new(Reason::CertificateEnding, message))
}

/// Only advises a restart, because each restart of a standalone broker causes downtime.
fn restart_advised(decision: Decision<Step>, observed: &Observation) -> Decision<Step> {
    let outdated = observed
        .stateful_set
        .as_ref()
        .and_then(|set| set.outdated.as_ref());
    let Some(Outdated { risks, restart }) = outdated else {
        return decision;
    };
    let message = format!("{}; a restart fixes that: {restart}", risks.join("; "));
    decision.with_condition(
        ConditionType::RestartAdvised,
        true,
        Reason::PodsOutdated,
        message,
    )
}

/// Only sets a condition, because brokers that Prometheus cannot discover still serve.
fn monitored(decision: Decision<Step>, observed: &Observation) -> Decision<Step> {
    let unknown = observed
        .objects
        .iter()
        .find_map(|(object, presence)| match presence {
            Presence::Unknown { why } if *object == Object::ServiceMonitor => Some(why),
            _ => None,
        });
    let Some(why) = unknown else { return decision };
    decision.with_condition(
        ConditionType::Monitored,
        false,
        Reason::NoServiceMonitors,
        why.clone(),
    )
}

/// Released brokers have no authentication: any client that reaches them has full access.
fn clients_restricted(decision: Decision<Step>, observed: &Observation) -> Decision<Step> {
    let (reason, who) = match observed.exposure {
        None => return decision,
        Some(Exposure::Namespaces) => (
            Reason::OpenToAllNamespaces,
            "every pod of this Kubernetes cluster",
        ),
        Some(Exposure::Outside) => (
            Reason::OpenToOutside,
            "anyone who can reach the addresses of externalAccess",
        ),
    };
    let message = format!(
        "{who} can read and delete every record, because these brokers have no authentication. {}",
        reason.remedy()
    );
    decision.with_condition(ConditionType::ClientsRestricted, false, reason, message)
}

/// Reports unavoidable downtime, before and while it happens.
pub fn downtime_expected(decision: Decision<Step>, observed: &Observation) -> Decision<Step> {
    match downtime(observed) {
        Some(message) => decision.with_condition(
            ConditionType::DowntimeExpected,
            true,
            Reason::NoOtherCopy,
            message,
        ),
        None => decision,
    }
}

fn downtime(observed: &Observation) -> Option<String> {
    if storage::stops_brokers(observed) {
        let message = "this broker version is stopped while its volume grows; its data is unavailable meanwhile";
        return Some(message.to_owned());
    }
    let next = NextRestart::of(observed).filter(|next| next.pod.ready || next.pod.terminating)?;
    let ordinal = next.broker.ordinal;
    if observed.replicas == 1 {
        return Some(format!(
            "broker {ordinal} is the only one; its data is unavailable while it restarts"
        ));
    }
    if observed.replicas == 2 && observed.capabilities.clustering {
        return Some(format!(
            "without broker {ordinal} there is no quorum; nothing can be written while it restarts"
        ));
    }
    let lost = observed.partitions.out_of_service_without(ordinal);
    (!lost.is_empty()).then(|| {
        format!("no replica can take over from broker {ordinal} while it restarts: {lost}")
    })
}
