//! What a new object changes in the index of its table.

use std::sync::Arc;

use object_store::path::Path;

use super::change::{Layout, Mark};
use super::index::{Index, Newest};
use super::numeric::Digits;
use super::paths::Place;

pub(crate) struct Addition {
    pub(super) table: String,
    pub(super) folder: Path,
    pub(super) name: String,
    pub(super) layout: Arc<Layout>,
    pub(super) digits: Digits,
    pub(super) places: Vec<Place>,
    /// The time of its last record.
    pub(super) published_at: i64,
    pub(super) marks: Vec<Mark>,
}

/// Adds the objects of one batch. `gaps` is the number of gaps in its partition so far.
pub(super) fn apply(index: &mut Index, additions: &[Arc<Addition>], partition: u32, gaps: u32) {
    // The marks come first, because they decide which changes readers get.
    let marks = (additions.iter()).flat_map(|it| it.marks.iter().map(move |mark| (mark, it)));
    let mut marks: Vec<_> = marks.collect();
    marks.sort_by_key(|(mark, _)| &mark.place);
    for (mark, addition) in marks {
        let truncate = Some(&mark.place).filter(|_| addition.layout.schema.is_of_truncates());
        if truncate.is_some() {
            index.gaps.insert(partition, gaps);
        }
        index.note_origin(mark.database.as_ref(), &mark.place, truncate.is_some());
        index.awaits_copy |= mark.awaits_copy;
        if mark.is_copied && mark.copy.is_none() {
            // An earlier source does not publish the end.
            index.copied.get_or_insert_default();
        }
        let begin = mark.copy.as_ref();
        if let Some(copy) = begin.and_then(|begin| index.continue_copy(begin, truncate)) {
            copy.has_ended |= mark.end.is_some();
            copy.replaces |= mark.replaces;
            copy.active_at = copy.active_at.max(addition.published_at);
        } else if let Some(place) = truncate {
            index.truncate(place);
        }
        if let Some(layout) = &mark.end {
            addition.add_version(index, layout, &mark.place);
        }
    }
    for addition in additions {
        index.table = Some(addition.table.clone());
        let (layout, places) = (&addition.layout, addition.places.iter());
        let (shown, newest) = (
            places.clone().filter(|it| index.shows(it)).max(),
            places.max(),
        );
        for place in shown.into_iter().chain(newest) {
            addition.add_version(index, layout, place);
        }
        if let Some(newest) = newest.filter(|_| !layout.schema.is_of_truncates()) {
            index.add_object(&addition.name, newest);
            index.digits.extend(&addition.digits);
        }
    }
}

impl Addition {
    fn add_version(&self, index: &mut Index, layout: &Layout, place: &Place) {
        let newest = Newest {
            place: place.clone(),
            published_at: self.published_at,
            numeric: layout.numeric.clone(),
        };
        index.add_version(&layout.id, &layout.schema, newest);
    }
}
