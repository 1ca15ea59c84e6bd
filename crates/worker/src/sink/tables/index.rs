//! A table's `index.json`: which objects give its rows. Views read it at each query, so one write of it
//! applies a batch, a truncate, a copy or a merge.
//!
//! Readers get the changes between two bounds. The *floor* is the last truncate. The *ceiling* is the
//! beginning of a copy that is not complete in the bucket, so readers keep the old rows until they can have
//! all new ones. A *gap* is a range of a partition that expired before the sink read it.
//!
//! The views' SQL reads these fields by name, so their stored names must not change.

use std::collections::{BTreeMap, BTreeSet};

use chrono::Utc;
use serde::{Deserialize, Serialize};

use super::misfits::Misfits;
use super::numeric::Digits;
use super::paths::{self, SortKey};
use super::schema::Column;
use super::schema::{Schema, TextType};
use crate::column_type::ColumnType;
use crate::sink::formats::Compression;

/// The remedy for the errors that only a new copy of the table ends.
pub(super) const COPY: &str = "copy the table again with rivven-worker copy";
/// The value of [`Index::changed_at`] with which a merge does not wait for its interval.
pub(super) const MERGE_AT_ONCE: i64 = 0;
/// A copy without a new row for this long is reported. A restore can make a source forget a copy, and the
/// ceiling would then hide all later changes.
const ABANDONED_COPY_MILLIS: i64 = 3_600_000;

/// How often the sink has missed records of each partition of a topic.
pub(super) type Gaps = BTreeMap<u32, u32>;

/// An object that the index lists.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Entry {
    /// The object's path, relative to the table's folder.
    pub(super) name: String,
    /// The sort key of its newest change.
    pub(super) newest: SortKey,
    /// When it was listed, in milliseconds. A query that began earlier may not have found the object, and
    /// need not fail for that. With 0, every query needs it.
    pub(super) listed_at: i64,
}

impl Entry {
    pub(super) fn new(name: String, newest: SortKey) -> Self {
        Self {
            name,
            newest,
            listed_at: 0,
        }
    }
}

/// The newest change that has a given schema.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct NewestChange {
    #[serde(rename = "place")]
    pub(super) sort_key: SortKey,
    /// Breaks the tie if a source has published one change twice, with different settings.
    pub(super) published_at: i64,
    /// The columns of the type `numeric`, which the schema lists as text.
    pub(super) numeric: BTreeSet<String>,
}

/// One of the schemas that the table has had.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Version {
    pub(super) schema: Schema,
    newest: Option<NewestChange>,
    /// Its newest change below the ceiling, if readers get any.
    shown: Option<NewestChange>,
}

/// A schema of which readers get changes.
pub(super) struct VisibleSchema<'a> {
    /// The name of its folder.
    pub(super) id: &'a String,
    pub(super) schema: &'a Schema,
    pub(super) newest: &'a NewestChange,
}

/// A copy of which the bucket does not have all rows yet.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Copying {
    /// Readers get the changes before this.
    ceiling: SortKey,
    /// Where the latest attempt began. That is after the ceiling if the copy was restarted.
    pub(super) begin: SortKey,
    /// The copy's `truncate`, which becomes the floor when the copy is complete.
    truncate: Option<SortKey>,
    /// The broker has all its rows.
    pub(super) has_ended: bool,
    /// When its last row was published.
    pub(super) active_at: i64,
    /// The copy makes earlier rows obsolete. One from a source with `initial_only` does not.
    #[serde(default)]
    pub(super) replaces: bool,
}

/// Rows from an earlier topic of the same name, whose deletes the present one may lack.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct OrphanedRows {
    newest: SortKey,
    /// Some records of the present topic sort before them, so no copy can be relied on to remove them.
    are_ahead: bool,
}

