//! The whole decision for a connect, as the operator calls it.

use super::observation::Observation;
use super::reconnect;
use super::rollout::{Rollout, decide};
use super::stale::StaleTables;
use super::step::Step;
use super::subscription::SharedGroups;
use crate::access::Confirmation;
use crate::decision::Decision;
use crate::facts::{Cluster, Jobs, Pod};
use crate::later::{self, Additions};
use crate::reason::Cause;
use crate::retention::{Losses, report_risks};
use crate::warning::Warning;

/// What was found besides the [`Observation`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Findings {
    pub rollout: Rollout,
    /// Whether the proxy has the workers' login and rights.
    pub login: Confirmation,
    /// The records that sinks have lost to retention.
    pub undelivered: Option<Losses>,
    /// The sinks that are about to lose records to retention.
    pub risks: Option<Cause>,
    pub stale_tables: StaleTables,
    /// What running connectors report, such as a stream that has stalled.
    pub connector_warnings: Vec<String>,
    pub shared_groups: SharedGroups,
    /// The sinks with which the worker loses records.
    pub unreliable_sinks: Vec<String>,
    pub abandoned_slots: Vec<String>,
    pub credentials_in_spec: Vec<String>,
    /// The Jobs of finite sources.
    pub jobs: Jobs,
    /// The pod of the broker that restarted last.
    pub newest_broker: Option<Pod>,
    /// A source packs changes for a topic that the cluster's record lacks.
    pub has_unrecorded_packs: bool,
}

impl Findings {
    /// Decides the steps that a [`Decision`] cannot hold.
    pub fn additions(&self, observed: &Observation) -> Additions {
        // The write that suspends a source's Job also stores its result.
        let mut additions = if observed.paused {
            Additions::default()
        } else {
            self.jobs.additions(true)
        };
        additions.steps.extend(
            self.has_unrecorded_packs
                .then_some(later::Step::RecordPacks),
        );
        additions
    }
}

pub type Input<'a> = crate::input::Input<'a, Observation, Findings>;

impl Input<'_> {
    /// Decides what to record and what to do next.
    pub fn decide(&self) -> Decision<Step> {
        let Self {
            subject,
            observed,
            findings,
        } = *self;
        let mut decision = subject.name_cluster(decide(observed, &findings.rollout, subject.now));
        decision = reconnect::apply_grace_period(
            decision,
            observed,
            findings.newest_broker.as_ref(),
            subject.now,
        );
        // Workers that have to stop need no login.
        if observed.deletion.is_none() && observed.cluster != Cluster::NotAllowed {
            decision = findings.login.hold(decision);
        }
        if let Some(losses) = &findings.undelivered {
            decision = losses.report(decision);
        }
        decision = report_risks(decision, findings.risks.as_ref());
        decision = findings.stale_tables.report(decision);
        if let Some(first) = findings.connector_warnings.first() {
            decision =
                Warning::CONNECTOR.report_as_reason(decision, first, &findings.connector_warnings);
        }
        decision = findings.shared_groups.report(decision);
        decision = Warning::SINK_LOSES_RECORDS.report(decision, &findings.unreliable_sinks);
        decision = Warning::SLOT_KEPT.report(decision, &findings.abandoned_slots);
        Warning::CREDENTIALS_IN_SPEC.report(decision, &findings.credentials_in_spec)
    }
}
