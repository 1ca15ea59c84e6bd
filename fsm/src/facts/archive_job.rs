//! What the Jobs of backups and restores have in common.

use std::time::Duration;

use super::cluster::Cluster;
use super::jobs::Jobs;
use super::pod::{MissingPod, Pod};
use crate::access::Confirmation;
use crate::decision::Decision;
use crate::phase::{Kind, Phase};
use crate::reason::{Cause, Reason};
use crate::warning::Warning;

/// The login of a backup or restore, and its risky settings, which earlier releases accepted.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ArchiveJob {
    pub login: Confirmation,
    pub not_allowed: Vec<String>,
    pub on_broker_volume: Option<String>,
    /// Set while a Job or the continuous backup lacks its pod.
    pub missing_pod: Option<MissingPod>,
    pub jobs: Jobs,
    /// The pod of the broker that restarted last.
    pub newest_broker: Option<Pod>,
}

impl ArchiveJob {
    /// Whether a restart of the broker explains a `failed` attempt, and another attempt follows. Such a
    /// failure is not reported, unless the object is Degraded already.
    pub(crate) fn restart_explains(
        &self,
        failed: &Pod,
        cluster: &Cluster,
        recorded: Option<Phase>,
    ) -> bool {
        let has_restarted = self
            .newest_broker
            .as_ref()
            .is_some_and(|it| it.is_up() && it.ready_changed > Some(failed.created));
        self.jobs.retries == Some(true)
            && recorded != Some(Phase::Degraded)
            && (cluster.is_changing() || has_restarted)
    }

    /// A step that records a result needs no login, and must run before the Job can be deleted.
    pub(crate) fn apply<S>(
        &self,
        mut decision: Decision<S>,
        (kind, recorded): (Kind, Option<Phase>),
        is_running: bool,
        records: fn(&mut S) -> bool,
    ) -> Decision<S> {
        let results: Vec<S> = decision.steps.extract_if(.., records).collect();
        decision = self.login.hold(decision);
        decision.steps.splice(..0, results);
        if let Some(MissingPod::Refused { why }) = &self.missing_pod
            && !matches!(decision.phase, Phase::Pending | Phase::Terminating)
            && !decision.reason.needs_person()
        {
            let cause = Cause::new(
                Reason::PodRefused,
                format!("its pod cannot be created: {why}"),
            );
            let mut refused = Decision::waiting(kind, recorded, Phase::Degraded, cause)
                .with_steps(decision.steps);
            decision
                .conditions
                .retain(|it| refused.condition(it.kind).is_none());
            refused.conditions.extend(decision.conditions);
            decision = refused;
        }
        if is_running || self.missing_pod.is_some() {
            // No watch reports the Job's progress.
            decision = decision.look_again_in(Duration::from_secs(10));
        }
        decision = Warning::NOT_ALLOWED.report(decision, &self.not_allowed);
        Warning::ARCHIVE_ON_BROKER_VOLUME.report(decision, self.on_broker_volume.as_slice())
    }
}
