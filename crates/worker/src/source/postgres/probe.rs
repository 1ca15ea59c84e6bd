//! Asks the server that the address leads to now whether it is the one that the source reads, and what
//! could hold its stream back.

use anyhow::Result;
use postgres_protocol::escape::escape_literal;
use serde::Deserialize;

use super::config::Config;
use super::connection::{Connection, Purpose};
use super::pgoutput::Lsn;
use crate::backlog::LogOffset;
use crate::source::watchdog::{Observation, StallCause};

#[derive(Deserialize)]
struct Found {
    flushed: Lsn,
    is_streaming: bool,
    standby: Option<String>,
}

/// Tells one running server from another, without a privilege or a second WAL sender.
pub(crate) async fn start_time(connection: &mut Connection) -> Result<String> {
    Ok(connection
        .execute("SELECT pg_postmaster_start_time()")
        .await?
        .concat())
}

pub(crate) async fn observe(config: &Config, started: &str) -> Result<Observation> {
    let mut connection = Connection::open(config, Purpose::Queries).await?;
    if start_time(&mut connection).await? != started {
        return Ok(Observation::OtherServer);
    }
    let sql = format!(
        r#"WITH own AS (SELECT * FROM pg_replication_slots WHERE slot_name = {})
        SELECT pg_current_wal_flush_lsn() - '0/0' AS flushed,
            EXISTS(SELECT FROM own WHERE active) AS is_streaming,
            (SELECT name FROM own, regexp_split_to_table(
                    lower(current_setting('synchronized_standby_slots', true)), '[", ]+') name
                LEFT JOIN pg_replication_slots s ON s.slot_name = name
                WHERE name <> '' AND to_jsonb(own) ->> 'failover' = 'true'
                    AND (s.active IS NOT TRUE OR EXISTS(SELECT FROM pg_stat_activity
                        WHERE pid = own.active_pid AND wait_event = 'WaitForStandbyConfirmation'))
                ORDER BY s.restart_lsn NULLS FIRST, name LIMIT 1) AS standby"#,
        escape_literal(&config.slot_name)
    );
    let Found {
        flushed,
        is_streaming,
        standby,
    } = connection.select_one(&sql).await?;
    connection.close().await?;
    Ok(Observation::SameServer {
        end_offset: LogOffset::new("", flushed.0),
        end: Box::new(move |position| Lsn::parse(position).is_some_and(|lsn| lsn >= flushed)),
        stall_cause: if is_streaming {
            standby.map(StallCause::Standby)
        } else {
            Some(StallCause::NoStream)
        },
    })
}
