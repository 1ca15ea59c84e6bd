//! What the Jobs of backups and restores have in common.

use std::time::Duration;

use super::cluster::Cluster;
use super::jobs::Jobs;
use super::pod::{MissingPod, Pod};
use super::restart::Failure;
use crate::access::PolicySync;
use crate::phase::Phase;
use crate::status::{Finding, Reason};

/// The exit code of `rivven-backup` for the failures that have none of their own, such as a lost connection.
const GENERAL_FAILURE: i32 = 1;

/// The login of a backup or restore, and its risky settings, which stored specs can have.
#[derive(Clone, Debug, Default)]
pub struct ArchiveJob {
    pub login: PolicySync,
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
        last_phase: Option<Phase>,
    ) -> bool {
        let exit_code = failed.last_exit.as_ref().map(|it| it.code);
        let failure = Failure {
            started_at: failed.created,
            failed_at: failed.ready_changed,
            has_other_cause: exit_code != Some(GENERAL_FAILURE),
        };
        self.jobs.retries == Some(true)
            && failure.is_explained_by_restart(cluster, self.newest_broker.as_ref(), last_phase)
    }

    /// A refused pod is no news for an object whose `phase` and `reason` already say that it cannot run.
    pub(crate) fn findings(
        &self,
        phase: Phase,
        reason: Reason,
    ) -> impl Iterator<Item = Finding> + use<> {
        let should_run =
            !matches!(phase, Phase::Pending | Phase::Terminating) && !reason.needs_user_action();
        let refused_pod = match &self.missing_pod {
            Some(MissingPod::Refused { why }) if should_run => {
                let seen = format!("its pod cannot be created: {why}");
                Some(Finding::new(Reason::PodRefused, seen).outage())
            }
            _ => None,
        };
        let findings = [
            refused_pod,
            Finding::warning(Reason::NotAllowedByInstallation, &self.not_allowed),
            Finding::warning(Reason::ArchiveOnBrokerVolume, &self.on_broker_volume),
        ];
        findings.into_iter().flatten()
    }

    /// No watch reports the progress of a `running` attempt, or why a pod is missing.
    pub(crate) fn requeue_after(&self, running: Option<&Pod>) -> Option<Duration> {
        (running.is_some() || self.missing_pod.is_some()).then_some(Duration::from_secs(10))
    }
}
