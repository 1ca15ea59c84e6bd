//! Finds the topics whose tables need a copy for a new sink.
//!
//! A sink that builds tables needs a whole copy of each, which the topic's retention may have deleted. The operator
//! lists such sinks in the source's settings. Checkpoints remember their consumer groups, so each sink causes at
//! most one copy of a table, however often the worker restarts.

use std::collections::BTreeSet;

use anyhow::Result;
use rivven_contract::pattern::matches;

use crate::broker::Broker;
use crate::source::selection::SinkGroups;

/// Those of `topics` that have lost their beginning, and that a group reads which is not `known`.
pub(super) async fn expired_topics(
    broker: &mut Broker,
    groups: &SinkGroups,
    known: &BTreeSet<String>,
    mut topics: BTreeSet<String>,
) -> Result<BTreeSet<String>> {
    let new = groups.iter().filter(|(group, _)| !known.contains(*group));
    let patterns: Vec<_> = new.flat_map(|(_, patterns)| patterns).collect();
    topics.retain(|topic| patterns.iter().any(|pattern| matches(pattern, topic)));
    let mut expired = BTreeSet::new();
    for partition in broker.partitions_of(&topics).await? {
        if broker.bounds(&partition).await?.start > 0 {
            expired.insert(partition.topic);
        }
    }
    Ok(expired)
}
