//! The combined availability of all brokers.

use std::time::Duration;

use chrono::{DateTime, Utc};

use super::parts::{Part, Plans};
use crate::cluster::observation::Observation;
use crate::cluster::observation::diagnosis::{Health, diagnose};
use crate::cluster::retry;
use crate::facts::{Broker, Container, SCHEDULING_GRACE};
use crate::status::{Cause, Reason};
use crate::text::count;

#[derive(Default)]
pub(crate) struct Availability {
    pub available: usize,
    /// Why not all brokers are available yet, the most relevant cause first.
    pub unavailable: Vec<Cause>,
    /// The fault to report: a problem that waiting does not resolve.
    pub fault: Option<Cause>,
    /// When to poll again, because no watch reports the brokers' responses.
    pub requeue_after: Option<Duration>,
}

impl Availability {
    pub(crate) fn of(observed: &Observation, plans: &Plans) -> Self {
        let now = observed.meta.now;
        let mut availability = Self::default();
        for ordinal in 0..observed.spec.replicas {
            availability.add(ordinal, observed.broker(ordinal), now);
        }
        for cause in plans.need_person() {
            availability.add_fault(cause.clone());
        }
        availability.add_formation(observed, plans);
        // Listed after the brokers: an unavailable broker explains why its replicas are out of sync.
        if let Some(blocked) = observed.membership.partitions.problem() {
            availability.unavailable.push(blocked);
            availability.requeue_after = Some(retry::BROKERS);
        }
        if availability.fault.is_none() && observed.desired_brokers().any(is_unscheduled) {
            availability.requeue_after =
                Some(availability.requeue_after.unwrap_or(SCHEDULING_GRACE));
        }
        let deadlines = observed
            .desired_brokers()
            .filter_map(|it| time_to_fault(it, now));
        availability.requeue_after = deadlines.chain(availability.requeue_after).min();
        availability
    }

    /// Returns "2 of 3 brokers ready", with the first cause.
    pub(crate) fn summary(&self, observed: &Observation) -> Option<Cause> {
        let first = self.unavailable.first()?;
        let message = format!(
            "{} of {} ready: {}",
            self.available,
            count(observed.spec.replicas, "broker"),
            first.message
        );
        Some(Cause::new(first.reason, message))
    }

    fn add(&mut self, ordinal: u32, broker: Option<&Broker>, now: DateTime<Utc>) {
        let health = broker.map_or_else(
            || {
                Health::Starting(
                    Reason::BrokersStarting,
                    format!("broker {ordinal} was not checked"),
                )
            },
            |broker| diagnose(broker, now),
        );
        match health {
            Health::Available => self.available += 1,
            Health::Starting(reason, message) => {
                // The pod is ready, so no watch event follows when the broker starts to respond.
                if matches!(
                    reason,
                    Reason::BrokerSilent | Reason::BrokerNotReady | Reason::TokenRefused
                ) {
                    self.requeue_after = Some(retry::BROKERS);
                }
                self.unavailable.push(Cause {
                    reason,
                    on: Some(ordinal.to_string()),
                    message,
                });
            }
            Health::Faulty(reason, message) => self.add_fault(Cause::new(reason, message)),
        }
    }

    /// Keeps the first fault, except that any other fault replaces a slow start, which it may be causing.
    fn add_fault(&mut self, cause: Cause) {
        let is_late = |cause: &Cause| cause.reason == Reason::BrokerNotBack;
        if self
            .fault
            .as_ref()
            .is_none_or(|known| is_late(known) && !is_late(&cause))
        {
            self.fault = Some(cause);
        }
    }

    /// Brokers are not ready until the cluster has formed, so until then formation is reported first.
    /// Afterwards, a broker that does not respond comes first.
    fn add_formation(&mut self, observed: &Observation, plans: &Plans) {
        let in_progress = plans.is_in_progress(Part::Form);
        let Some(cause) = plans.cause(&[Part::Form]).filter(|_| in_progress) else {
            return;
        };
        if !observed.membership.formed {
            self.unavailable.insert(0, cause);
        } else if cause.reason != Reason::BrokersStarting {
            self.unavailable.push(cause);
        }
    }
}

/// No watch reports that a pod takes too long.
fn time_to_fault(broker: &Broker, now: DateTime<Utc>) -> Option<Duration> {
    let pod = broker.pod.as_ref()?;
    let awaits_sidecar = !pod.ready && pod.container == Container::Running && broker.serves();
    pod.time_to_stop(now)
        .or(awaits_sidecar.then_some(retry::PREREQUISITE))
}

fn is_unscheduled(broker: &Broker) -> bool {
    broker
        .pod
        .as_ref()
        .is_some_and(|pod| !pod.ready && pod.unschedulable.is_some())
}