impl OrphanedRows {
    fn cause(&self) -> &'static str {
        if self.are_ahead {
            "rows of an earlier pipeline override its new ones, so give the sink another prefix, or delete its folder while no worker runs and then copy it"
        } else {
            "it has rows of an earlier pipeline until a copy replaces them; if none can, give the sink another prefix"
        }
    }
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Index {
    /// The table's name in records, `schema.table`.
    pub(super) table: Option<String>,
    /// The version of `view.sql` that is right for these objects.
    pub(super) view: String,
    /// Why views must fail.
    pub(super) problem: Option<String>,
    /// The last truncate. Readers get the changes after it.
    pub(super) floor: SortKey,
    pub(super) copy: Option<Copying>,
    /// Where the last complete copy began. Set once readers have had the whole table.
    pub(super) copied: Option<SortKey>,
    /// The source has announced a first copy.
    pub(super) awaits_copy: bool,
    /// Why the objects since the floor are not the whole table.
    pub(super) lacks: Option<String>,
    /// How many gaps each partition had at the table's last truncate. Those no longer matter.
    pub(super) gaps: Gaps,
    /// The table's schemas, by the name of their folder.
    pub(super) versions: BTreeMap<String, Version>,
    pub(super) digits: Digits,
    #[serde(skip_serializing_if = "Misfits::is_empty")]
    pub(super) misfits: Misfits,
    /// Readers get a column as text once it has had several dimensions or over 38 digits. In an index without
    /// this field, such a column stays a list or becomes a float, because its readers rely on that type.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) falls_back_to_text: bool,
    /// The result of the last merge.
    pub(super) rows: Vec<Entry>,
    pub(super) tombstones: Vec<Entry>,
    /// The objects since the last merge. Older entries move to `pages`, so that the index stays small.
    pub(super) changes: Vec<Entry>,
    /// JSON objects, each of which lists older entries of `changes`.
    pub(super) pages: Vec<Entry>,
    /// The number of the last merge that began. No other may store its result.
    pub(super) merge: i64,
    pub(super) is_merging: bool,
    /// The time of the first change since then, or [`MERGE_AT_ONCE`].
    pub(super) changed_at: Option<i64>,
    /// Why the last merge has failed permanently.
    pub(super) unmergeable: Option<String>,
    /// The types that the next merge writes to `current` as text.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) text_types: BTreeSet<TextType>,
    /// The compression of the next merge. An index without this field needs no merge for that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) compression: Option<Compression>,
    /// The `metadata.database` of the records since the last truncate. An unknown one is empty.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    databases: BTreeSet<String>,
    #[serde(rename = "leftovers", skip_serializing_if = "Option::is_none")]
    orphaned: Option<OrphanedRows>,
}

impl Index {
    pub(super) fn is_new(&self) -> bool {
        self.view.is_empty()
    }

    /// The schemas of which readers get changes.
    pub(super) fn schemas(&self) -> impl Iterator<Item = (&String, &Schema)> {
        self.shown().map(|it| (it.id, it.schema))
    }

