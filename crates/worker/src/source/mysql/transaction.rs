//! Collects the events of a transaction until its end, because the log also has rows that are rolled
//! back, and those of XA transactions that are only prepared.
//!
//! Up to 8 MiB of a transaction are buffered. A larger one is read from the binlog again after its commit.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::Range;

use anyhow::Result;
use mysql_async::binlog::events::{Event, GtidEvent};
use serde::{Deserialize, Serialize};

use super::binlog::effect::{Effect, Name};
use super::binlog::event;
use super::binlog::gtid::{Group, Gtid};
use super::binlog::statement::Statement;
use super::binlog::{map, rows};
use super::server::{Position, Server};

/// The most memory for the events of a transaction. A larger one is read from the binlog a second time when
/// its commit is known.
pub(super) const MAX_BYTES: usize = 8 << 20;
/// The memory overhead of an entry, in addition to its data.
const ENTRY_BYTES: usize = 512;

/// A table map or row event of a relevant table, or a statement that affects tables.
pub(super) struct Entry {
    /// How many events of the transaction are before it.
    pub(super) index: u64,
    pub(super) offset: u64,
    pub(super) event: Event,
    /// The effects of the statement, if the event has one.
    pub(super) effects: Vec<Effect>,
}

/// Where a transaction is in the log.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct BinlogRange {
    pub(super) start: Position,
    pub(super) events: u64,
    /// The indexes of the events whose rows were rolled back, in order.
    #[serde(rename = "undone")]
    rolled_back: Vec<Range<u64>>,
}

pub(super) enum End {
    /// The transaction is complete. That includes a rollback, whose rows are marked as rolled back.
    Commit,
    /// `XA PREPARE`, with the transaction's ID.
    Prepare(String),
    /// The commit or rollback of a prepared transaction.
    XaOutcome { xid: String, is_commit: bool },
}

#[derive(Default)]
pub(super) struct Transaction {
    pub(super) binlog_range: BinlogRange,
    pub(super) gtid: Option<Gtid>,
    /// `None` if the events exceed [`MAX_BYTES`].
    pub(super) entries: Option<Vec<Entry>>,
    pub(super) bytes: usize,
    /// The relevant tables for which the transaction has row events.
    pub(super) tables: BTreeSet<Name>,
    table_ids: HashSet<u64>,
    /// The index of the event at which each savepoint was set.
    savepoints: HashMap<String, u64>,
    /// If false, the transaction ends with its first statement.
    needs_commit: bool,
    /// Its statement has had no effect.
    is_uncommitted_alter: bool,
}

impl BinlogRange {
    pub(super) fn is_rolled_back(&self, index: u64) -> bool {
        let next = self.rolled_back.partition_point(|range| range.end <= index);
        self.rolled_back
            .get(next)
            .is_some_and(|range| range.contains(&index))
    }

    fn roll_back_from(&mut self, start: u64) {
        self.rolled_back.truncate(
            self.rolled_back
                .partition_point(|range| range.start < start),
        );
        self.rolled_back.push(start..self.events);
    }
}

impl Transaction {
    /// Starts a transaction if this event, which ends at `position`, can be its first.
    pub(super) fn begin(event: &Event, position: &Position) -> Result<Option<Self>> {
        let header = event.header();
        let (gtid, group) = match header.event_type_raw() {
            event::GTID | event::TAGGED_GTID => {
                let id: GtidEvent = event.read_event()?;
                let tag = id.tag().map(ToString::to_string);
                (
                    Some(Gtid::of_mysql(id.sid(), tag.as_deref(), id.gno())),
                    Group::Statement,
                )
            }
            event::MARIADB_GTID => {
                let (gtid, group) = Gtid::of_mariadb(header.server_id(), event.data())?;
                (Some(gtid), group)
            }
            event::ANONYMOUS_GTID => (None, Group::Statement),
            _ => return Ok(None),
        };
        let mut start = position.clone();
        start.offset = start.offset.saturating_sub(header.event_size().into());
        Ok(Some(Self {
            binlog_range: BinlogRange {
                start,
                events: 1,
                rolled_back: Vec::new(),
            },
            gtid,
            entries: Some(Vec::new()),
            needs_commit: group == Group::Transaction,
            is_uncommitted_alter: group == Group::UncommittedAlter,
            ..Self::default()
        }))
    }

