//! Tracks the PostgreSQL replication slots of sources, to warn when one is left behind. The status
//! is the only record of a removed source, and no step depends on it.

use std::collections::BTreeMap;

use rivven_fsm::connect::Connector;
use serde_json::Value;

use super::view::source_id;
use crate::api::RivvenConnect;
use crate::connect::render::text::Node;
use crate::connect::render::translate::Translated;

/// Returns the slots in use, by source. A source that is not `translated` keeps its recorded one.
pub(super) fn current(
    connect: &RivvenConnect,
    translated: &BTreeMap<Connector, Translated>,
) -> BTreeMap<String, String> {
    let (mut recorded, sources) = (recorded(connect), connect.spec.sources.iter());
    let streaming = sources.filter(|source| source.enabled && source.connector == "postgres-cdc");
    let slots = streaming.filter_map(|source| {
        let slot = match translated.get(&source_id(source)) {
            Some(translated) => slot_of(translated),
            None => recorded.remove(source.name.as_str()),
        };
        Some((source.name.clone(), slot?.to_owned()))
    });
    slots.collect()
}

/// Describes each recorded slot that no source uses any more.
pub(crate) fn abandoned(connect: &RivvenConnect, used: &BTreeMap<String, String>) -> Vec<String> {
    let is_deleted = connect.metadata.deletion_timestamp.is_some();
    let mut slots = recorded(connect);
    slots.retain(|source, slot| is_deleted || used.get(*source).is_none_or(|used| used != slot));
    let describe = |(source, slot)| {
        format!("source {source} leaves its replication slot {slot} in PostgreSQL")
    };
    slots.into_iter().map(describe).collect()
}

fn recorded(connect: &RivvenConnect) -> BTreeMap<&str, &str> {
    let connectors = connect.status.iter().flat_map(|status| &status.connectors);
    connectors
        .filter_map(|c| Some((c.name.as_str(), c.replication_slot.as_deref()?)))
        .collect()
}

fn slot_of(source: &Translated) -> Option<&str> {
    match source.entry.at(&["config", "slot_name"]) {
        _ if source.ends => None,
        Some(Node::Plain(Value::String(name))) => Some(name),
        Some(_) => Some("(named in its Secret)"),
        None => Some("rivven_slot"),
    }
}
