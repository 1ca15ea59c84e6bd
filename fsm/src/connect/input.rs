//! The whole decision for a connect, as the operator calls it.

use std::collections::BTreeMap;

use super::connector::Connector;
use super::observation::Observation;
use super::reconnect::{LastError, are_reconnecting, awaits_first_report};
use super::rollout::Rollout;
use super::stale::StaleTables;
use super::step::Step;
use super::subscription::SharedGroups;
use crate::access::{Confirmation, LOGIN_POLL};
use crate::facts::{Cluster, Jobs, Pod};
use crate::phase::{Kind, Phase};
use crate::reason::Cause;
use crate::reconcile::{CommonStep, Decision, Intent};
use crate::retention::{Losses, risk_finding};
use crate::status::{Finding, Reason};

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
    pub last_errors: BTreeMap<Connector, LastError>,
    /// A source packs changes for a topic that the cluster's record lacks.
    pub has_unrecorded_packs: bool,
}

impl Findings {
    pub(crate) fn common_steps(&self, observed: &Observation) -> Vec<CommonStep> {
        // The write that suspends a source's Job also stores its result.
        let mut steps = if observed.paused {
            Vec::new()
        } else {
            self.jobs.steps(true)
        };
        steps.extend(self.has_unrecorded_packs.then_some(CommonStep::RecordPacks));
        steps
    }

    fn warnings(&self) -> impl Iterator<Item = Finding> {
        let of_connectors = self.connector_warnings.first().and_then(|first| {
            Some(
                Finding::warning(Reason::ConnectorWarning, &self.connector_warnings)?
                    .with_summary(first),
            )
        });
        let warnings = [
            self.undelivered.as_ref().and_then(Losses::finding),
            self.risks.as_ref().map(risk_finding),
            self.stale_tables.finding(),
            of_connectors,
            self.shared_groups.finding(),
            Finding::warning(Reason::SinkLosesRecords, &self.unreliable_sinks),
            Finding::warning(Reason::ReplicationSlotKept, &self.abandoned_slots),
            Finding::warning(Reason::CredentialsInSpec, &self.credentials_in_spec),
        ];
        warnings.into_iter().flatten()
    }
}

pub type Input<'a> = crate::input::Input<'a, Observation, Findings>;

impl Input<'_> {
    /// Decides what to report and what to do next.
    pub fn decision(&self) -> Decision<Step> {
        let observed = self.observed;
        // Workers that have to stop need no login.
        let needs_login = observed.deletion.is_none() && observed.cluster != Cluster::NotAllowed;
        let missing_login = self.findings.login.missing_login().filter(|_| needs_login);
        let common_steps = self.findings.common_steps(observed);
        let intent = self
            .intent()
            .unless(missing_login, LOGIN_POLL)
            .with_findings(self.findings.warnings())
            .with_findings(self.subject.refusal_of(&common_steps))
            .with_common_steps(common_steps);
        Decision::new(Kind::Connect, observed.recorded, intent)
    }

    /// What looks like a fault just after a planned restart is still a part of that change.
    fn intent(&self) -> Intent<Step> {
        let observed = self.observed;
        let now = self.subject.now;
        let intent = self.findings.rollout.intent(self.subject, observed);
        let broker = self.findings.newest_broker.as_ref();
        if intent.reason() == Reason::ConnectorFailing
            && are_reconnecting(observed, &self.findings.last_errors, broker, now)
        {
            let errors = intent.cause.text();
            let seen = format!("the workers reconnect after a restart of the broker: {errors}");
            return Intent {
                phase: Phase::Upgrading.if_served(observed.recorded),
                cause: Finding::new(Reason::WorkersStarting, seen),
                ..intent
            };
        }
        match awaits_first_report(observed, now) {
            Some(phase) if intent.reason() == Reason::ConnectorsUnknown => Intent {
                phase,
                cause: Finding::new(Reason::WorkersStarting, intent.cause.text()),
                ..intent
            },
            _ => intent,
        }
    }
}
