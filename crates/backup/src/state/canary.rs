//! Tells a topic that was deleted from one that an older volume has never had.
//!
//! Each topic has the canaries of the last backup that has seen it. One value for the whole state would not do:
//! the backup of other topics may replace it with that of the older volume.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::Result;

use super::replay::State;
use crate::archive::journal::Step;
use crate::broker::live::Live;
use crate::broker::{Broker, canary};

impl State {
    pub(super) fn note_canaries(&mut self, step: &Step) {
        let Some(canaries) = step.canaries.clone().map(Arc::new) else {
            return;
        };
        for (name, topic) in &mut self.topics {
            let known = topic.canaries.as_ref();
            if step.choice.has(name) && known.is_none_or(|known| known.time < canaries.time) {
                topic.canaries = Some(canaries.clone());
            }
        }
    }

    /// Those of the `wanted` topics that were saved from a later state of the volume than the broker has now.
    pub(crate) async fn ahead_of(
        &self,
        broker: &mut Broker,
        live: &Live,
        wanted: impl Fn(&str) -> bool,
    ) -> Result<BTreeSet<&str>> {
        let (mut ahead, mut answers) = (BTreeSet::new(), BTreeMap::new());
        for (name, topic) in &self.topics {
            let Some(noted) = topic.canaries.as_ref().filter(|_| wanted(name)) else {
                continue;
            };
            let has_gone_back = match answers.get(&noted.time) {
                Some(answer) => *answer,
                None => canary::has_gone_back(broker, live, noted).await?,
            };
            answers.insert(noted.time, has_gone_back);
            ahead.extend(has_gone_back.then_some(name.as_str()));
        }
        Ok(ahead)
    }
}
