//! The sorted runs of an external merge sort: sequences of rows in the bucket, in objects that are small
//! enough to read whole.

use std::cell::Cell;
use std::iter;

use anyhow::Result;
use tokio::runtime::Handle;

use super::decode;
use super::failure::MergeFailure;
use crate::sink::formats::Compression;
use crate::sink::tables::file::{MetaColumns, Writer};
use crate::sink::tables::folder::Folder;
use crate::sink::tables::index::Entry;
use crate::sink::tables::paths::{self, SortKey};
use crate::sink::tables::row::Row;
use crate::sink::tables::schema::Schema;

pub(super) type Rows<'a> = Box<dyn Iterator<Item = Result<Row, MergeFailure>> + 'a>;

/// The bucket, for the thread of one merge.
pub(super) struct Storage {
    pub(super) runtime: Handle,
    pub(super) folder: Folder,
    pub(super) compression: Compression,
    /// The number of this merge, which is part of the names of its objects.
    pub(super) merge: i64,
    /// The columns of the rows that are written, and the name of their folder.
    pub(super) schema: Schema,
    pub(super) id: String,
    /// How many objects this merge has written.
    pub(super) written: Cell<u64>,
}

impl Storage {
    /// Reads objects one at a time.
    pub(super) fn read<'a>(&'a self, entries: Vec<Entry>, schema: &'a Schema) -> Rows<'a> {
        let object = move |Entry { name, .. }| {
            let (content, _) = self.runtime.block_on(self.folder.get(&name))?;
            let content = content.ok_or_else(|| MergeFailure::bad_object(&name, "missing"))?;
            let damaged = move || MergeFailure::bad_object(&name, "damaged");
            let groups = decode::groups(content, schema).ok_or_else(&damaged)?;
            Ok(groups.flat_map(move |rows| {
                flatten(rows.map(|it| it.into_iter().map(Ok)).ok_or_else(&damaged))
            }))
        };
        Box::new(entries.into_iter().map(object).flat_map(flatten))
    }
}

fn flatten<'a>(
    rows: Result<impl Iterator<Item = Result<Row, MergeFailure>> + 'a, MergeFailure>,
) -> Rows<'a> {
    match rows {
        Ok(rows) => Box::new(rows),
        Err(error) => Box::new(iter::once(Err(error))),
    }
}

#[derive(Clone, Copy)]
pub(super) enum Purpose {
    /// Views read it.
    Result,
    /// Only this merge reads it, together with many others.
    Sorting,
}

impl Purpose {
    /// The size of an object, and of a row group in memory.
    fn bytes(self) -> usize {
        match self {
            Self::Result => 4 << 20,
            Self::Sorting => 512 << 10,
        }
    }
}

#[derive(Default)]
pub(super) struct Run {
    pub(super) entries: Vec<Entry>,
    /// About how many bytes of memory it takes to read.
    pub(super) memory: usize,
}

pub(super) struct RunWriter<'a> {
    storage: &'a Storage,
    purpose: Purpose,
    rows: Vec<Row>,
    bytes: usize,
    file: Option<Writer<'a>>,
    newest: SortKey,
    run: Run,
}

impl<'a> RunWriter<'a> {
    pub(super) fn new(storage: &'a Storage, purpose: Purpose) -> Self {
        Self {
            storage,
            purpose,
            rows: Vec::new(),
            bytes: 0,
            file: None,
            newest: SortKey::default(),
            run: Run::default(),
        }
    }

    pub(super) fn push(&mut self, row: Row) -> Result<()> {
        if self.bytes >= self.purpose.bytes() {
            self.write_group(self.purpose.bytes())?;
        }
        if row.sort_key > self.newest {
            self.newest = row.sort_key.clone();
        }
        self.bytes += row.size();
        self.rows.push(row);
        Ok(())
    }

    pub(super) fn finish(mut self) -> Result<Run> {
        if !self.rows.is_empty() {
            self.write_group(0)?;
        }
        Ok(self.run)
    }

    /// Writes the buffered rows as a row group, and uploads the object if it then has `full` bytes.
    fn write_group(&mut self, full: usize) -> Result<()> {
        let storage = self.storage;
        let mut file = match self.file.take() {
            Some(file) => file,
            None => Writer::new(&storage.schema, MetaColumns::All, storage.compression)?,
        };
        file.write(&std::mem::take(&mut self.rows))?;
        self.run.memory = self.run.memory.max(2 * std::mem::take(&mut self.bytes));
        if file.output().len() < full {
            self.file = Some(file);
            return Ok(());
        }
        let number = storage.written.replace(storage.written.get() + 1);
        let name = match self.purpose {
            Purpose::Result => paths::merged(&storage.id, storage.merge, number),
            Purpose::Sorting => paths::sorting(storage.merge, number),
        };
        let put = storage.folder.put(&name, file.finish()?);
        storage.runtime.block_on(put)?;
        let newest = std::mem::take(&mut self.newest);
        self.run.entries.push(Entry::new(name, newest));
        Ok(())
    }
}
