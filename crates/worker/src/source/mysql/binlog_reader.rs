//! A connection that reads the binary log and tracks its position.

use anyhow::{Context, Result};
use futures::StreamExt;
use mysql_async::binlog::events::Event;
use mysql_async::prelude::Queryable;
use mysql_async::{BinlogStream, BinlogStreamRequest, Sid};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use super::binlog::event::{FORMAT, HEARTBEAT, ROTATE};
use super::binlog::gtid::Gtids;
use super::config::Config;
use super::connection::{READ_TIMEOUT, error_code};
use super::server::{Position, Server};

/// The error code for a start position that the server cannot serve.
const CANNOT_SEND: u16 = 1236;
/// The flag of an event that the server generates for a reader, and that is not in the log file.
const ARTIFICIAL: u16 = 0x20;

#[derive(Debug, thiserror::Error)]
#[error(
    "cannot read the binary log; check the server, the grant REPLICATION SLAVE, and that server_id is unique"
)]
pub(super) struct Disconnected;

pub(super) enum Start<'a> {
    At(&'a Position),
    After(&'a Gtids),
}

/// An event that identifies a log file. Name and offset are not enough: after a log reset, a new file
/// has the old name and may have an event at the same offset.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct EventFingerprint {
    offset: u64,
    checksum: u32,
}

pub(super) struct BinlogReader {
    stream: BinlogStream,
    deadline: Option<Instant>,
    /// The end of the last event that has a position. Those in a compressed transaction have none,
    /// and neither have most of those in a transaction of MariaDB 11.4.
    pub(super) position: Position,
    /// The event that ends at `position`, unless it is in the previous file.
    pub(super) fingerprint: Option<EventFingerprint>,
}

impl BinlogReader {
    /// Opens the log. The server disconnects any other reader with the same `id`. Without an `id`, no
    /// other reader is affected, and reading stops at the current end of the log.
    pub(super) async fn open(
        config: &Config,
        server: &Server,
        start: Start<'_>,
        id: Option<u32>,
    ) -> Result<Self> {
        let mut connection = server.connect(config).await?;
        // The period is in nanoseconds. Without the capability, MariaDB rewrites events for old
        // replicas. Nothing is read while a table without a key is copied, which can take hours.
        let settings = "SET @master_heartbeat_period = 1000000000, @mariadb_slave_capability = 4,
            net_write_timeout = 2147483";
        connection.query_drop(settings).await?;
        let mut request = BinlogStreamRequest::new(id.unwrap_or(0));
        if id.is_none() {
            request = request.with_non_blocking();
        }
        let request = match start {
            Start::At(start) => request
                .with_filename(start.file.as_bytes())
                .with_pos(start.offset),
            // The text has only digits, dashes and commas, or else `sources` would not be empty.
            Start::After(gtids) if server.is_mariadb && gtids.sources().next().is_none() => {
                let state =
                    format!("SET @slave_connect_state = '{gtids}', @slave_gtid_strict_mode = 1");
                connection.query_drop(state).await?;
                request
            }
            Start::After(gtids) => {
                let sources: Result<Vec<Sid<'_>>, _> =
                    gtids.sources().map(|text| text.parse()).collect();
                request.with_gtid().with_gtid_set(sources?)
            }
        };
        Ok(Self {
            stream: connection
                .get_binlog_stream(request)
                .await
                .context(Disconnected)?,
            deadline: None,
            position: Position::default(),
            fingerprint: None,
        })
    }

    /// Waits for the next event. It is safe to cancel.
    pub(super) async fn next(&mut self) -> Result<Event> {
        self.next_or_end().await?.context(Disconnected)
    }

    async fn next_or_end(&mut self) -> Result<Option<Event>> {
        let deadline = *self
            .deadline
            .get_or_insert_with(|| Instant::now() + READ_TIMEOUT);
        let next = timeout_at(deadline, self.stream.next())
            .await
            .context(Disconnected)?;
        self.deadline = None;
        let event = next.transpose().context(Disconnected)?;
        if let Some(event) = &event {
            self.advance_position(event)?;
        }
        Ok(event)
    }

    fn advance_position(&mut self, event: &Event) -> Result<()> {
        let header = event.header();
        let code = header.event_type_raw();
        if code == ROTATE {
            let (offset, name) = without_checksum(event)
                .split_first_chunk()
                .context(Disconnected)?;
            let file = String::from_utf8_lossy(name).into_owned();
            self.position = Position {
                file,
                offset: u64::from_le_bytes(*offset),
            };
            self.fingerprint = None;
            return Ok(());
        }
        let is_elsewhere =
            code == HEARTBEAT && !event.data().starts_with(self.position.file.as_bytes());
        if header.log_pos() == 0 || is_elsewhere {
            return Ok(());
        }
        // Events hold only the low 32 bits of their position, but a large transaction can exceed 4 GiB.
        let step = u64::from(header.log_pos()).wrapping_sub(self.position.offset) & 0xFFFF_FFFF;
        // A larger step has wrapped around, so the event lies before the position.
        if step < 1 << 31 {
            self.position.offset += step;
        }
        if code != HEARTBEAT && header.flags_raw() & ARTIFICIAL == 0 {
            let mut checksum = crc32fast::Hasher::new_with_initial(header.timestamp());
            // The server changes this event when it sends it.
            if code != FORMAT {
                checksum.update(event.data().get(..64).unwrap_or(event.data()));
            }
            self.fingerprint = Some(EventFingerprint {
                offset: self
                    .position
                    .offset
                    .saturating_sub(header.event_size().into()),
                checksum: checksum.finalize(),
            });
        }
        Ok(())
    }
}

/// The data of a `ROTATE` event. The library leaves the checksum on the first event of a connection, because
/// only the second says that events have one.
fn without_checksum(event: &Event) -> &[u8] {
    let header = event.header();
    let Some((rest, last)) = event.data().split_last_chunk() else {
        return event.data();
    };
    let mut checksum = crc32fast::Hasher::new();
    checksum.update(&header.timestamp().to_le_bytes());
    checksum.update(&[header.event_type_raw()]);
    for number in [header.server_id(), header.event_size(), header.log_pos()] {
        checksum.update(&number.to_le_bytes());
    }
    checksum.update(&header.flags_raw().to_le_bytes());
    checksum.update(rest);
    if checksum.finalize() == u32::from_le_bytes(*last) {
        rest
    } else {
        event.data()
    }
}

/// The first event that the server has from `start` on, or `None` if it cannot start there.
pub(super) async fn first_fingerprint(
    config: &Config,
    server: &Server,
    start: Start<'_>,
) -> Result<Option<EventFingerprint>> {
    let mut log = BinlogReader::open(config, server, start, None).await?;
    while log.fingerprint.is_none() {
        match log.next_or_end().await {
            Ok(Some(_)) => {}
            Err(error) if error_code(&error) != Some(CANNOT_SEND) => return Err(error),
            Ok(None) | Err(_) => break,
        }
    }
    Ok(log.fingerprint)
}

impl EventFingerprint {
    pub(super) async fn is_in(self, file: &str, config: &Config, server: &Server) -> Result<bool> {
        let start = Position {
            file: file.to_owned(),
            offset: self.offset,
        };
        Ok(first_fingerprint(config, server, Start::At(&start)).await? == Some(self))
    }
}
