//! Replication slots.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use postgres_protocol::escape::{escape_identifier, escape_literal};
use serde::Deserialize;

use super::catalog::CapturedTable;
use super::config::Config;
use super::connection::{Connection, Purpose};
use super::login::LazyConnection;
use super::pgoutput::Lsn;
use super::snapshot;
use crate::context::Context;
use crate::status::CopyProgress;

const REQUIREMENTS: &str = "cannot create a replication slot; it needs wal_level = logical, a user with REPLICATION and room in max_replication_slots";

#[derive(Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "the columns of a query")]
pub(crate) struct Slot {
    active: bool,
    pub(crate) confirmed: Option<Lsn>,
    /// The server keeps the WAL from here on.
    pub(crate) restart: Option<Lsn>,
    is_compatible: bool,
    /// The server has deleted WAL that the slot still needed.
    pub(crate) is_lost: bool,
    /// The slot's `failover` option, which exists since PostgreSQL 17, is off.
    pub(crate) lacks_failover: bool,
    pub(crate) retained_bytes: Option<u64>,
}

pub(crate) async fn find(connection: &mut Connection, config: &Config) -> Result<Option<Slot>> {
    let sql = format!(
        "SELECT active, confirmed_flush_lsn - '0/0' AS confirmed, restart_lsn - '0/0' AS restart,
            (wal_status = 'lost') IS TRUE AS is_lost,
            (plugin = 'pgoutput' AND database = current_database()) IS TRUE AS is_compatible,
            (to_jsonb(s) ->> 'failover' = 'false') IS TRUE AS lacks_failover,
            greatest(pg_current_wal_lsn() - restart_lsn, 0) AS retained_bytes
        FROM pg_replication_slots s WHERE slot_name = {}",
        escape_literal(&config.slot_name)
    );
    Ok(connection.select(&sql).await?.pop())
}

/// Finds the slot, and waits a while for the server to notice that its last client has disconnected.
pub(crate) async fn find_unused(
    connection: &mut Connection,
    config: &Config,
) -> Result<Option<Slot>> {
    let name = &config.slot_name;
    for _ in 0..50 {
        let Some(slot) = find(connection, config).await? else {
            return Ok(None);
        };
        ensure!(
            slot.is_compatible,
            "the slot {name} belongs to another database or plugin: set another slot_name"
        );
        if !slot.active {
            return Ok(Some(slot));
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    bail!(
        "the slot {name} is in use: give each source its own slot_name, or, if the worker has lost its node, keep the slot and wait for wal_sender_timeout"
    )
}

/// How much WAL a slot may hold back before the server invalidates it, if there is a limit.
pub(crate) async fn keep_limit(connection: &mut Connection) -> Result<Option<u64>> {
    let sql = "SELECT setting::int8 << 20 FROM pg_settings WHERE name = 'max_slot_wal_keep_size'";
    let values = connection.execute(sql).await?;
    // Negative without a limit.
    Ok(values.first().and_then(|bytes| bytes.parse().ok()))
}

/// Creates the slot, in place of a lost one if there is one.
pub(crate) async fn create(
    connection: &mut Connection,
    context: &Context,
    config: &Config,
    tables: &[CapturedTable],
) -> Result<()> {
    let name = escape_literal(&config.slot_name);
    let failover = if connection.version >= 17 {
        ", failover => true"
    } else {
        ""
    };
    let create = format!("SELECT pg_create_logical_replication_slot({name}, 'pgoutput'{failover})");
    ensure!(
        config.auto_create_slot,
        "the slot {name} is missing or invalid: run `{create}`"
    );
    let drop_lost = format!(
        "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots
        WHERE slot_name = {name} AND wal_status = 'lost'"
    );
    connection.execute(&drop_lost).await?;
    // Creating a slot waits for all open transactions, but blocks no other session meanwhile.
    let create = format!("SET LOCAL lock_timeout = 0; {create}");
    tokio::select! {
        created = connection.execute(&create) => created.context(REQUIREMENTS).map(drop),
        () = report_waiting(context, config, tables) => Ok(()),
    }
}

/// Reports in the status what the creation of the slot waits for. Never returns.
async fn report_waiting(context: &Context, config: &Config, tables: &[CapturedTable]) {
    let mut session = LazyConnection::default();
    let mut reported = None;
    loop {
        tokio::time::sleep(Duration::from_secs(2)).await;
        let oldest = async { snapshot::name_transaction(session.get(config).await?, None).await };
        if let Ok(Some(transaction)) = oldest.await
            && reported.replace(transaction.clone()).as_ref() != Some(&transaction)
        {
            tracing::warn!("the new slot waits for {transaction}");
            context.status.lock().health.copy = tables.first().map(|table| CopyProgress {
                table: table.rule.name(),
                rows: 0,
                estimated_rows: table.description.estimated_rows,
                tables_left: tables.len(),
                waiting_for: Some(transaction),
            });
        }
    }
}

/// Lets standbys synchronize a slot that was created without `failover`.
pub(crate) async fn allow_failover(config: &Config) {
    let alter = async {
        let mut connection = Connection::open(config, Purpose::Replication).await?;
        let slot = escape_identifier(&config.slot_name);
        connection
            .execute(&format!("ALTER_REPLICATION_SLOT {slot} (FAILOVER true)"))
            .await?;
        connection.close().await
    };
    // Do not alter a slot that the user manages. The source also works without failover.
    if config.auto_create_slot
        && let Err(error) = alter.await
    {
        tracing::warn!("the slot will not survive a failover: {error:#}");
    }
}

/// Refuses a standby, before anything is created. A snapshot on a standby does not list the transactions
/// that it sees, so the chunks of a copy could not be placed in the stream.
pub(crate) async fn require_primary(connection: &mut Connection) -> Result<()> {
    ensure!(
        connection.execute("SELECT pg_is_in_recovery()").await? == ["f"],
        "the server is a standby: set host to the primary"
    );
    Ok(())
}