    /// Takes the next event. Returns it as an entry if the source needs it, and how the transaction ends if
    /// this is its last event.
    pub(super) fn read(
        &mut self,
        event: Event,
        offset: u64,
        server: &Server,
        is_relevant: impl Fn(&Name) -> bool,
    ) -> Result<(Option<Entry>, Option<End>)> {
        let code = event.header().event_type_raw();
        let data = event.data();
        let index = self.binlog_range.events;
        let mut effects = Vec::new();
        let mut end = None;
        let mut is_kept = false;
        match code {
            event::HEARTBEAT => return Ok((None, None)),
            event::TABLE_MAP => {
                let id = map::table_id(data)?;
                let name = map::table_name(data)?;
                is_kept = is_relevant(&name);
                if is_kept {
                    self.table_ids.insert(id);
                    self.tables.insert(name);
                } else {
                    self.table_ids.remove(&id);
                }
            }
            event::QUERY | event::COMPRESSED_QUERY | event::LOAD_DATA => {
                let flags = event.header().flags_raw();
                let statement =
                    event::statement(code, flags, data, &server.charsets, server.lowers_names)?;
                (effects, end) = self.statement(statement);
            }
            event::COMMIT => end = Some(End::Commit),
            event::XA_PREPARE => {
                end = Some(event::prepared(data)?.map_or(End::Commit, End::Prepare));
            }
            event::INCIDENT => end = (!self.needs_commit).then_some(End::Commit),
            _ if rows::action(code).is_some() => {
                is_kept = self.table_ids.contains(&map::table_id(data)?);
            }
            _ => {}
        }
        self.binlog_range.events += 1;
        let is_kept = is_kept || !effects.is_empty();
        Ok((
            is_kept.then_some(Entry {
                index,
                offset,
                event,
                effects,
            }),
            end,
        ))
    }

    fn statement(&mut self, statement: Statement) -> (Vec<Effect>, Option<End>) {
        let mut end = None;
        match statement {
            Statement::Begin => self.needs_commit = true,
            Statement::Commit => end = Some(End::Commit),
            // This undoes no rows of non-transactional tables, because the server logs those separately.
            Statement::Rollback => {
                self.binlog_range.roll_back_from(0);
                end = Some(End::Commit);
            }
            Statement::Savepoint(name) => {
                self.savepoints.insert(name, self.binlog_range.events);
            }
            // A savepoint from before the first change may be missing in the log.
            Statement::RollbackTo(name) => self
                .binlog_range
                .roll_back_from(self.savepoints.get(&name).copied().unwrap_or(0)),
            Statement::XaEnd { xid, is_commit } => end = Some(End::XaOutcome { xid, is_commit }),
            Statement::Other { .. } if self.is_uncommitted_alter => end = Some(End::Commit),
            Statement::Other { effects, begins } => {
                self.needs_commit |= begins;
                return (effects, (!self.needs_commit).then_some(End::Commit));
            }
        }
        (Vec::new(), end)
    }

    /// Buffers an entry, or drops the whole buffer once it exceeds [`MAX_BYTES`].
    pub(super) fn keep(&mut self, entry: Entry) {
        self.bytes += entry.event.data().len() + ENTRY_BYTES;
        match &mut self.entries {
            // A table map and one large event are in memory anyway.
            Some(entries) if self.bytes <= MAX_BYTES || entries.len() < 2 => entries.push(entry),
            _ => self.entries = None,
        }
    }
}
