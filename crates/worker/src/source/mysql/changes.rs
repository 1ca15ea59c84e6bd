//! Publishes the rows of a committed transaction.

use std::sync::Arc;

use anyhow::{Context, Result};
use chrono::DateTime;

use super::binlog::effect::Name;
use super::binlog::event::TABLE_MAP;
use super::binlog::map::{self, TableMap};
use super::binlog::rows::{self, Action, Rows};
use super::binlog_reader::{BinlogReader, Disconnected, Start};
use super::dispatcher::LastChange;
use super::dispatcher::{Dispatcher, MappedTable};
use super::layout::Layout;
use super::server::Position;
use super::transaction::{BinlogRange, Entry, Transaction};
use crate::error::{Failure, TableFailure};
use crate::source::event::Origin;
use crate::source::selection::SnapshotMode;
use crate::source::table::{Change, Row};

/// Limits the cache of table maps, because a table gets a new ID whenever the server opens it again.
const MAX_MAPS: usize = 256;

/// The commit of a prepared XA transaction, whose rows are earlier in the binlog.
#[derive(Clone, Copy)]
pub(super) struct XaCommit<'a> {
    pub(super) position: &'a Position,
    /// Seconds since 1970.
    pub(super) time: u32,
}

fn unreadable(name: &Name, error: &anyhow::Error) -> TableFailure {
    TableFailure::Permanent(format!("cannot read a change of {name}: {error:#}"))
}

pub(super) fn key(row: &Row<'_>, positions: &[usize]) -> Vec<Option<String>> {
    let text = |position: &usize| row[*position].text().map(str::to_owned);
    positions.iter().map(text).collect()
}

