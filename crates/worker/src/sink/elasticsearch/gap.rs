//! Notices that an index has got only the end of a table's records, because the topic has lost its beginning.
//!
//! The index has the whole table again after a truncate that it has got from every such partition. If that truncate
//! begins a snapshot, the snapshot must also have ended.

use std::collections::BTreeSet;

use anyhow::Result;
use serde::{Deserialize, Serialize};

use super::change::Note;
use super::notes::Notes;
use super::queries::{self, stamp_is};
use super::stamps::deleted_index;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Gap {
    /// The partitions that have had no truncate of the table since their expired records.
    pub(super) partitions: BTreeSet<u32>,
    /// The sink has read all that the topic had, and found no whole snapshot in it.
    pub(super) is_reported: bool,
}

impl Gap {
    /// Returns `None` if the index has had rows of the table before, so that the sink is not new to it.
    pub(super) async fn find(notes: &Notes<'_>, expired: &BTreeSet<u32>) -> Result<Option<Self>> {
        let Notes { cluster, table, .. } = notes;
        if Note::ALL.into_iter().any(|it| notes.get(it).is_some()) {
            return Ok(None);
        }
        for index in [table.index.clone(), deleted_index(&table.index)] {
            queries::refresh(cluster, &index).await?;
            if queries::has_any(cluster, &index, &stamp_is("table", &table.name)).await? {
                return Ok(None);
            }
        }
        Ok(Some(Self {
            partitions: expired.clone(),
            is_reported: false,
        }))
    }
}
