//! What the operator records of the revisions that have run.

use serde::{Deserialize, Serialize};

use super::release::UpgradeFrom;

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
#[non_exhaustive]
pub struct History<R> {
    /// The revision that was in force when the pod template was last written.
    pub accepted: Option<R>,
    /// The last revision on which every pod was healthy.
    pub proven: Option<R>,
    pub halt: Option<Halt>,
    pub upgrade_from: Option<UpgradeFrom>,
}

impl<R> Default for History<R> {
    fn default() -> Self {
        Self {
            accepted: None,
            proven: None,
            halt: None,
            upgrade_from: None,
        }
    }
}
