//! Turns the records of a batch into an object for each table.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::{Context, Result};
use object_store::path::Path;
use parking_lot::Mutex;
use rivven_protocol::MessageData;

use super::change::{Layout, Parser, TableFacts};
use super::file::{MetaColumns, Writer};
use super::misfits::Misfits;
use super::new_object::NewObject;
use super::numeric::Digits;
use super::paths;
use super::row::Row;
use crate::sink::formats::Compression;
use crate::sink::names::{self, Partitioning};

/// Begins the names of the folders of days and hours. Unlike the sink's columns it has no leading `_`,
/// because many query engines skip such folders.
const PERIOD_PREFIX: &str = "rivven_";
const MAX_REMEMBERED_WARNINGS: usize = 1000;

/// The changes in a batch that have the same table and columns. They become one object.
pub(crate) struct Group<'a> {
    table: String,
    layout: Arc<Layout>,
    records: Vec<&'a MessageData>,
    rows: Vec<Row>,
    table_facts: Vec<TableFacts>,
    /// The columns in which [`Self::encode`] has found a value that does not fit.
    unfit: BTreeSet<String>,
}

/// Returns the groups, and the records that are not table changes. A record's group depends only on the
/// record, so that objects with the same name have the same records.
pub(crate) fn group<'a>(
    topic: &str,
    records: &'a [MessageData],
) -> (Vec<Group<'a>>, Vec<MessageData>) {
    let mut parser = Parser::default();
    let mut others = Vec::new();
    let mut groups = BTreeMap::new();
    for record in records {
        let Some(change) = parser.parse(record) else {
            others.push(record.clone());
            continue;
        };
        let group = groups.entry((change.table, change.layout));
        let group = group.or_insert_with_key(|(table, layout)| Group {
            table: table.clone(),
            layout: layout.clone(),
            records: Vec::new(),
            rows: Vec::new(),
            table_facts: Vec::new(),
            unfit: BTreeSet::new(),
        });
        group.records.push(record);
        group.rows.extend(change.rows);
        group.add_facts(change.facts);
    }
    if !others.is_empty() {
        warn_once(format!(
            "the topic {topic} has records that are no changes of a table, so no view shows them: read them from the objects directly in the topic's folder"
        ));
    }
    if parser.has_seen_untyped {
        warn_once(format!(
            "the topic {topic} has changes without types, which are stored as text: set include_types in the source, and copy its tables again"
        ));
    }
    (groups.into_values().collect(), others)
}

impl Group<'_> {
    /// Keeps what a record says about its table, unless the previous record has said the same.
    fn add_facts(&mut self, new: TableFacts) {
        let is_known = self.table_facts.last().is_some_and(|old| {
            (old.is_copied, old.awaits_copy, &old.copy, &old.database)
                == (new.is_copied, new.awaits_copy, &new.copy, &new.database)
        });
        if !is_known || new.end.is_some() || self.layout.schema.is_truncate_schema() {
            self.table_facts.push(new);
        }
    }

    /// Returns the path of the encoded object below the folder of its topic.
    pub(crate) fn locate(
        self,
        topic: &Path,
        partition: u32,
        partitioning: Partitioning,
    ) -> Result<(Path, NewObject)> {
        let layout = self.layout;
        let records = self.records;
        let newest = self.rows.iter().map(|row| &row.sort_key).max().cloned();
        let newest = &newest.context("a group has no change: report this bug")?;
        let misfits = Misfits::find(
            &layout.schema,
            &layout.numeric,
            &self.rows,
            &self.unfit,
            newest,
        );
        let mut digits = Digits::default();
        let mut sort_keys = Vec::with_capacity(self.rows.len());
        for row in self.rows {
            digits.count(&layout.schema, &layout.numeric, &row);
            sort_keys.push(row.sort_key);
        }
        let first = records[0];
        let last = records[records.len() - 1];
        let name = format!(
            "{}/{}{}",
            layout.id,
            partitioning.folder(first, PERIOD_PREFIX),
            paths::file(&names::range(partition, first, last, records.len()), newest)
        );
        let folder = Path::parse(format!("{topic}/{}", paths::table(&self.table)))?;
        let path = Path::parse(format!("{folder}/{name}"))?;
        let new_object = NewObject {
            table: self.table,
            folder,
            name,
            layout,
            digits,
            misfits,
            sort_keys,
            published_at: last.timestamp,
            table_facts: self.table_facts,
        };
        Ok((path, new_object))
    }

    pub(crate) fn encode(&mut self, compression: Compression) -> Result<Vec<u8>> {
        let mut file = Writer::new(&self.layout.schema, MetaColumns::All, compression)?;
        let unfit = file.write(&self.rows)?;
        self.unfit = unfit.into_iter().map(str::to_owned).collect();
        file.finish()
    }
}

/// Logs each warning only once, because its cause usually recurs in every batch.
fn warn_once(message: String) {
    static LOGGED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let mut logged = LOGGED.lock();
    if !logged.contains(&message) {
        tracing::warn!("{message}");
        if logged.len() == MAX_REMEMBERED_WARNINGS {
            logged.clear();
        }
        logged.insert(message);
    }
}
