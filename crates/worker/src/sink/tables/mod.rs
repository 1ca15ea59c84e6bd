//! `layout: tables`: the changes of each table as typed Parquet files, and a view of its rows.

mod change;
mod conversion;
mod file;
mod paths;
mod schema;
mod sql;
mod values;
mod views;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result};
use object_store::path::Path;
use rivven_protocol::MessageData;

use self::change::{Change, Parser};
use self::schema::{RESERVED, Schema};
pub(crate) use self::views::{Addition, Views};
use super::formats::Compression;
use super::names::{self, Partitioning};

const MAX_REMEMBERED_WARNINGS: usize = 1000;

/// The changes in a batch that have the same table and columns. They become one object.
pub(crate) struct Group<'a> {
    table: String,
    schema: Rc<Schema>,
    changes: Vec<Change<'a>>,
}

/// Returns the groups, and the records that are not table changes. A record's group depends only on the
/// record, so that objects with the same name have the same records.
pub(crate) fn group<'a>(
    topic: &str,
    records: &'a [MessageData],
) -> (Vec<Group<'a>>, Vec<MessageData>) {
    let (mut parser, mut others) = (Parser::default(), Vec::new());
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for record in records {
        match parser.parse(record) {
            Some((table, schema, change)) => {
                groups.entry((table, schema)).or_default().push(change);
            }
            None => others.push(record.clone()),
        }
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
    let group = |((table, schema), changes)| Group {
        table,
        schema,
        changes,
    };
    (groups.into_iter().map(group).collect(), others)
}

impl Group<'_> {
    /// Returns the path of the object below the folder of its topic.
    pub(crate) fn locate(
        &self,
        topic: &Path,
        partition: u32,
        partitioning: Partitioning,
    ) -> Result<(Path, Addition)> {
        let changes = &self.changes;
        let newest = changes.iter().map(|change| &change.place).max();
        let newest = newest.context("a group has no change: report this bug")?;
        let (first, last) = (changes[0].record, changes[changes.len() - 1].record);
        let addition = Addition {
            folder: Path::parse(format!("{topic}/{}", paths::table(&self.table)))?,
            id: paths::schema(&self.schema)?,
            schema: Schema::clone(&self.schema),
            newest: (newest.clone(), last.timestamp),
        };
        let path = format!(
            "{}/{}/{}{}",
            addition.folder,
            addition.id,
            partitioning.folder(first, RESERVED),
            paths::file(&names::range(partition, first, last, changes.len()), newest)
        );
        Ok((Path::parse(path)?, addition))
    }

    pub(crate) fn encode(self, compression: Compression) -> Result<Vec<u8>> {
        let (content, unfit) = file::encode(&self.schema, &self.changes, compression)?;
        for column in unfit {
            warn_once(format!(
                "the column {column:?} of {:?} has a value that does not fit its type in Parquet: read its text from _rivven_unfit",
                self.table
            ));
        }
        Ok(content)
    }
}

/// Logs each warning only once, because its cause usually recurs in every batch.
fn warn_once(message: String) {
    static LOGGED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let mut logged = LOGGED.lock().unwrap_or_else(PoisonError::into_inner);
    if !logged.contains(&message) {
        tracing::warn!("{message}");
        if logged.len() == MAX_REMEMBERED_WARNINGS {
            logged.clear();
        }
        logged.insert(message);
    }
}