impl Dispatcher<'_> {
    /// Publishes a transaction, reading it from the log again if `entries` is `None`. If `commit` is
    /// given, all changes get its position and time.
    pub(super) async fn publish(
        &mut self,
        binlog_range: &BinlogRange,
        entries: Option<Vec<Entry>>,
        commit: Option<XaCommit<'_>>,
    ) -> Result<(), Failure> {
        if self.transient.maps.len() > MAX_MAPS {
            self.transient.maps.clear();
        }
        let mut origin = Origin::log(String::new(), DateTime::default());
        if let Some(entries) = entries {
            for entry in entries {
                self.publish_entry(&entry, binlog_range, commit, &mut origin)
                    .await?;
            }
            return Ok(());
        }
        let mut log = BinlogReader::open(
            self.config,
            self.server,
            Start::At(&binlog_range.start),
            None,
        )
        .await?;
        let mut transaction = loop {
            let event = log.next().await?;
            if let Some(transaction) = Transaction::begin(&event, &log.position)? {
                break transaction;
            }
        };
        loop {
            let event = log.next().await?;
            let (entry, end) =
                transaction.read(event, log.position.offset, self.server, |name| {
                    self.is_relevant(name)
                })?;
            if let Some(entry) = entry {
                self.publish_entry(&entry, binlog_range, commit, &mut origin)
                    .await?;
            }
            if end.is_some() {
                return Ok(());
            }
        }
    }

    async fn publish_entry(
        &mut self,
        entry: &Entry,
        binlog_range: &BinlogRange,
        commit: Option<XaCommit<'_>>,
        origin: &mut Origin,
    ) -> Result<(), Failure> {
        let header = entry.event.header();
        let data = entry.event.data();
        let code = header.event_type_raw();
        if code == TABLE_MAP {
            return self.on_table_map(data);
        }
        let own = Position {
            offset: entry.offset,
            ..binlog_range.start.clone()
        };
        let position = commit.map_or(&own, |it| it.position);
        let time = commit.map_or(header.timestamp(), |it| it.time);
        let position = self.progress.saved.generation.position(position);
        // Several events can have one position, and then share its sequence.
        if origin.position != position {
            origin.position = position;
            origin.sequence = 0;
        }
        origin.timestamp = DateTime::from_timestamp(time.into(), 0).unwrap_or_default();
        origin.awaits_copy = false;
        match rows::action(code) {
            None => {
                let definitions = &mut self.transient.definitions;
                let effects = definitions.apply(&entry.effects, &binlog_range.start);
                self.apply_statement(&effects, origin).await
            }
            Some(_) if binlog_range.is_rolled_back(entry.index) => Ok(()),
            Some(action) => self.publish_rows(code, action, data, origin).await,
        }
    }

    /// Remembers the columns for the row events that follow.
    fn on_table_map(&mut self, event: &[u8]) -> Result<(), Failure> {
        let id = map::table_id(event)?;
        if self
            .transient
            .maps
            .get(&id)
            .is_some_and(|known| known.event == event)
        {
            return Ok(());
        }
        let name = map::table_name(event)?;
        let map = TableMap::parse(event, self.server.is_mariadb).map_err(|error| {
            Failure::Permanent(format!(
                "cannot read the columns of {name} in the log: {error:#}"
            ))
        })?;
        let layout = self.rule(&name).filter(|_| map.has_names).map(|rule| {
            let captured = self.catalog.tables.get(&rule.name());
            Layout::new(
                &map,
                self.server,
                &rule,
                self.filter.topic(&rule),
                captured,
                &mut self.registry.schema_history,
                self.registry.has_types,
            )
        });
        let mapped = MappedTable {
            event: event.to_vec(),
            name,
            map,
            layout,
        };
        self.transient.maps.insert(id, Arc::new(mapped));
        Ok(())
    }

    /// Publishes the changes of one row event, and marks the tables as stale to which they may cascade.
    async fn publish_rows(
        &mut self,
        code: u8,
        action: Action,
        data: &[u8],
        origin: &mut Origin,
    ) -> Result<(), Failure> {
        let mapped = self
            .transient
            .maps
            .get(&map::table_id(data)?)
            .cloned()
            .context(Disconnected)?;
        let MappedTable {
            name, map, layout, ..
        } = &*mapped;
        let rows = match Rows::parse(code, data, map) {
            Ok(rows) => rows.filter(|_| map.has_names),
            Err(error) if layout.is_none() => return Err(unreadable(name, &error).into()),
            Err(error) => {
                self.cascade(name, Some(action), |_| true);
                return self
                    .registry
                    .skip(&name.to_string(), unreadable(name, &error));
            }
        };
        self.cascade(name, Some(action), |foreign_key| {
            rows.as_ref()
                .is_none_or(|rows| changes_columns(rows, map, &foreign_key.columns))
        });
        let (Some(layout), Some(rows)) = (layout, &rows) else {
            if self.rule(name).is_some() {
                self.on_unlogged_rows(&name.to_string(), "a change was logged without all columns or their names (set binlog_row_image and binlog_row_metadata to FULL, and clear binlog_row_value_options)");
            }
            return Ok(());
        };
        // Without a key, copying a row that was already published would duplicate it.
        if !layout.table.has_visible_key() {
            self.registry.set_skips_truncate(&layout.name, false);
        }
        origin.awaits_copy = layout.table.marks_copies()
            && self.config.snapshot.mode != SnapshotMode::InitialOnly
            && self.registry.awaits_copy(&layout.name);
        self.progress.saved.note_change(&layout.name);
        for images in rows.changes() {
            let row = |image: Option<_>| image.map_or(Ok(None), |image| layout.row(map, &image));
            let (before, after) = match images.and_then(|[old, new]| Ok((row(old)?, row(new)?))) {
                Ok(rows) => rows,
                Err(error) => {
                    self.registry.skip(&layout.name, unreadable(name, &error))?;
                    origin.sequence += 1;
                    continue;
                }
            };
            if let Some(window) = self.transient.window(&layout.name) {
                window.is_changed = true;
                let result = after.clone().map(Change::Insert);
                if let Some(change) = result.or_else(|| before.clone().map(Change::Delete)) {
                    window.newest = Some(LastChange {
                        mapped: mapped.clone(),
                        change,
                    });
                }
                for row in before.iter().chain(&after) {
                    window.keys.remove(&key(row, &layout.key));
                }
            }
            let change = match (before, after) {
                (None, None) => continue,
                (None, Some(row)) => Change::Insert(row),
                (Some(row), None) => Change::Delete(row),
                (before, Some(row)) => Change::Update(before, row),
            };
            if layout.table.skips(&change) {
                self.registry.report_skipped(&layout.name);
            }
            let published = layout
                .table
                .publish(change, origin, &mut self.publisher)
                .await;
            published.or_else(|error| self.registry.skip(&layout.name, error))?;
        }
        Ok(())
    }
}

/// Whether an event deletes a row, or gives one of these columns another value.
fn changes_columns(rows: &Rows<'_>, map: &TableMap, names: &[String]) -> bool {
    let index = |name: &String| {
        map.columns
            .iter()
            .position(|column| column.name.eq_ignore_ascii_case(name))
    };
    let Some(indexes) = names.iter().map(index).collect::<Option<Vec<_>>>() else {
        return true;
    };
    rows.changes().any(|images| match images {
        Ok([Some(before), Some(after)]) => {
            indexes.iter().any(|index| before[*index] != after[*index])
        }
        _ => true,
    })
}
