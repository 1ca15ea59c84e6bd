//! Waits between the steps of a recovery, and ends a wait that needs a person.

use std::time::Duration;

use anyhow::Result;
use rivven_fsm::recovery::{Object, Wait};
use rivven_fsm::status::{ConditionType, Reason};
use rivven_operator::k8s::status::CommonStatus;
use tokio::time::{Instant, sleep};

use super::messages::{object, status, taint};
use super::observe::View;
use crate::facts::name;
use crate::text::{plain, say};

/// How long Kubernetes, the operator or a backup may show no progress.
pub const PATIENCE: Duration = Duration::from_mins(3);
/// A failure may be that of the previous request, until the operator has replaced its Job.
const AFTER_FAILURE: Duration = Duration::from_secs(30);

pub async fn pause() {
    sleep(Duration::from_secs(1)).await;
}

pub struct Waiting {
    what: String,
    since: Instant,
}

impl Waiting {
    pub fn new() -> Self {
        Self {
            what: String::new(),
            since: Instant::now(),
        }
    }

    /// Prints what the recovery waits for. Returns the problem once that has not changed for too long.
    pub async fn until_next_look(&mut self, view: &View<'_>, wait: Wait) -> Result<Option<String>> {
        let what = subject(view, wait);
        if what != self.what {
            say(&format!("Waiting for {what}."))?;
            (self.what, self.since) = (what, Instant::now());
        }
        if self.since.elapsed() > limit(view, wait) {
            return Ok(Some(problem(view, wait)));
        }
        pause().await;
        Ok(None)
    }
}

fn subject(view: &View<'_>, wait: Wait) -> String {
    match wait {
        Wait::Deletion(it) => format!("the deletion of {}", object(view, it)),
        Wait::Binding => "Kubernetes to bind the claim".to_owned(),
        Wait::Broker if is_retrying(view) => "another attempt of the rebuild".to_owned(),
        Wait::Broker if view.seen.is_status_current => {
            format!(
                "the broker; the cluster reports {}",
                plain(view.cluster.reason().unwrap_or_default())
            )
        }
        Wait::Backup => match view
            .backup()
            .and_then(|it| it.status.as_ref()?.progress.as_ref())
        {
            Some(progress) => format!("the backup, which is at {}", plain(progress)),
            None => "the backup to save".to_owned(),
        },
        _ => "the operator".to_owned(),
    }
}

/// The cluster reports the last failure for as long as the next attempt runs.
fn is_retrying(view: &View<'_>) -> bool {
    let ready = view.job.as_ref().and_then(|it| it.status.as_ref()?.ready);
    view.cluster.reports(Reason::RestoreFailed) && ready > Some(0)
}

fn limit(view: &View<'_>, wait: Wait) -> Duration {
    // `status.reason` may name a risk instead of the progress.
    let cause = view.cluster.condition_if(ConditionType::Ready, false);
    let cause = cause.filter(|_| view.seen.is_status_current);
    let reports = |reason: Reason| cause.is_some_and(|it| it.reason == reason.as_str());
    match wait {
        Wait::Deletion(Object::Pod) => {
            let grace = view
                .pod
                .as_ref()
                .and_then(|it| it.metadata.deletion_grace_period_seconds);
            Duration::from_secs(grace.unwrap_or(0).unsigned_abs()).saturating_add(AFTER_FAILURE)
        }
        // Both take as long as the records need, and the operator reports their faults with other reasons.
        Wait::Broker if reports(Reason::Restoring) || reports(Reason::BrokersStarting) => {
            Duration::MAX
        }
        Wait::Broker if is_retrying(view) => Duration::MAX,
        Wait::Broker if reports(Reason::RestoreFailed) => AFTER_FAILURE,
        _ => PATIENCE,
    }
}

fn problem(view: &View<'_>, wait: Wait) -> String {
    match (wait, view.backup()) {
        (Wait::Deletion(Object::Pod), _) => {
            let node = view.node_name().unwrap_or_default();
            format!("the broker's pod does not stop, and may still run on node {node}; {}", taint(node))
        }
        (Wait::Deletion(it), _) => format!("a finalizer or a pod blocks the deletion; see: kubectl describe {}", object(view, it)),
        (Wait::Binding, _) => format!("the claim does not bind; see: kubectl describe {}", object(view, Object::Claim)),
        (Wait::Broker, _) if view.seen.is_status_current => format!("the cluster reports {}", status(&view.cluster)),
        (Wait::Backup, Some(backup)) => format!(
            "the broker serves, but its backup has not saved yet, and reports {}\nTo run it now: kubectl rivven backup {}",
            status(backup),
            name(backup)
        ),
        _ => "the operator does not update the cluster's status; see docs/on-call.md#the-operator-is-down".to_owned(),
    }
}
