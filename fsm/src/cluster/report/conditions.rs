//! The conditions of a cluster that do not depend on its phase.

use std::time::Duration;

use super::fullness;
use crate::cluster::observation::{Certificate, Exposure, Object, Observation};
use crate::cluster::plan::rollout::{self, Restart};
use crate::cluster::plan::{PlanContext, storage};
use crate::cluster::retry;
use crate::facts::{Admission, Outdated, Presence};
use crate::status::{Cause, ConditionType, Finding, Reason};

const ACCESS_PENDING: &str = "the running brokers do not check the requested TLS, logins or rules yet, and the network is not widened until they do";

pub(crate) fn of_spec(context: &PlanContext<'_>) -> Vec<Finding> {
    let observed = context.observed;
    let mut findings = vec![spec_accepted(observed)];
    if matches!(observed.admission.outcome, Admission::Refused(_)) {
        return findings;
    }
    if observed.security.is_access_pending {
        findings.push(Finding::note(Reason::Accepted, ACCESS_PENDING));
    }
    findings.extend_from_slice(&observed.admission.notes);
    findings.extend(
        observed
            .rollout
            .unverified
            .as_ref()
            .and_then(|it| rollout::outlook(observed, it)),
    );
    findings.extend(certificate_valid(observed));
    findings.extend(restart_advised(observed));
    findings.extend(unmonitored(observed));
    findings.extend(fullness::volumes_filling(observed, &context.expansion));
    findings.extend(open_to_clients(observed));
    findings
}

/// When to check again what no watch reports: the cause of a refusal, or a renewed certificate.
pub(crate) fn requeue_after(observed: &Observation) -> Option<Duration> {
    if observed.admission.refusals().iter().any(is_unwatched) {
        return Some(retry::PREREQUISITE);
    }
    let has_spec = !matches!(observed.admission.outcome, Admission::Refused(_));
    (has_spec && observed.security.certificate.is_some()).then_some(retry::CERTIFICATE_RENEWED)
}

fn spec_accepted(observed: &Observation) -> Finding {
    let kept_size = observed.admission.kept_size.as_ref();
    let kept_size = kept_size.map(|why| Finding::new(Reason::StorageShrinkRefused, why));
    match Cause::joined(observed.admission.refusals())
        .map(Finding::from)
        .or(kept_size)
    {
        None if observed.security.is_access_pending => {
            let seen = format!("the spec is accepted, but {ACCESS_PENDING}");
            Finding::state(ConditionType::SpecAccepted, true, Reason::Accepted, seen)
        }
        refusal => Finding::of_spec(refusal),
    }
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

fn certificate_valid(observed: &Observation) -> Option<Finding> {
    let certificate = observed.security.certificate.as_ref()?;
    let problem = unusable_certificate(observed).or_else(|| near_expiry(certificate, observed));
    let kind = ConditionType::CertificateValid;
    Some(match problem {
        Some(Cause {
            reason, message, ..
        }) => {
            let finding = Finding::state(kind, false, reason, message);
            match reason {
                Reason::CertificateEnding => finding.ending_in_outage(),
                Reason::CertificateNotIssued => finding.with_event().awaited(),
                _ => finding,
            }
        }
        None => Finding::state(
            kind,
            true,
            Reason::AsWanted,
            "the certificate can be used for every broker",
        ),
    })
}

/// Returns why the brokers cannot have the requested certificate.
pub(crate) fn unusable_certificate(observed: &Observation) -> Option<Cause> {
    let awaited = observed.security.certificate.as_ref()?.awaited.as_ref();
    let mut refusals = observed.admission.refusals().iter();
    let refusal = refusals.find(|it| is_about_certificate(it)).cloned();
    refusal.or_else(|| awaited.map(|why| Cause::new(Reason::CertificateNotIssued, why)))
}

/// It is left out if the served certificate is reported, because that report has the date.
fn near_expiry(certificate: &Certificate, observed: &Observation) -> Option<Cause> {
    let served = observed
        .security
        .served
        .as_ref()
        .filter(|_| !observed.spec.stopped);
    let is_reported = served.is_some_and(|it| it.cause(observed.meta.now).is_some());
    let message = "the certificate expires within two weeks; put a newer one into its Secret";
    (certificate.ends_soon && !is_reported).then(|| Cause::new(Reason::CertificateEnding, message))
}

/// Only advises a restart, because each restart of a standalone broker causes downtime.
fn restart_advised(observed: &Observation) -> Option<Finding> {
    let Outdated { risks, restart } = observed.objects.stateful_set.as_ref()?.outdated.as_ref()?;
    let of_image = observed.rollout.outdated_image.as_ref().map(|image| {
        format!("the sidecars still have the image {image}, which is not the operator's")
    });
    let risks: Vec<_> = risks.iter().copied().chain(of_image.as_deref()).collect();
    let finding = Finding::new(Reason::PodsOutdated, risks.join("; "));
    Some(finding.with_action(format!("a restart fixes that: {restart}")))
}

/// Brokers that Prometheus cannot discover still serve.
fn unmonitored(observed: &Observation) -> Option<Finding> {
    match observed.objects.presence(Object::ServiceMonitor)? {
        Presence::Unknown { why } => Some(Finding::new(Reason::NoServiceMonitors, why)),
        _ => None,
    }
}

/// Released brokers have no authentication: any client that reaches them has full access.
fn open_to_clients(observed: &Observation) -> Option<Finding> {
    match observed.security.exposure? {
        Exposure::Blocked => {
            let seen = "the Services of externalAccess lead to no broker, because anybody could read and delete every record";
            Some(Finding::new(Reason::ExternalAccessBlocked, seen).unmet())
        }
        Exposure::Outside => Finding::warning(
            Reason::OpenToOutside,
            [
                "anyone who can reach the addresses of externalAccess can read and delete every record, because these brokers require no authentication",
            ],
        ),
    }
}

/// Reports unavoidable downtime, before and while it happens.
pub(crate) fn downtime_expected(context: &PlanContext<'_>) -> Option<Finding> {
    downtime(context).map(|seen| Finding::new(Reason::NoOtherCopy, seen))
}

fn downtime(context: &PlanContext<'_>) -> Option<String> {
    let observed = context.observed;
    if storage::needs_stop(context) {
        let message = "this broker version is stopped while its volume grows; its data is unavailable meanwhile";
        return Some(message.to_owned());
    }
    let next = Restart::next(context).filter(|next| next.pod.ready || next.pod.terminating)?;
    let ordinal = next.broker.ordinal;
    if observed.spec.replicas == 1 {
        return Some(format!(
            "broker {ordinal} is the only one; its data is unavailable while it restarts"
        ));
    }
    if observed.spec.replicas == 2 && observed.spec.capabilities.clustering {
        return Some(format!(
            "without broker {ordinal} there is no quorum; nothing can be written while it restarts"
        ));
    }
    let lost = observed
        .membership
        .partitions
        .out_of_service_without(ordinal);
    (!lost.is_empty()).then(|| {
        format!("no replica can take over from broker {ordinal} while it restarts: {lost}")
    })
}
