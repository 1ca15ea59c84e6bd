//! Judges a pod template by its pods. [`judge`] verifies and halts the rollouts of brokers and of workers.

use chrono::{DateTime, Utc};

use crate::facts::{Broker, Container, MissingPod, Pod, START_DEADLINE, StatefulSet};

/// A template that has never served has failed after this many crashes.
pub(super) const MAX_CRASHES: u32 = 3;

/// How pods are replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strategy {
    /// Nothing does the work of a pod until its successor runs. So the new pod is checked first, and is rolled
    /// back if it fails.
    Recreate,
    /// The other pods serve meanwhile. So the rollout halts at the first pod that fails.
    Rolling,
}

/// A broker or a worker during the rollout of a template.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Replica<'a> {
    /// Its pod has an earlier template.
    Outdated,
    /// It has no pod. The deadline counts from this time, if there is one.
    Missing(Option<DateTime<Utc>>),
    /// Kubernetes refuses to create its pod.
    Refused,
    Starting(&'a Pod),
    Working,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Every replica works, so a later rollout can return to this template.
    Verified,
    /// No watch reports the `deadline`, at which the template fails unless its pods have started.
    Pending {
        deadline: Option<DateTime<Utc>>,
    },
    Failed {
        replica: u32,
    },
}

/// `replicas` are the desired ones, each with its number.
pub(crate) fn judge(
    strategy: Strategy,
    replicas: &[(u32, Replica<'_>)],
    now: DateTime<Utc>,
) -> Verdict {
    let states = || replicas.iter().map(|(_, state)| state);
    if !replicas.is_empty() && states().all(|it| matches!(it, Replica::Working)) {
        return Verdict::Verified;
    }
    // When every pod has the template, a halt protects none.
    if strategy == Strategy::Rolling && !states().any(|it| matches!(it, Replica::Outdated)) {
        return Verdict::Pending { deadline: None };
    }
    if let Some((replica, _)) = replicas.iter().find(|(_, it)| it.has_failed(strategy, now)) {
        return Verdict::Failed { replica: *replica };
    }
    let deadline = states()
        .filter_map(Replica::deadline)
        .filter(|it| *it > now)
        .min();
    Verdict::Pending {
        deadline: deadline.filter(|_| strategy == Strategy::Recreate),
    }
}

impl<'a> Replica<'a> {
    /// Returns the first `count` brokers, during the rollout of this revision of their StatefulSet.
    pub(crate) fn of_brokers(
        count: u32,
        revision: &str,
        brokers: &'a [Broker],
    ) -> Vec<(u32, Self)> {
        let state = |broker: &'a Broker| match (&broker.pod, &broker.missing) {
            (Some(pod), _) if pod.revision != revision => Self::Outdated,
            (Some(_), _) if broker.is_available() => Self::Working,
            (Some(pod), _) => Self::Starting(pod),
            (None, MissingPod::Refused { .. }) => Self::Refused,
            (None, _) => Self::Missing(None),
        };
        let broker = |ordinal| brokers.iter().find(|it| it.ordinal == ordinal);
        (0..count)
            .map(|ordinal| (ordinal, broker(ordinal).map_or(Self::Missing(None), state)))
            .collect()
    }

    fn has_failed(&self, strategy: Strategy, now: DateTime<Utc>) -> bool {
        match (self, strategy) {
            (Self::Outdated | Self::Working, _) => false,
            (Self::Refused, _) => true,
            (Self::Missing(_), _) => self.deadline().is_some_and(|it| it <= now),
            (Self::Starting(pod), Strategy::Recreate) => has_failed_to_start(pod, now),
            (Self::Starting(pod), Strategy::Rolling) => is_down(pod, now),
        }
    }

    fn deadline(&self) -> Option<DateTime<Utc>> {
        let began = match self {
            Self::Missing(since) => (*since)?,
            Self::Starting(pod) if !pod.ready => pod.created,
            _ => return None,
        };
        began.checked_add_signed(START_DEADLINE)
    }
}

/// Whether every broker is available on the current template, which makes its spec a rollback target.
pub fn is_verified(replicas: u32, set: Option<&StatefulSet>, brokers: &[Broker]) -> bool {
    let Some(revision) = set.and_then(|set| set.update_revision.as_ref()) else {
        return false;
    };
    let replicas = Replica::of_brokers(replicas, revision, brokers);
    // Only a failure depends on the strategy and the time.
    judge(Strategy::Rolling, &replicas, DateTime::default()) == Verdict::Verified
}

fn is_down(pod: &Pod, now: DateTime<Utc>) -> bool {
    !pod.ready && !pod.terminating && (pod.is_backing_off() || pod.is_overdue(now))
}

/// Whether a single broker has missed the deadline for its start. One that runs but is not ready yet may
/// be recovering its partitions, so it gets more time.
pub fn has_missed_start(pod: &Pod, now: DateTime<Utc>) -> bool {
    let is_stuck = pod.has_started() != Some(true) || is_down(pod, now);
    !pod.ready && !pod.terminating && is_stuck && now - pod.created >= START_DEADLINE
}

pub(super) fn has_failed_to_start(pod: &Pod, now: DateTime<Utc>) -> bool {
    let has_exited = pod.container != Container::Running && !pod.is_held_up();
    // The last crash has not been followed by a restart yet.
    let keeps_crashing = has_exited && pod.restarts >= MAX_CRASHES - 1;
    has_missed_start(pod, now) || keeps_crashing && !pod.ready && !pod.terminating
}
