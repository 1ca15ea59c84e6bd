//! Whether the version of a single broker has ever started. One that has not cannot have written a
//! newer format, so going back from it is no downgrade.

use rivven_fsm::cluster::admission::version_key;
use rivven_fsm::cluster::{Broker, Pod};
use serde::{Deserialize, Serialize};

/// The annotation `rivven.io/upgrade-from`. It is written together with the pod template of a newer
/// version, and removed when a container has started on that template.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct UpgradeFrom {
    version: String,
    /// Of the pod that ran then.
    revision: Option<String>,
}

impl UpgradeFrom {
    /// What to record when the version in force changes `from` one `to` another, or stays.
    pub(super) fn next(
        recorded: Option<&Self>,
        (from, to): (&str, &str),
        brokers: &[Broker],
    ) -> Option<Self> {
        let [Broker { pod, .. }] = brokers else {
            return None;
        };
        let holds = |recorded: &&Self| {
            pod.as_ref()
                .is_none_or(|pod| recorded.is_of(pod) || pod.has_started() != Some(true))
        };
        let next = recorded.filter(holds).cloned().unwrap_or_else(|| Self {
            version: from.to_owned(),
            revision: pod.as_ref().map(|pod| pod.revision.clone()),
        });
        (version_key(&next.version)? < version_key(to)?).then_some(next)
    }

    /// Whether nothing newer than `version` is known to have started.
    pub(super) fn allows(&self, version: &str, pod: &Pod) -> bool {
        (self.is_of(pod) || pod.has_started() == Some(false))
            && version_key(version) >= version_key(&self.version)
    }

    fn is_of(&self, pod: &Pod) -> bool {
        self.revision.as_ref() == Some(&pod.revision)
    }
}
