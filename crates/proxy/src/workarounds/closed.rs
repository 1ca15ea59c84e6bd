//! Fault: the broker answers "not found" for a topic that it could not open, so a backup would record
//! its deletion. The proxy adds the cause to that answer. It keeps no state.

use std::collections::HashSet;
use std::fs;
use std::path::Path;

use anyhow::Result;
use rivven_broker_client::topic::check_name;
use rivven_broker_client::{Class, Refused};
use rivven_protocol::Response;
use serde::Deserialize;
use tokio::task::spawn_blocking;

/// The folder with which the volume check closes a topic.
const MARK: &str = "partition-0/18446744073709551615.log";
/// The broker's list of topics. It keeps one that failed to open until the next change.
const LIST: &str = "topic_metadata.json";

#[derive(Deserialize)]
struct Listed {
    name: String,
}

/// `data` is the broker's data directory.
pub(super) async fn explain(answer: &mut Response, data: &Path, topic: &str) -> Result<()> {
    if let Response::Error { message } = answer
        && Class::of(message) == Class::NotFound
        && check_name(topic).is_ok()
    {
        let data = data.to_owned();
        let topic = topic.to_owned();
        if spawn_blocking(move || is_on_volume(&data, &topic)).await? {
            message.push_str(Refused::NOT_OPENED);
        }
    }
    Ok(())
}

/// The folder alone proves nothing, because that of a deleted topic stays too.
fn is_on_volume(data: &Path, topic: &str) -> bool {
    listed(data).is_some_and(|it| it.contains(topic)) || is_closed(data, topic)
}

/// Returns the topics in the broker's list, if that can be read.
pub(super) fn listed(data: &Path) -> Option<HashSet<String>> {
    let list: Vec<Listed> = serde_json::from_slice(&fs::read(data.join(LIST)).ok()?).ok()?;
    Some(list.into_iter().map(|it| it.name).collect())
}

pub(super) fn is_closed(data: &Path, topic: &str) -> bool {
    data.join(topic).join(MARK).is_dir()
}
