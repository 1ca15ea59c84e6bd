//! Deletes the documents of a table that are older than a truncate. Newer ones stay, because they
//! can have come through another partition.

use anyhow::Result;

use super::change::Note;
use super::notes::Notes;
use super::queries::{self, all_of, stamp_compares, stamp_is};
use super::stamps::deleted_index;

/// Deletes the rows, stores the truncate's stamp, and then removes the older notes and stamps of deletes,
/// which it replaces. In this order, an interrupted truncate is repeated.
pub(super) async fn apply(notes: &Notes<'_>, order: &str) -> Result<()> {
    if order <= notes.order(Note::LastTruncate) {
        return Ok(());
    }
    let Notes { cluster, table, .. } = notes;
    let superseded = all_of(&[
        stamp_is("table", &table.name),
        stamp_compares("order", "lt", order),
    ]);
    queries::delete(cluster, &table.index, &table.name, &superseded).await?;
    notes.put(Note::LastTruncate, &table.stamp(order)).await?;
    queries::delete(
        cluster,
        &deleted_index(&table.index),
        &table.name,
        &superseded,
    )
    .await
}
