//! Gives each server ID to one MySQL source.

use rivven_fsm::connect::{Contender, worker_of, yields_to};
use rivven_fsm::status::{Cause, Reason};
use serde_json::Value;

use super::accepted::{Accepted, Entry};
use super::view::source_id;
use crate::api::RivvenConnect;
use crate::api::connectors::{SnapshotMode, SourceConnector};
use crate::connect::render::translate::SecretData;

/// Refuses a second source with one server ID: MySQL disconnects a replica when another one has its ID.
/// Without an ID, the worker gives each source its own.
pub(super) fn check(
    connect: &RivvenConnect,
    source: &SourceConnector,
    secret: Option<&SecretData>,
    accepted: &Accepted,
) -> Result<(), Cause> {
    // Only sources with the same Secret are compared.
    let is_in_secret = secret.is_some_and(|secret| secret.contains_key("server_id"));
    let own = replica(source, is_in_secret);
    let sources = connect.spec.sources.iter();
    let sharing = sources.filter(|other| own.is_some() && replica(other, is_in_secret) == own);
    let runs = |source| match accepted.entry(&source_id(source)) {
        Some(Entry::Source(before)) => replica(before, is_in_secret) == own,
        _ => worker_of(&accepted.placement, &source_id(source)).is_some(),
    };
    let contenders = sharing.map(|other| Contender {
        source: &other.name,
        is_holder: runs(other),
    });
    let Some(keeper) = yields_to(&source.name, contenders) else {
        return Ok(());
    };
    let message =
        format!("mysqlCdc.serverId: source {keeper} uses the same ID on this server; set another");
    Err(Cause::new(Reason::ConnectorRefused, message))
}

/// Identifies the server and the server ID of a source, as far as its spec shows them.
fn replica(source: &SourceConnector, is_in_secret: bool) -> Option<impl PartialEq> {
    let (cdc, config) = (source.mysql_cdc.as_ref(), |key| source.config.get(key));
    let id = config("server_id").and_then(Value::as_u64);
    let id = id.or_else(|| cdc?.server_id.map(u64::from));
    // The Secret has precedence.
    let id = if is_in_secret {
        None
    } else {
        Some(id.filter(|id| *id != 0)?)
    };
    let ends = cdc.is_some_and(|cdc| cdc.snapshot_mode == Some(SnapshotMode::InitialOnly))
        || config("snapshot").is_some_and(|snapshot| snapshot["mode"] == "initial_only");
    let server = (&source.config_secret_ref, config("host"), config("port"));
    (source.enabled && source.connector == "mysql-cdc" && !ends).then_some((server, id))
}
