//! Writes the merged rows for any reader of Parquet. They are one object, because nothing else is
//! replaced atomically.

use std::collections::BTreeSet;

use anyhow::Result;
use object_store::MultipartUpload;

use super::failure::MergeFailure;
use super::run::Storage;
use crate::column_type::ColumnType;
use crate::sink::stores::explain;
use crate::sink::tables::file::{MetaColumns, Writer};
use crate::sink::tables::index::Entry;
use crate::sink::tables::paths::CURRENT;
use crate::sink::tables::row::Cell;
use crate::sink::tables::schema::Schema;

const GROUP_BYTES: usize = 16 << 20;
/// Some stores need parts of the same size.
const PART_BYTES: usize = 8 << 20;

type Upload = Option<Box<dyn MultipartUpload>>;

/// Writes `current/rows.parquet`. `shown` is the schema with the types that readers get. Returns the columns
/// in which a value does not fit that type.
pub(super) fn export(
    storage: &Storage,
    rows: Vec<Entry>,
    shown: &Schema,
) -> Result<BTreeSet<String>, MergeFailure> {
    let mut upload = None;
    let result = write(storage, rows, shown, &mut upload);
    if let (Err(_), Some(mut upload)) = (&result, upload) {
        // The first error says more.
        let _ = storage.runtime.block_on(upload.abort());
    }
    result
}

fn write(
    storage: &Storage,
    rows: Vec<Entry>,
    shown: &Schema,
    upload: &mut Upload,
) -> Result<BTreeSet<String>, MergeFailure> {
    let mut file = Writer::new(shown, MetaColumns::OnlyUnfit, storage.compression)?;
    let kinds = storage.schema.columns.iter().zip(&shown.columns);
    let new_kinds = kinds.map(|(from, to)| (from.kind != to.kind).then_some(&to.kind));
    let new_kinds: Vec<_> = new_kinds.collect();
    let mut unfit = BTreeSet::new();
    let mut group = Vec::new();
    let mut bytes = 0;
    let mut rows = storage.read(rows, &storage.schema).peekable();
    while let Some(mut row) = rows.next().transpose()? {
        for (cell, new_kind) in row.cells.iter_mut().zip(&new_kinds) {
            *cell = match (new_kind, std::mem::replace(cell, Cell::Null)) {
                (Some(ColumnType::Float64), Cell::Text(text)) => Cell::Rounded(text),
                (Some(ColumnType::Text), Cell::Unfit(text)) => Cell::Text(text),
                (_, cell) => cell,
            };
        }
        bytes += row.size();
        group.push(row);
        if bytes >= GROUP_BYTES || rows.peek().is_none() {
            let columns = file.write(&std::mem::take(&mut group))?;
            unfit.extend(columns.into_iter().map(str::to_owned));
            bytes = 0;
            send_parts(storage, file.output(), upload)?;
        }
    }
    let mut rest = file.finish()?;
    send_parts(storage, &mut rest, upload)?;
    storage.runtime.block_on(async {
        let Some(upload) = upload else {
            return storage.folder.put(CURRENT, rest).await;
        };
        upload.put_part(rest.into()).await.map_err(explain)?;
        upload.complete().await.map(drop).map_err(explain)
    })?;
    Ok(unfit)
}

fn send_parts(storage: &Storage, output: &mut Vec<u8>, upload: &mut Upload) -> Result<()> {
    storage.runtime.block_on(async {
        while output.len() > PART_BYTES {
            let upload = match upload {
                Some(upload) => upload,
                None => upload.insert(storage.folder.put_in_parts(CURRENT).await?),
            };
            let rest = output.split_off(PART_BYTES);
            let part = std::mem::replace(output, rest);
            upload.put_part(part.into()).await.map_err(explain)?;
        }
        Ok(())
    })
}
