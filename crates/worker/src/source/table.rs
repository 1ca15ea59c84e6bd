//! Turns the changes of a table into records. Every row passes through here, so masks are applied here.

use anyhow::Result;
use rivven_protocol::BatchRecord;
use serde::{Serialize, Serializer};

pub(crate) use super::change::{Cell, Change, Row};
use super::event::{CopyId, CopyPass, Event, Origin};
use super::publisher::{Order, Publisher, Route};
use super::rule::{Rule, Visibility};
use super::schema_history::EffectiveRule;
use crate::column_type::ColumnType;
use crate::error::TableFailure;
use crate::json_array::serialize_as_array;

/// How many records a change becomes. An update of the key is published as a `delete` and an `insert`.
pub(crate) fn record_count(changes_key: bool) -> u64 {
    if changes_key { 2 } else { 1 }
}

/// The published values of a row, by the name of their column.
struct Fields<'a> {
    table: &'a Table,
    row: &'a [Cell<'a>],
}

impl Serialize for Fields<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { table, row } = self;
        serializer.collect_map(table.by_name.iter().filter_map(|&index| {
            let column = &table.columns[index];
            let value = match (&column.visibility, row.get(index)?) {
                (Visibility::Excluded, _) | (_, Cell::Absent) => return None,
                (Visibility::Masked(mask), _) => Some(mask.as_str()),
                (Visibility::Visible, cell) => cell.text(),
            };
            Some((&column.name, value))
        }))
    }
}

#[derive(Serialize)]
#[serde(untagged)]
enum Data<'a> {
    Row(Fields<'a>),
    Update {
        before: Option<Fields<'a>>,
        after: Fields<'a>,
    },
}

#[derive(Serialize)]
struct Metadata<'a> {
    #[serde(flatten)]
    origin: &'a Origin,
    database: &'a str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unchanged: Vec<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    columns: Option<&'a [TypedColumn]>,
}

/// An entry of `metadata.columns`.
struct TypedColumn {
    name: String,
    kind: String,
}

serialize_as_array!(TypedColumn { name, kind });

struct Column {
    name: String,
    visibility: Visibility,
    is_key: bool,
}

/// Encodes the rows of one table with one list of columns.
#[derive(Default)]
pub(crate) struct Table {
    name: String,
    topic: String,
    columns: Vec<Column>,
    /// The indexes of the columns, in the order in which records have them.
    by_name: Vec<usize>,
    /// Names and types, with `include_types`.
    types: Option<Vec<TypedColumn>>,
    /// Why no row may be published.
    refusal: Option<String>,
    /// Its key or all its values are withheld, so readers could not apply its changes to any row.
    is_withheld: bool,
}

impl Table {
    /// Creates the encoder for a copy. The rule must have been checked against these columns.
    pub(crate) fn new(rule: &Rule, topic: String, columns: &[String], key: &[String]) -> Self {
        let column = |name: &String| Column {
            name: name.clone(),
            visibility: rule.visibility(name),
            is_key: key.contains(name),
        };
        let mut by_name: Vec<_> = (0..columns.len()).collect();
        by_name.sort_by_key(|&index| &columns[index]);
        Self {
            name: rule.name(),
            topic,
            columns: columns.iter().map(column).collect(),
            by_name,
            types: None,
            refusal: None,
            is_withheld: false,
        }
    }

    /// Creates the encoder for changes, with the columns that the log has for them.
    pub(crate) fn from_log(
        effective: EffectiveRule,
        topic: String,
        columns: &[String],
        key: &[String],
    ) -> Self {
        let lacks_key = key.iter().any(|it| effective.possibly_hidden.contains(it));
        let lacks_values = !effective.possibly_hidden.is_empty()
            && !columns.iter().any(|it| effective.rule.shows(it));
        Self {
            refusal: effective.refusal,
            is_withheld: lacks_key || lacks_values,
            ..Self::new(&effective.rule, topic, columns, key)
        }
    }

    /// A table of which only a `truncate` is published.
    pub(crate) fn without_columns(name: String, topic: String) -> Self {
        Self {
            name,
            topic,
            ..Self::default()
        }
    }

