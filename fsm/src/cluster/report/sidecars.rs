//! Reports on what a broker's sidecars handle: the write-ahead log and the certificate.

use std::time::Duration;

use chrono::TimeDelta;

use super::conditions::unusable_certificate;
use crate::cluster::observation::{Observation, Trimmer};
use crate::cluster::retry;
use crate::facts::{Container, pod_fault};
use crate::phase::Phase;
use crate::status::{ConditionType, Finding, Reason};

/// How long a sidecar may take to start if there is no error, for example during an image pull.
const STARTS_WITHIN: TimeDelta = TimeDelta::minutes(2);

/// `phase` and `reason` are what the planners report.
pub(crate) fn findings(observed: &Observation, phase: Phase, reason: Reason) -> Vec<Finding> {
    let certificate = certificate(observed, phase, reason).into_iter();
    certificate.chain(untrimmed_log(observed)).collect()
}

/// No watch reports that a certificate expires, or that a start takes too long.
pub(crate) fn requeue_after(observed: &Observation) -> Option<Duration> {
    let certificate = observed.security.served.as_ref();
    let expiry = certificate.and_then(|it| it.requeue_after(observed.meta.now));
    let is_starting = stopped_trimmer(observed).is_some() && untrimmed_log(observed).is_none();
    expiry
        .into_iter()
        .chain(is_starting.then_some(retry::PREREQUISITE))
        .min()
}

/// Returns the trimmer if it does not run beside an available broker.
fn stopped_trimmer(observed: &Observation) -> Option<&Trimmer> {
    match observed.sidecars.trimmer.as_ref()? {
        Trimmer::Container(pod) if pod.container == Container::Running => None,
        trimmer => observed.is_available(0).then_some(trimmer),
    }
}

fn untrimmed_log(observed: &Observation) -> Option<Finding> {
    let why = match stopped_trimmer(observed)? {
        Trimmer::Omitted(why) => why.clone(),
        Trimmer::Container(pod) => match pod_fault(pod, None, observed.meta.now) {
            Some((_, why)) => format!("container wal-trimmer: {why}"),
            None if observed.meta.now - pod.created < STARTS_WITHIN => return None,
            None => "container wal-trimmer has not started".to_owned(),
        },
    };
    let summary = "the broker's write-ahead log grows, and it may not start after a kill";
    Some(Finding::warning(Reason::WalNotTrimmed, [why])?.with_summary(summary))
}

fn certificate(observed: &Observation, phase: Phase, reason: Reason) -> Option<Finding> {
    let validity = observed.security.served.as_ref()?;
    let cause = validity.cause(observed.meta.now)?;
    let has_expired =
        validity.has_expired(observed.meta.now) || !observed.security.tls.expired_pods.is_empty();
    // A rejected new certificate takes priority over the current one's dates, until that expires.
    if !has_expired && unusable_certificate(observed).is_some() {
        return None;
    }
    let would_be_hidden = phase == Phase::Ready
        || matches!(
            reason,
            Reason::BrokerSilent | Reason::PartitionsUnknown | Reason::OutsideMaintenanceWindow
        );
    if has_expired && would_be_hidden {
        let seen = format!("new clients cannot connect, because {}", cause.message);
        return Some(Finding::new(cause.reason, seen).outage());
    }
    let finding = Finding::from(cause).in_condition(ConditionType::CertificateValid);
    Some(finding.ending_in_outage())
}
