//! The whole decision for a connect, as the operator calls it.

use std::collections::BTreeMap;
use std::time::Duration;

use chrono::{DateTime, Utc};

use super::connector::Connector;
use super::decide::SOON;
use super::edit::Edit;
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
use crate::status::{self, Finding, Reason};

/// How long a new connect leaves its topics to the `RivvenTopic` objects of the same `kubectl apply`. A later
/// one adopts its topic, but cannot take partitions away.
const TOPIC_GRACE: Duration = Duration::from_secs(3);

/// What was found besides the [`Observation`].
#[derive(Clone, Debug, Default)]
pub struct Findings {
    pub rollout: Rollout,
    pub edit: Edit,
    /// Whether the proxy has the workers' login and rights.
    pub login: Confirmation,
    /// The records that sinks have lost to retention.
    pub undelivered: Option<Losses>,
    /// The sinks that are about to lose records to retention.
    pub risks: Option<Cause>,
    pub stale_tables: StaleTables,
    /// What running connectors report, such as a stream that has stalled.
    pub connector_warnings: Vec<String>,
    /// A sink whose pattern matches the dead letters of another.
    pub matched_dead_letters: Option<String>,
    pub shared_groups: SharedGroups,
    /// The sinks with which the worker loses records.
    pub unreliable_sinks: Vec<String>,
    pub abandoned_slots: Vec<String>,
    /// The ids that confirm these slots.
    pub slot_ids: Vec<String>,
    pub ignored_topic_configs: Vec<String>,
    pub unexpiring_topics: Vec<String>,
    /// When the object was created.
    pub created: Option<DateTime<Utc>>,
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
            let steps = self.jobs.steps(true).into_iter();
            steps.chain(self.edit.job_step()).collect()
        };
        steps.extend(self.has_unrecorded_packs.then_some(CommonStep::RecordPacks));
        steps
    }

    fn unread_slots(&self, key: (&str, &str)) -> Option<Finding> {
        let finding = Finding::warning(Reason::ReplicationSlotKept, &self.abandoned_slots)?;
        if self.slot_ids.is_empty() {
            return Some(finding);
        }
        let confirmation =
            status::Confirmation::set(status::Confirmation::SLOTS, &self.slot_ids.join(","));
        let command = confirmation.command(Kind::Connect, key);
        Some(
            finding
                .with_action(format!("`{command}` ends this report"))
                .confirmed_by(confirmation),
        )
    }

    /// This has no condition, because that would raise an alert, and some users want these records.
    fn advice(&self) -> Option<Finding> {
        Some(Finding::note(
            Reason::Accepted,
            self.matched_dead_letters.as_ref()?,
        ))
    }

    fn warnings(&self, key: (&str, &str)) -> impl Iterator<Item = Finding> {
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
            self.unread_slots(key),
            Finding::warning(Reason::TopicConfigIgnored, &self.ignored_topic_configs),
            Finding::warning(Reason::TopicNeverExpires, &self.unexpiring_topics),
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
        if self.subject.is_orphaning {
            return Decision::new(
                Kind::Connect,
                observed.recorded,
                super::deletion::orphaning(observed),
            );
        }
        // Workers that have to stop need no login.
        let needs_login = observed.deletion.is_none() && observed.cluster != Cluster::NotAllowed;
        let missing_login = self.findings.login.missing_login().filter(|_| needs_login);
        let common_steps = self.findings.common_steps(observed);
        let edit = &self.findings.edit;
        let mut intent = self
            .after_topic_grace(self.intent())
            .unless(missing_login, LOGIN_POLL);
        intent = edit.with_failed_read(intent, observed);
        intent = edit.report(intent, self.subject, observed);
        let advice = self
            .findings
            .advice()
            .filter(|_| intent.phase == Phase::Ready);
        let intent = edit
            .with_stops(intent, observed, self.findings.login)
            .with_findings(self.findings.warnings(self.subject.key))
            .with_findings(advice)
            .with_findings(self.subject.refusal_of(&common_steps))
            .about(self.subject)
            .with_common_steps(common_steps);
        Decision::new(Kind::Connect, observed.recorded, intent)
    }

    fn after_topic_grace(&self, intent: Intent<Step>) -> Intent<Step> {
        let age = self
            .findings
            .created
            .and_then(|it| (self.subject.now - it).to_std().ok());
        let creates_topic = intent
            .steps
            .iter()
            .any(|it| matches!(it, Step::CreateTopic { .. }));
        match age {
            Some(age) if creates_topic && age < TOPIC_GRACE => intent
                .postponed()
                .look_again_in(TOPIC_GRACE.saturating_sub(age)),
            _ => intent,
        }
    }

    /// What looks like a fault just after a planned restart is still a part of that change.
    fn intent(&self) -> Intent<Step> {
        let observed = self.observed;
        let now = self.subject.now;
        let is_urgent = observed
            .workers
            .iter()
            .any(|it| self.findings.edit.forbids(it));
        let intent = self
            .findings
            .rollout
            .intent(self.subject, observed, is_urgent);
        let broker = self.findings.newest_broker.as_ref();
        if intent.reason() == Reason::ConnectorFailing
            && are_reconnecting(observed, &self.findings.last_errors, broker, now)
        {
            let errors = intent.cause.text();
            let seen = format!("the workers reconnect after a restart of the broker: {errors}");
            // An outage lasts until the workers are back.
            let phase = match observed.recorded {
                Some(Phase::Degraded) => Phase::Degraded,
                recorded => Phase::Upgrading.if_served(recorded),
            };
            return Intent {
                phase,
                cause: Finding::new(Reason::WorkersStarting, seen),
                ..intent
            }
            .look_again_in(SOON);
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
