//! Decides whether brokers may roll back to an earlier spec. A single broker cannot roll back from a
//! version that has started on its volume, because that version may have written a newer format.

use std::collections::BTreeSet;

use chrono::TimeDelta;
use serde::{Deserialize, Serialize};

use crate::facts::version::{skips_release, version_key};
use crate::facts::{Broker, Pod};

/// The part of a spec that a rollback depends on.
#[derive(Clone, Copy, Debug)]
pub struct Release<'a> {
    pub image: &'a str,
    pub version: &'a str,
    pub replicas: u32,
}

impl<'a> Release<'a> {
    /// For pods that write no files whose format depends on their version.
    pub(super) const WITHOUT_VOLUMES: Self = Self::new("", "", 0);

    pub const fn new(image: &'a str, version: &'a str, replicas: u32) -> Self {
        Self {
            image,
            version,
            replicas,
        }
    }

    /// A tag such as `latest` names the same version only within one image.
    fn is_same_version(self, other: Release<'_>) -> bool {
        self.version == other.version
            && (self.image == other.image || version_key(self.version).is_some())
    }
}

fn pods(brokers: &[Broker]) -> impl Iterator<Item = &Pod> {
    brokers.iter().filter_map(|broker| broker.pod.as_ref())
}

/// Whether a failed rollout may roll back to `last_good`, the last spec that ran successfully. A single
/// broker rolls back to another version only if the new version has certainly never started.
pub fn may_return(
    last_good: Release<'_>,
    accepted: Release<'_>,
    upgrade_from: Option<&UpgradeFrom>,
    brokers: &[Broker],
) -> bool {
    let never_started = |from: &UpgradeFrom| {
        from.is_at_most(last_good.version)
            && pods(brokers).all(|pod| pod.has_started() == Some(false))
    };
    accepted.replicas > 1
        || last_good.is_same_version(accepted)
        || upgrade_from.is_some_and(never_started)
}

/// Whether a halted rollout resumes, because the broker that failed on `revision` has recovered.
pub fn has_halt_ended(
    last_good: Release<'_>,
    requested: Release<'_>,
    (ordinal, revision): (u32, &str),
    brokers: &[Broker],
) -> bool {
    // Closes the race with a pod that starts just after the halt: the only broker must not return
    // from a version that has started on its volume.
    let is_final = last_good.replicas == 1 && !last_good.is_same_version(requested);
    let has_started = |pod: &Pod| pod.revision == revision && pod.has_started() == Some(true);
    brokers.iter().any(|broker| {
        broker.ordinal == ordinal
            && (broker.is_available_on(revision)
                || (is_final && broker.pod.as_ref().is_some_and(has_started)))
    })
}

/// Whether a user may downgrade to `requested`, because the `running` version is known never to have
/// started.
pub fn is_safe_downgrade(
    (running, requested): (&str, &str),
    upgrade_from: Option<&UpgradeFrom>,
    is_first_pod: bool,
    brokers: &[Broker],
) -> bool {
    let never_started = |pod: &Pod| match upgrade_from {
        // The brokers would go straight from the version before the upgrade to the requested one.
        Some(from) => from.allows(requested, pod) && !skips_release(&from.version, requested),
        None => is_first_pod && pod.has_started() == Some(false),
    };
    // Without a pod, nothing shows what has run.
    pods(brokers).next().is_some()
        && pods(brokers).all(never_started)
        && version_key(requested) < version_key(running)
}

/// Whether this pod is the first to use its volume, because it was created as soon as it could use
/// that volume. A new claim may be bound to a recovered volume, but then `has_run` is true.
pub const fn is_first_pod(delay: TimeDelta, has_run: bool) -> bool {
    delay.num_seconds() <= 2 && !has_run
}

/// The annotation `rivven.io/upgrade-from`. It is written together with the pod template of a newer
/// version, and removed when a container has started on that template.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradeFrom {
    pub(super) version: String,
    /// The revision of the pods that ran before the upgrade.
    revision: Option<String>,
    /// Their other revisions, if the upgrade has interrupted a rollout.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    others: BTreeSet<String>,
}

impl UpgradeFrom {
    /// Returns the annotation to record for a change of version. `from` and `to` may be equal.
    pub fn next(
        recorded: Option<&Self>,
        (from, to): (&str, &str),
        brokers: &[Broker],
    ) -> Option<Self> {
        brokers.first()?;
        let holds = |recorded: &&Self| {
            pods(brokers).all(|pod| recorded.is_of(pod) || pod.has_started() != Some(true))
        };
        let next = recorded.filter(holds).cloned().unwrap_or_else(|| {
            let mut revisions: BTreeSet<_> =
                pods(brokers).map(|pod| pod.revision.clone()).collect();
            Self {
                version: from.to_owned(),
                revision: revisions.pop_first(),
                others: revisions,
            }
        });
        (version_key(&next.version)? < version_key(to)?).then_some(next)
    }

    /// Returns true if a newer version may have started all the same. After a rollback, a pod from before the
    /// upgrade can be that of an earlier attempt.
    pub(super) fn is_refuted(&self, halted_revision: Option<&str>, brokers: &[Broker]) -> bool {
        let is_newer =
            |it: &Broker| it.version().and_then(version_key) > version_key(&self.version);
        let is_of_halt =
            |pod: &Pod| halted_revision == Some(&pod.revision) && pod.has_started() == Some(true);
        brokers.iter().any(is_newer) || pods(brokers).any(is_of_halt)
    }

    /// Returns true if it is certain that nothing newer than `version` has started.
    fn allows(&self, version: &str, pod: &Pod) -> bool {
        (self.is_of(pod) || pod.has_started() == Some(false)) && self.is_at_most(version)
    }

    /// Returns true if the version before the upgrade is not newer than `version`.
    fn is_at_most(&self, version: &str) -> bool {
        version_key(version) >= version_key(&self.version)
    }

    fn is_of(&self, pod: &Pod) -> bool {
        self.revision.as_ref() == Some(&pod.revision) || self.others.contains(&pod.revision)
    }
}
