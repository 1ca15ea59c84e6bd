//! The topics that a backup saves: those that its user chose, and the checkpoints of sources.

use rivven_contract::checkpoint::is_checkpoint;
use serde::{Deserialize, Serialize};

use super::topics::Choice;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Selection {
    #[serde(flatten)]
    pub chosen: Choice,
    /// A restore point without this field has only the chosen topics. It must not
    /// hide the checkpoints that another schedule has saved.
    #[serde(default)]
    checkpoints: bool,
}

impl Selection {
    /// A source that has lost its checkpoint starts over, or leaves changes out.
    pub fn with_checkpoints(chosen: &Choice) -> Self {
        Self {
            chosen: chosen.clone(),
            checkpoints: true,
        }
    }

    pub fn exactly(chosen: &Choice) -> Self {
        Self {
            chosen: chosen.clone(),
            checkpoints: false,
        }
    }

    pub fn has(&self, topic: &str) -> bool {
        self.chosen.has(topic) || self.checkpoints && is_checkpoint(topic)
    }

    /// The patterns with a `*` that select topics.
    pub fn patterns(&self) -> Vec<&str> {
        if self.chosen.topics.is_empty() {
            return vec!["*"];
        }
        let chosen = self.chosen.topics.iter().map(String::as_str);
        let checkpoints = self.checkpoints.then_some("rivven-connect-state.*");
        chosen
            .filter(|it| it.contains('*'))
            .chain(checkpoints)
            .collect()
    }

    pub fn is_everything(&self) -> bool {
        self.chosen.is_everything()
    }
}