    fn shown(&self) -> impl Iterator<Item = VisibleSchema<'_>> {
        let versions = self
            .versions
            .iter()
            .filter(|(_, it)| !it.schema.is_truncate_schema());
        versions.filter_map(|(id, it)| {
            Some(VisibleSchema {
                id,
                schema: &it.schema,
                newest: it.shown.as_ref()?,
            })
        })
    }

    /// The schema with the newest change, so neither a repeated record nor a slow partition brings
    /// back older columns.
    pub(super) fn current(&self) -> Option<VisibleSchema<'_>> {
        let tables = self.shown().filter(|it| it.schema.describes_table());
        tables.max_by_key(|it| it.newest)
    }

    /// The schemas whose merged rows a view passes through: those of the last merge and of the next. Each
    /// costs every query two listings. A view folds the rows of any other, so it stays right after any merge.
    pub(super) fn passed_schemas(&self) -> Vec<(&String, &Schema)> {
        let Some(next) = self.current().filter(|it| it.schema.keyed) else {
            return Vec::new();
        };
        let last = self.rows.first().map(|it| paths::schema_of(&it.name));
        self.schemas()
            .filter(|(id, schema)| schema.keyed && (*id == next.id || Some(id.as_str()) == last))
            .collect()
    }

    /// `schema` with the types that readers get.
    pub(super) fn for_readers(&self, schema: &Schema, numeric: &BTreeSet<String>) -> Schema {
        let mut schema = schema.clone();
        for Column { name, kind } in &mut schema.columns {
            if numeric.contains(name) {
                *kind = match self.digits.type_of(name) {
                    Some(decimal) => decimal,
                    None if self.falls_back_to_text => ColumnType::Text,
                    None => ColumnType::Float64,
                };
            } else if self.falls_back_to_text
                && matches!(kind, ColumnType::List(_))
                && self.misfits.nested.contains(name)
            {
                *kind = ColumnType::Text;
            }
        }
        schema
    }

    /// The columns in which readers may get NULL or a rounded number instead of a value.
    pub(super) fn unfit_columns(&self) -> Vec<String> {
        let Some(current) = self.current().filter(|_| !self.misfits.unfit.is_empty()) else {
            return Vec::new();
        };
        let columns = self
            .for_readers(current.schema, &current.newest.numeric)
            .columns;
        let is_unfit =
            |it: &Column| it.kind != ColumnType::Text && self.misfits.unfit.contains_key(&it.name);
        columns
            .into_iter()
            .filter(is_unfit)
            .map(|it| it.name)
            .collect()
    }

    /// The last change at which the table had no such column.
    pub(super) fn dropped_at(&self, column: &str) -> Option<&SortKey> {
        let without = self.shown().filter(|it| it.schema.lacks(column));
        without.map(|it| &it.newest.sort_key).max()
    }

    /// Whether changes with this schema have every column. For a delete without types, only a comparison with
    /// the other schemas shows that.
    pub(super) fn has_whole_rows(&self, schema: &Schema) -> bool {
        let has_all = |table: &Schema| {
            let mut columns = table.columns.iter();
            !table.partial && columns.all(|column| schema.find(&column.name).is_some())
        };
        !schema.partial || self.schemas().any(|(_, table)| has_all(table))
    }

    /// Whether a change is below the ceiling.
    pub(super) fn shows(&self, sort_key: &SortKey) -> bool {
        self.copy
            .as_ref()
            .is_none_or(|copy| *sort_key < copy.ceiling)
    }

    /// Notes that the table had these columns at a change.
    pub(super) fn add_version(&mut self, id: &str, schema: &Schema, newest: NewestChange) {
        let shown = self.shows(&newest.sort_key).then(|| newest.clone());
        let version = self
            .versions
            .entry(id.to_owned())
            .or_insert_with(|| Version {
                schema: schema.clone(),
                newest: None,
                shown: None,
            });
        version.shown = version.shown.take().max(shown);
        version.newest = version.newest.take().max(Some(newest));
    }

    pub(super) fn add_object(&mut self, name: &str, newest: &SortKey) {
        let now = Utc::now().timestamp_millis();
        self.changed_at.get_or_insert(now);
        if *newest > self.floor && !self.changes.iter().any(|entry| entry.name == name) {
            self.changes.push(Entry {
                listed_at: now,
                ..Entry::new(name.to_owned(), newest.clone())
            });
        }
    }

    /// The newest change with each list of columns.
    pub(super) fn newest(&self) -> impl Iterator<Item = &NewestChange> {
        self.versions.values().flat_map(|it| &it.newest)
    }

    /// Notes that the topic was created again after all changes so far.
    pub(super) fn note_new_topic(&mut self) {
        let newest = self.newest().map(|it| &it.sort_key).max().cloned();
        // The first batch of each partition can come here, and must not undo what an earlier one has shown.
        if self.orphaned.as_ref().map(|it| &it.newest) != newest.as_ref() {
            self.orphaned = newest.map(|newest| OrphanedRows {
                newest,
                are_ahead: false,
            });
        }
        if self.databases.is_empty() {
            self.databases.insert(String::new());
        }
    }

    /// Notes where a record comes from, before it is applied.
    pub(super) fn note_origin(
        &mut self,
        database: Option<&String>,
        sort_key: &SortKey,
        is_truncate: bool,
    ) {
        if let Some(orphaned) = &mut self.orphaned {
            orphaned.are_ahead |= *sort_key <= orphaned.newest;
        } else if is_truncate && *sort_key > self.floor {
            self.databases.clear();
        }
        self.databases.extend(database.cloned());
    }

    /// Applies a truncate without `metadata.copy`, such as a `TRUNCATE` in the database.
    pub(super) fn truncate(&mut self, sort_key: &SortKey) {
        if self
            .copy
            .as_ref()
            .is_some_and(|copy| *sort_key > copy.begin)
        {
            self.finish_copy();
        }
        if self.shows(sort_key) {
            self.copied.get_or_insert_default();
            self.raise_floor(sort_key.clone());
        }
    }

    /// Notes a record of the copy that began at `begin`. Returns the copy unless a later one, or its
    /// own end, has made it obsolete.
    pub(super) fn continue_copy(
        &mut self,
        begin: &SortKey,
        truncate: Option<&SortKey>,
    ) -> Option<&mut Copying> {
        if *begin <= self.floor || self.copied.as_ref().is_some_and(|copied| begin <= copied) {
            return None;
        }
        let copy = self.copy.get_or_insert_with(|| Copying {
            ceiling: begin.clone(),
            begin: begin.clone(),
            truncate: None,
            has_ended: false,
            active_at: 0,
            replaces: false,
        });
        if *begin > copy.begin {
            copy.begin = begin.clone();
            copy.has_ended = false;
            copy.replaces = false;
        }
        copy.truncate = copy.truncate.take().max(truncate.cloned());
        (copy.begin == *begin).then_some(copy)
    }

    /// Shows a complete copy to readers: it removes the ceiling, and raises the floor to the copy's truncate.
    pub(super) fn finish_copy(&mut self) {
        let Some(copy) = self.copy.take() else { return };
        // The first copy of a new source has no truncate, so the floor is raised here to remove orphaned
        // rows. That is safe only if they came from the same database.
        let follows_orphaned = self
            .orphaned
            .as_ref()
            .is_some_and(|it| it.newest < copy.begin);
        if follows_orphaned && copy.replaces && self.databases.len() == 1 && copy.begin.sequence > 0
        {
            self.raise_floor(SortKey {
                position: copy.begin.position.clone(),
                sequence: copy.begin.sequence - 1,
            });
        }
        self.copied = Some(copy.begin);
        self.changed_at = Some(MERGE_AT_ONCE);
        self.raise_floor(copy.truncate.unwrap_or_default());
        for version in self.versions.values_mut() {
            version.shown.clone_from(&version.newest);
        }
        // A query that overlaps this moment must not get a part of the copy.
        for entry in &mut self.changes {
            entry.listed_at = 0;
        }
    }

    fn raise_floor(&mut self, floor: SortKey) {
        if floor > self.floor {
            self.changed_at.get_or_insert(Utc::now().timestamp_millis());
            for entries in self.lists() {
                entries.retain(|entry| entry.newest > floor);
            }
            self.misfits.unfit.retain(|_, newest| *newest > floor);
            self.orphaned.take_if(|it| it.newest <= floor);
            self.floor = floor;
            self.unmergeable = None;
        }
    }

    pub(super) fn lists(&mut self) -> [&mut Vec<Entry>; 4] {
        [
            &mut self.rows,
            &mut self.tombstones,
            &mut self.changes,
            &mut self.pages,
        ]
    }

    /// Marks the table as incomplete if its topic has new gaps. It is whole again once each partition has had
    /// a truncate after its last gap.
    pub(super) fn check(&mut self, gaps: &Gaps) {
        let is_new =
            |(partition, count)| self.gaps.get(partition).is_none_or(|known| known < count);
        if gaps.iter().any(is_new) {
            let cause = "records of its topic expired before the sink read them";
            self.lacks.get_or_insert_with(|| cause.into());
        } else if self.copy.is_none() && !self.gaps.is_empty() {
            self.lacks = None;
        }
    }

    /// Why the view must fail instead of returning a part of the table.
    pub(super) fn find_problem(&self) -> Option<String> {
        let is_first = self.copied.is_none() && (self.awaits_copy || self.copy.is_some());
        match &self.lacks {
            Some(cause) if self.copy.is_none() => Some(format!("{cause}: {COPY}")),
            None if !is_first => None,
            _ => Some("its copy has not ended: wait for that".into()),
        }
    }

    /// Why the table needs a new copy.
    pub(super) fn staleness(&self) -> Option<&str> {
        let is_abandoned = self.copy.as_ref().is_some_and(|copy| {
            !copy.has_ended
                && self
                    .newest()
                    .any(|it| it.published_at - copy.active_at > ABANDONED_COPY_MILLIS)
        });
        let abandoned =
            is_abandoned.then_some("its changes wait for a copy that has stood still for an hour");
        self.orphaned
            .as_ref()
            .map(OrphanedRows::cause)
            .or(self.lacks.as_deref())
            .or(self.unmergeable.as_deref())
            .or(abandoned)
    }

    /// Whether a merge has the whole table to work on.
    pub(super) fn can_merge(&self) -> bool {
        self.copy.is_none() && self.find_problem().is_none() && self.current().is_some()
    }
}
