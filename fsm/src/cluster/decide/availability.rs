//! The combined availability of all brokers.

use std::time::Duration;

use chrono::{DateTime, Utc};

use super::parts::{Part, Plans};
use crate::cluster::facts::diagnosis::{Health, SCHEDULING_GRACE, diagnose};
use crate::cluster::facts::{Broker, Container, Observation};
use crate::cluster::retry;
use crate::decision::Blocked;
use crate::guard::count;
use crate::reason::{Cause, Reason};

#[derive(Default)]
pub struct Availability {
    pub available: usize,
    /// Why not all brokers are available yet, the most relevant cause first.
    pub unavailable: Vec<Blocked>,
    /// The fault to report: a problem that waiting does not resolve.
    pub fault: Option<Cause>,
    /// When to poll again, because no watch reports the brokers' responses.
    pub look_again: Option<Duration>,
}

impl Availability {
    pub fn of(observed: &Observation, plans: &Plans, now: DateTime<Utc>) -> Self {
        let mut availability = Self::default();
        for ordinal in 0..observed.replicas {
            availability.add(ordinal, observed.broker(ordinal), now);
        }
        for cause in plans.need_person() {
            availability.add_fault(cause.clone());
        }
        availability.add_formation(observed, plans);
        // Listed after the brokers: an unavailable broker explains why its replicas are out of sync.
        if let Some(blocked) = observed.partitions.problem() {
            availability.unavailable.push(blocked);
            availability.look_again = Some(retry::BROKERS);
        }
        if availability.fault.is_none() && observed.desired_brokers().any(is_unscheduled) {
            availability.look_again = Some(availability.look_again.unwrap_or(SCHEDULING_GRACE));
        }
        let deadlines = observed
            .desired_brokers()
            .filter_map(|it| time_to_fault(it, now));
        availability.look_again = deadlines.chain(availability.look_again).min();
        availability
    }

    /// Returns "2 of 3 brokers ready", with the first cause.
    pub fn summary(&self, observed: &Observation) -> Option<Cause> {
        let first = self.unavailable.first()?;
        let message = format!(
            "{} of {} ready: {}",
            self.available,
            count(observed.replicas, "broker"),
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
                    self.look_again = Some(retry::BROKERS);
                }
                self.unavailable.push(Blocked {
                    reason,
                    on: Some(ordinal.to_string()),
                    message,
                });
            }
            Health::Faulty(reason, message) => self.add_fault(Cause { reason, message }),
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
        if !observed.formed {
            self.unavailable.insert(0, cause.into());
        } else if cause.reason != Reason::BrokersStarting {
            self.unavailable.push(cause.into());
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
