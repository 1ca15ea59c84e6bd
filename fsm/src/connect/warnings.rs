//! What a connect reports without any effect on its steps.

use rivven_contract::keys;

use super::stale::StaleTables;
use super::subscription::SharedGroups;
use crate::phase::{Kind, Phase};
use crate::reconcile::Meta;
use crate::retention::{Losses, risk_finding};
use crate::status::{Cause, Confirmation, Finding, Reason, Record};

#[derive(Clone, Debug, Default)]
pub struct Warnings {
    /// The records that sinks have lost to retention.
    pub undelivered: Option<Losses>,
    /// The sinks that are about to lose records to retention.
    pub risks: Option<Cause>,
    pub stale_tables: StaleTables,
    /// What running connectors report, such as a stream that has stalled.
    pub connectors: Vec<String>,
    /// A sink whose pattern matches the dead letters of another.
    pub matched_dead_letters: Option<String>,
    pub shared_groups: SharedGroups,
    /// The sinks with which the worker loses records.
    pub unreliable_sinks: Vec<String>,
    pub abandoned_slots: AbandonedSlots,
    pub ignored_topic_configs: Vec<String>,
    pub unexpiring_topics: Vec<String>,
    pub credentials_in_spec: Vec<String>,
}

/// The replication slots that no source reads any more.
#[derive(Clone, Debug, Default)]
pub struct AbandonedSlots {
    pub descriptions: Vec<String>,
    /// The ids that confirm them.
    pub ids: Vec<String>,
}

impl Warnings {
    pub(super) fn findings(
        &self,
        meta: &Meta,
        phase: Phase,
    ) -> impl Iterator<Item = Finding> + use<> {
        let of_connectors = Finding::warning(Reason::ConnectorWarning, &self.connectors)
            .zip(self.connectors.first());
        let dead_letters = self
            .matched_dead_letters
            .as_ref()
            .filter(|_| phase == Phase::Ready);
        let undelivered = self.undelivered.as_ref().and_then(Losses::finding);
        let findings = [
            undelivered.map(|it| meta.offer(Kind::Connect, Record::Undelivered, it)),
            self.risks.as_ref().map(risk_finding),
            self.stale_tables.finding(),
            of_connectors.map(|(finding, first)| finding.with_summary(first)),
            self.shared_groups.finding(),
            Finding::warning(Reason::SinkLosesRecords, &self.unreliable_sinks),
            self.abandoned_slots.finding(meta),
            Finding::warning(Reason::TopicConfigIgnored, &self.ignored_topic_configs),
            Finding::warning(Reason::TopicNeverExpires, &self.unexpiring_topics),
            Finding::warning(Reason::CredentialsInSpec, &self.credentials_in_spec),
            // This has no condition, because that would raise an alert, and some users want these records.
            dead_letters.map(|it| Finding::note(Reason::Accepted, it)),
        ];
        findings.into_iter().flatten()
    }
}

impl AbandonedSlots {
    fn finding(&self, meta: &Meta) -> Option<Finding> {
        let finding = Finding::warning(Reason::ReplicationSlotKept, &self.descriptions)?;
        if self.ids.is_empty() {
            return Some(finding);
        }
        let confirmation = Confirmation::set(keys::CONFIRM_SLOTS, &self.ids.join(","));
        let command = confirmation.command(Kind::Connect, meta.key());
        let finding = finding.with_action(format!("`{command}` ends this report"));
        Some(finding.confirmed_by(confirmation))
    }
}
