//! What a new object changes in the index of its table.

use std::sync::Arc;

use object_store::path::Path;

use super::change::{Layout, TableFacts};
use super::index::{Index, NewestChange};
use super::misfits::Misfits;
use super::numeric::Digits;
use super::paths::SortKey;

/// A summary of an uploaded Parquet object, with all that the index needs to list it.
pub(crate) struct NewObject {
    pub(super) table: String,
    pub(super) folder: Path,
    pub(super) name: String,
    pub(super) layout: Arc<Layout>,
    /// The most digits that its `numeric` columns have.
    pub(super) digits: Digits,
    pub(super) misfits: Misfits,
    pub(super) sort_keys: Vec<SortKey>,
    /// The time of its last record.
    pub(super) published_at: i64,
    /// What its records say about truncates and copies.
    pub(super) table_facts: Vec<TableFacts>,
}

/// Adds the objects of one batch to an index. `gaps` counts how often records of the batch's partition have
/// expired unread.
pub(super) fn apply(index: &mut Index, new_objects: &[Arc<NewObject>], partition: u32, gaps: u32) {
    // Truncates and copies are applied first, because they decide which changes readers get.
    let table_facts =
        (new_objects.iter()).flat_map(|it| it.table_facts.iter().map(move |facts| (facts, it)));
    let mut table_facts: Vec<_> = table_facts.collect();
    table_facts.sort_by_key(|(facts, _)| &facts.sort_key);
    for (facts, new_object) in table_facts {
        let truncate = new_object
            .layout
            .schema
            .is_truncate_schema()
            .then_some(&facts.sort_key);
        if truncate.is_some() {
            index.gaps.insert(partition, gaps);
        }
        index.note_origin(facts.database.as_ref(), &facts.sort_key, truncate.is_some());
        index.awaits_copy |= facts.awaits_copy;
        if facts.is_copied && facts.copy.is_none() {
            // A copy without markers has no end, so readers must not wait for one.
            index.copied.get_or_insert_default();
        }
        let begin = facts.copy.as_ref();
        if let Some(copy) = begin.and_then(|begin| index.continue_copy(begin, truncate)) {
            copy.has_ended |= facts.end.is_some();
            copy.replaces |= facts.replaces;
            copy.active_at = copy.active_at.max(new_object.published_at);
        } else if let Some(sort_key) = truncate {
            index.truncate(sort_key);
        }
        if let Some(layout) = &facts.end {
            new_object.add_version(index, layout, &facts.sort_key);
        }
    }
    for new_object in new_objects {
        index.table = Some(new_object.table.clone());
        let layout = &new_object.layout;
        let sort_keys = new_object.sort_keys.iter();
        let shown = sort_keys.clone().filter(|it| index.shows(it)).max();
        let newest = sort_keys.max();
        for sort_key in shown.into_iter().chain(newest) {
            new_object.add_version(index, layout, sort_key);
        }
        if !layout.schema.is_truncate_schema()
            && let Some(newest) = newest
        {
            index.add_object(&new_object.name, newest);
            index.digits.extend(&new_object.digits);
            if *newest > index.floor {
                index.misfits.extend(&new_object.misfits);
            }
        }
    }
}

impl NewObject {
    fn add_version(&self, index: &mut Index, layout: &Layout, sort_key: &SortKey) {
        let newest = NewestChange {
            sort_key: sort_key.clone(),
            published_at: self.published_at,
            numeric: layout.numeric.clone(),
        };
        index.add_version(&layout.id, &layout.schema, newest);
    }
}
