//! Diagnoses a broker from the reports of the kubelet, the scheduler and the broker itself.

use chrono::{DateTime, Utc};

use super::whole::Observation;
use crate::facts::{Answer, Broker, Container, MissingPod, Pod, READY_WITHIN, pod_fault};
use crate::phase::Phase;
use crate::status::Reason;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Health {
    /// The pod is ready, and the broker reported that it is healthy.
    Available,
    /// The broker is not ready yet, but shows no fault.
    Starting(Reason, String),
    /// A fault that waiting does not resolve.
    Faulty(Reason, String),
}

pub fn diagnose(broker: &Broker, now: DateTime<Utc>) -> Health {
    let name = broker.ordinal;
    let Some(pod) = &broker.pod else {
        return diagnose_missing(name, &broker.missing);
    };
    if pod.terminating {
        return diagnose_stopping(name, pod, now);
    }
    if let Some((reason, message)) = pod_fault(pod, broker.claim.as_ref(), now) {
        return Health::Faulty(reason, format!("broker {name}: {message}"));
    }
    if pod.is_overdue(now) {
        return Health::Faulty(Reason::BrokerNotBack, overdue(name, pod));
    }
    if !pod.ready {
        return starting(name);
    }
    diagnose_answer(name, &broker.answer)
}

/// Counts the brokers that the status shows as ready. All are briefly unhealthy while a rollout or a scale-in
/// hands over the controller, which is no fault. No guard uses this count.
pub fn ready_brokers(observed: &Observation, now: DateTime<Utc>) -> usize {
    let may_hand_over = observed.spec.capabilities.clustering
        && matches!(
            observed.meta.last_phase,
            Some(Phase::Upgrading | Phase::Scaling)
        );
    let is_electing = |broker: &Broker| {
        broker.pod.as_ref().is_some_and(Pod::is_up)
            && matches!(broker.answer, Answer::Reported { down: false, .. })
    };
    observed
        .desired_brokers()
        .filter(|it| diagnose(it, now) == Health::Available || (may_hand_over && is_electing(it)))
        .count()
}

/// All stages of a start without a fault have one message, because each new message is a write.
fn starting(name: u32) -> Health {
    Health::Starting(
        Reason::BrokersStarting,
        format!("broker {name} is starting"),
    )
}

fn diagnose_missing(name: u32, missing: &MissingPod) -> Health {
    match missing {
        MissingPod::Expected => starting(name),
        MissingPod::Delayed { why } => Health::Starting(
            Reason::BrokersStarting,
            format!("broker {name} has no pod yet: {why}"),
        ),
        MissingPod::Refused { why } => Health::Faulty(
            Reason::PodRefused,
            format!("broker {name}: its pod cannot be created: {why}"),
        ),
    }
}

fn diagnose_stopping(name: u32, pod: &Pod, now: DateTime<Utc>) -> Health {
    if pod.is_stuck_terminating(now) {
        let message = match &pod.held {
            Some(finalizers) => format!(
                "broker {name} has stopped, but finalizers keep its pod: {finalizers}; check the controllers that added them"
            ),
            None => format!("broker {name} is stuck terminating: its node may be unreachable"),
        };
        return Health::Faulty(Reason::BrokerNotStopped, message);
    }
    Health::Starting(
        Reason::BrokerRestarting,
        format!("broker {name} is stopping"),
    )
}

fn overdue(name: u32, pod: &Pod) -> String {
    let minutes = READY_WITHIN.as_secs() / 60;
    let message = format!("broker {name} has not been ready for more than {minutes} minutes");
    match &pod.container {
        Container::Waiting {
            reason,
            message: why,
        } if !reason.is_empty() => format!("{message}: {reason} {why}").trim_end().to_owned(),
        _ => message,
    }
}

/// A pod that passes its probes does not prove that its broker serves.
fn diagnose_answer(name: u32, answer: &Answer) -> Health {
    match answer {
        Answer::Reported { healthy: true, .. } => Health::Available,
        Answer::Reported { healthy: false, .. } => Health::Starting(
            Reason::BrokerNotReady,
            format!("broker {name} reports that it is not healthy"),
        ),
        Answer::NotAsked => Health::Starting(
            Reason::BrokerSilent,
            format!("broker {name} has not been checked yet"),
        ),
        Answer::Missing { why } => Health::Starting(
            Reason::BrokerSilent,
            format!("broker {name} does not answer the operator: {why}"),
        ),
        Answer::TokenRefused { remedy } => Health::Starting(
            Reason::TokenRefused,
            format!("broker {name} rejects the operator's token; {remedy}"),
        ),
    }
}