    /// Adds `metadata.columns` to the records. `types` has one entry for each column.
    pub(crate) fn with_types(mut self, types: impl IntoIterator<Item = ColumnType>) -> Self {
        let entry = |(column, kind): (&Column, ColumnType)| {
            let kind = match column.visibility {
                Visibility::Visible => kind,
                Visibility::Masked(_) => ColumnType::Text,
                Visibility::Excluded => return None,
            };
            Some(TypedColumn {
                name: column.name.clone(),
                kind: kind.to_string(),
            })
        };
        self.types = Some(self.columns.iter().zip(types).filter_map(entry).collect());
        self
    }

    /// Whether [`Self::publish`] skips this change, because its key or all its values are withheld.
    pub(crate) fn skips(&self, change: &Change<'_>) -> bool {
        self.is_withheld && !matches!(change, Change::Truncate)
    }

    /// The number of cells in a row.
    pub(crate) fn width(&self) -> usize {
        self.columns.len()
    }

    /// Whether the column at this index has any effect on records.
    pub(crate) fn needs(&self, index: usize) -> bool {
        self.columns
            .get(index)
            .is_some_and(|column| column.is_key || column.visibility != Visibility::Excluded)
    }

    /// Whether the records of copies have `metadata.copy`. They do only with `include_types`, because marking
    /// the end can take an additional record.
    pub(crate) fn marks_copies(&self) -> bool {
        self.types.is_some()
    }

    /// Starts a copy. Call it before publishing the table's existing rows.
    pub(crate) async fn begin_copy(
        &self,
        pass: &mut CopyPass,
        publisher: &mut Publisher,
    ) -> Result<Option<CopyId>, TableFailure> {
        let id = self.marks_copies().then(|| CopyId {
            position: pass.origin.position.clone(),
            sequence: pass.origin.sequence,
        });
        pass.mark(id.clone());
        if pass.replaces {
            self.push(&Change::Truncate, &mut pass.origin, publisher)
                .await?;
        }
        Ok(id)
    }

    /// Publishes the last record of a copy. If the copy is marked, `None` must mean that the table is empty.
    pub(crate) async fn end_copy(
        &self,
        mut last: Option<Change<'_>>,
        pass: &mut CopyPass,
        publisher: &mut Publisher,
    ) -> Result<(), TableFailure> {
        if let Some(mark) = &mut pass.origin.copy {
            // A reader that gets the end must find all other rows in their partitions.
            publisher.flush().await?;
            mark.end = true;
            mark.keyed = Some(self.has_visible_key());
            mark.replaces = pass.end_replaces_rows;
            last = last.or(pass.end_replaces_rows.then_some(Change::Truncate));
        }
        match last {
            Some(change) => self.push(&change, &mut pass.origin, publisher).await,
            None => Ok(()),
        }
    }

    /// Takes the values that an update lacks from the old row. Returns whether it changes the key.
    pub(crate) fn fill_unchanged(&self, change: &mut Change<'_>) -> bool {
        let Change::Update(Some(before), after) = change else {
            return false;
        };
        for (old, new) in before.iter().zip(after.iter_mut()) {
            // An unchanged large value is never NULL, so NULL means that it was not logged.
            if *new == Cell::Absent && *old != Cell::Null {
                new.clone_from(old);
            }
        }
        self.key(before) != self.key(after)
    }

    /// Queues the records of one change, and advances `origin.sequence`.
    pub(crate) async fn publish(
        &self,
        mut change: Change<'_>,
        origin: &mut Origin,
        publisher: &mut Publisher,
    ) -> Result<(), TableFailure> {
        let changes_key = self.fill_unchanged(&mut change);
        if self.skips(&change) {
            // Another run may publish this change, and later ones must keep their numbers.
            origin.sequence += record_count(changes_key);
            return Ok(());
        }
        // The new key may belong to another partition, so the old key needs its own `delete`.
        if changes_key && let Change::Update(Some(before), after) = &mut change {
            let delete = Change::Delete(std::mem::take(before));
            let deleted = self.push(&delete, origin, publisher).await;
            deleted.inspect_err(|_| origin.sequence += 1)?;
            change = Change::Insert(std::mem::take(after));
        }
        self.push(&change, origin, publisher).await
    }

