//! Requests a copy of the tables for each new sink that builds tables, because retention may have deleted the last one.
//!
//! The request is a setting of the source: the consumer groups of those sinks. The source remembers the groups that it
//! has served, so neither a restart nor an upgrade repeats a copy.

use std::collections::{BTreeMap, BTreeSet};

use rivven_contract::pattern::matches;

use super::admission::Checked;
use super::view::{sink_id, source_id};
use crate::api::connectors::{SinkConnector, SourceConnector};
use crate::connect::render::translate::Translated;

pub(super) fn request_copies(checked: &mut Checked) {
    let (spec, translated) = (&checked.connect.spec, &mut checked.outcome.translated);
    let builds_tables = |sink: &&SinkConnector| {
        let sink = translated.get(&sink_id(sink));
        sink.is_some_and(Translated::builds_tables)
    };
    let sinks: Vec<_> = spec.sinks.iter().filter(builds_tables).collect();
    let is_cdc = |it: &&SourceConnector| matches!(&*it.connector, "postgres-cdc" | "mysql-cdc");
    for source in spec.sources.iter().filter(is_cdc) {
        // A source gets only its own readers, so that a sink of other topics does not restart its worker.
        let destinations = source.destinations();
        let mut groups = BTreeMap::<_, BTreeSet<_>>::new();
        for sink in &sinks {
            let is_written = |read: &&String| destinations.iter().any(|it| may_overlap(it, read));
            for topic in sink.topics.iter().filter(is_written) {
                let topics = groups.entry(sink.consumer_group.as_str()).or_default();
                topics.insert(topic.as_str());
            }
        }
        // A source that ends would run again if its settings changed.
        if let Some(source) = translated.get_mut(&source_id(source))
            && !source.ends
            && !groups.is_empty()
        {
            source.copy_for(&groups);
        }
    }
}

/// Whether a topic may match both names or patterns.
fn may_overlap(left: &str, right: &str) -> bool {
    match (left.split_once('*'), right.split_once('*')) {
        (Some((left, _)), Some((right, _))) => left.starts_with(right) || right.starts_with(left),
        _ => matches(left, right) || matches(right, left),
    }
}
