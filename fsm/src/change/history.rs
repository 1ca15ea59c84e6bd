//! What the operator records of the revisions that have run.

use serde::{Deserialize, Serialize};

use super::release::UpgradeFrom;
use super::revision::Revision;
use crate::facts::version::version_key;
use crate::facts::{Answer, Broker, StatefulSet};

/// A halted rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Halt {
    /// The hash of the pod template, the only part of a spec that can break a broker.
    pub template: String,
    /// The StatefulSet revision of that template.
    pub revision: String,
    /// The broker that did not recover.
    pub broker: u32,
    /// The reason, for users.
    pub message: String,
}

impl Halt {
    /// A halt that ends only with a change of the spec, because it names no pod that could recover.
    pub(crate) const fn new(template: String, message: String) -> Self {
        Self {
            template,
            revision: String::new(),
            broker: 0,
            message,
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct History<R> {
    /// The revision that was in force when the pod template was last written.
    pub accepted: Option<R>,
    /// The last revision on which every pod was healthy.
    pub last_good: Option<R>,
    pub halt: Option<Halt>,
    pub upgrade_from: Option<UpgradeFrom>,
}

impl<R: Revision> History<R> {
    /// Returns the oldest version that a broker runs, or may have run last. `None`: none is known to differ from
    /// the accepted one.
    pub fn oldest_version<'a>(
        &'a self,
        set: Option<&StatefulSet>,
        brokers: &'a [Broker],
    ) -> Option<&'a str> {
        let replicas = self.accepted.as_ref()?.release().replicas;
        let revision = set.and_then(|it| it.update_revision.as_ref());
        let mut versions = Vec::new();
        for broker in brokers {
            match (&broker.pod, &broker.answer) {
                // Only the volume of a removed broker is left.
                (None, _) if broker.ordinal >= replicas => {}
                // It runs the accepted version, even if a custom build reports another one than its tag.
                (Some(pod), Answer::Reported { .. }) if Some(&pod.revision) == revision => {}
                (_, Answer::Reported { version, .. }) if version_key(version).is_some() => {
                    versions.push(version.as_str());
                }
                // No revision is verified if a broker was down at the first edit.
                _ => {
                    versions.extend(self.last_good.as_ref().map(|it| it.release().version));
                    versions.extend(self.upgrade_from.as_ref().map(|it| it.version.as_str()));
                }
            }
        }
        versions.retain(|it| version_key(it).is_some());
        versions.into_iter().min_by_key(|it| version_key(it))
    }
}

impl<R> Default for History<R> {
    fn default() -> Self {
        Self {
            accepted: None,
            last_good: None,
            halt: None,
            upgrade_from: None,
        }
    }
}