    async fn push(
        &self,
        change: &Change<'_>,
        origin: &mut Origin,
        publisher: &mut Publisher,
    ) -> Result<(), TableFailure> {
        let encoded = self.encode(change, origin, publisher);
        // A skipped change uses up its number too, because another run may publish it.
        origin.sequence += 1;
        let (route, record) = encoded?;
        if origin.snapshot {
            // The rows of a table without a key all have the same hash.
            let has_key = self.columns.iter().any(|column| column.is_key);
            publisher.set_order(if has_key { Order::Row } else { Order::Any });
        } else {
            publisher.follow_log(origin.timestamp);
        }
        Ok(publisher.push(&self.topic, route, record).await?)
    }

    fn encode(
        &self,
        change: &Change<'_>,
        origin: &Origin,
        publisher: &mut Publisher,
    ) -> Result<(Route, BatchRecord), TableFailure> {
        let (kind, row, data) = match change {
            Change::Insert(row) => ("insert", Some(row), Data::Row(self.fields(row)?)),
            Change::Delete(row) => ("delete", Some(row), Data::Row(self.fields(row)?)),
            Change::Update(before, row) => {
                let before = before.as_ref().map(|row| self.fields(row)).transpose()?;
                let after = self.fields(row)?;
                ("update", Some(row), Data::Update { before, after })
            }
            Change::Truncate => (
                "truncate",
                None,
                Data::Row(Fields {
                    table: self,
                    row: &[],
                }),
            ),
        };
        let unchanged = match change {
            Change::Insert(row) | Change::Update(_, row) => self.absent(row),
            Change::Delete(_) | Change::Truncate => Vec::new(),
        };
        let has_columns = row.is_some() || origin.copy.as_ref().is_some_and(|mark| mark.end);
        let event = Event {
            kind,
            stream: &self.name,
            namespace: None,
            timestamp: origin.timestamp,
            data,
            metadata: Metadata {
                origin,
                database: &publisher.database,
                unchanged,
                columns: self.types.as_deref().filter(|_| has_columns),
            },
        };
        let too_large = |_| {
            TableFailure::Permanent(format!(
                "a row of {} at {} is larger than 8 MiB as JSON: add its large column to exclude_columns",
                self.name, origin.position
            ))
        };
        let value = publisher.encoder.json(&event).map_err(too_large)?;
        let key = row.map(|row| publisher.encoder.json(&(&self.name, self.key(row))));
        let key = key.transpose().map_err(too_large)?;
        let route = key.as_ref().map_or(Route::EveryPartition, |key| {
            Route::Hash(crc32fast::hash(key).into())
        });
        let key = key.filter(|_| self.has_visible_key());
        Ok((route, BatchRecord { key, value }))
    }

    fn fields<'a>(&'a self, row: &'a Row<'_>) -> Result<Fields<'a>, TableFailure> {
        if let Some(refusal) = &self.refusal {
            return Err(TableFailure::Permanent(refusal.clone()));
        }
        if row.len() != self.columns.len() {
            return Err(TableFailure::Permanent(format!(
                "a row of {} lacks columns: make the database log full rows",
                self.name
            )));
        }
        for (column, cell) in self.columns.iter().zip(row) {
            if *cell == Cell::Invalid && column.visibility == Visibility::Visible {
                return Err(TableFailure::Permanent(format!(
                    "the column {} of {} has a value that is not UTF-8: add it to exclude_columns or column_masks",
                    column.name, self.name
                )));
            }
        }
        Ok(Fields { table: self, row })
    }

    fn absent(&self, row: &Row<'_>) -> Vec<&str> {
        self.columns
            .iter()
            .zip(row)
            .filter(|(column, cell)| {
                **cell == Cell::Absent && column.visibility != Visibility::Excluded
            })
            .map(|(column, _)| column.name.as_str())
            .collect()
    }

    fn key<'a>(&self, row: &'a Row<'_>) -> Vec<Option<&'a str>> {
        self.columns
            .iter()
            .zip(row)
            .filter(|(column, _)| column.is_key)
            .map(|(_, cell)| cell.text())
            .collect()
    }

    /// Whether records have a key. They have none if a column of the table's key is masked or excluded.
    pub(crate) fn has_visible_key(&self) -> bool {
        let mut key = self
            .columns
            .iter()
            .filter(|column| column.is_key)
            .peekable();
        key.peek().is_some() && key.all(|column| column.visibility == Visibility::Visible)
    }
}
