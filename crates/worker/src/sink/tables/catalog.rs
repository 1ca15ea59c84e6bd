//! What a sink remembers about its tables. All writes of an index pass here, one at a time for each.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result};
use chrono::Utc;
use object_store::path::Path;
use parking_lot::Mutex;

use super::folder::Folder;
use super::index::Index;
use super::index::MERGE_AT_ONCE;
use super::paths::SortKey;
use super::schema::TextType;
use super::table::Table;
use super::topic_offsets::Offsets;
use super::uploads::Uploads;
use crate::sink::formats::Compression;
use crate::status::{StaleTable, Status};

const UNFIT: &str = "readers get NULL or a rounded number for values that do not fit their type, and _rivven_unfit has their text: correct them in the database, or set allow_unfit: true if readers expect them. They are in these columns";

/// What the sink has last read in a table's index.
struct KnownTable {
    folder: Folder,
    has_index: bool,
    can_merge: bool,
    /// The version of the stored view. It is locked during an update.
    view: Arc<tokio::sync::Mutex<Option<String>>>,
    /// The time of the oldest unmerged change, if the table can be merged.
    changed_at: Option<i64>,
    stale: Option<StaleTable>,
    /// Its columns with values that do not fit, each with the name of the table.
    unfit: Vec<String>,
    /// When the broker stored its newest change.
    published_at: Option<i64>,
    ended: Option<EndedCopy>,
}

/// A copy whose last record the sink has read. Its other rows may still wait in other partitions.
struct EndedCopy {
    begin: SortKey,
    /// Offsets that are after all its rows. They are read from the broker at the next commit.
    end_offsets: Option<Offsets>,
}

pub(crate) struct Catalog {
    /// The address of the bucket for DuckDB.
    url: String,
    text_types: BTreeSet<TextType>,
    /// That of merges, unless they are off.
    compression: Option<Compression>,
    /// The setting `allow_unfit`.
    allows_unfit: bool,
    tables: Mutex<BTreeMap<Path, KnownTable>>,
    pub(super) uploads: tokio::sync::Mutex<Uploads>,
    pub(super) status: OnceLock<Arc<Status>>,
}

impl Catalog {
    pub(super) fn new(
        url: String,
        text_types: BTreeSet<TextType>,
        compression: Option<Compression>,
        allows_unfit: bool,
    ) -> Self {
        Self {
            url,
            text_types,
            compression,
            allows_unfit,
            tables: Mutex::default(),
            uploads: tokio::sync::Mutex::default(),
            status: OnceLock::new(),
        }
    }

    /// Changes the index of a table, and returns it.
    pub(super) async fn update(
        &self,
        folder: &Folder,
        change: impl FnOnce(&mut Table) -> Result<()>,
    ) -> Result<Index> {
        let new = || KnownTable {
            folder: folder.clone(),
            has_index: false,
            can_merge: false,
            view: Arc::default(),
            changed_at: None,
            stale: None,
            unfit: Vec::new(),
            published_at: None,
            ended: None,
        };
        let view = Arc::clone(
            &self
                .tables
                .lock()
                .entry(folder.path.clone())
                .or_insert_with(new)
                .view,
        );
        let mut view = view.lock().await;
        // Forget it first, because a failed or cancelled write may still take effect.
        let known_view = view.take();
        let update = async {
            let mut table = Table::read(folder.clone()).await?;
            if known_view.is_none() && Table::is_legacy(folder).await? {
                table.import_legacy(&self.uploads).await?;
            }
            // Otherwise a table that no longer changes would keep its old types and compression.
            if table.index.text_types != self.text_types {
                table.index.text_types.clone_from(&self.text_types);
                table.index.changed_at = Some(MERGE_AT_ONCE);
            }
            if let Some(new) = self.compression
                && let Some(old) = table.index.compression.replace(new)
                && old != new
            {
                table.index.changed_at = Some(MERGE_AT_ONCE);
            }
            change(&mut table)?;
            table.write(&self.url, known_view.as_deref()).await
        };
        let index = update.await.with_context(|| {
            format!(
                "cannot update the index in {}; check that the credentials can list, read and write there",
                folder.path
            )
        })?;
        *view = Some(index.view.clone());
        self.remember(folder, &index);
        if !self.allows_unfit {
            self.report_unfit(folder, &index);
        }
        Ok(index)
    }

    fn report_unfit(&self, folder: &Folder, index: &Index) {
        let table = index.table.as_deref().unwrap_or(folder.name());
        let columns = index.unfit_columns().into_iter();
        let columns: Vec<_> = columns.map(|name| format!("{table}.{name}")).collect();
        let mut tables = self.tables.lock();
        match tables.get_mut(&folder.path) {
            Some(known) if known.unfit != columns => known.unfit = columns,
            _ => return,
        }
        let all: Vec<_> = tables.values().flat_map(|it| it.unfit.clone()).collect();
        // The columns come last, because a status cuts a long message.
        let warning = (!all.is_empty()).then(|| format!("{UNFIT}: {}", all.join(", ")));
        if let Some(status) = self.status.get() {
            status.set_warning("ValuesUnfit", warning.as_deref());
        }
    }

    /// Caches what the schedule of merges needs from an index, and updates the stale tables in the status.
    fn remember(&self, folder: &Folder, index: &Index) {
        let mut tables = self.tables.lock();
        let Some(known) = tables.get_mut(&folder.path) else {
            return;
        };
        known.has_index = true;
        known.can_merge = index.can_merge();
        known.published_at = index.newest().map(|it| it.published_at).max();
        let changed_at = index
            .is_merging
            .then_some(MERGE_AT_ONCE)
            .or(index.changed_at);
        known.changed_at = changed_at.filter(|_| known.can_merge);
        let ended = index.copy.as_ref().filter(|copy| copy.has_ended);
        let same = |begin| {
            known
                .ended
                .take()
                .filter(|it| it.begin == begin)
                .unwrap_or(EndedCopy {
                    begin,
                    end_offsets: None,
                })
        };
        known.ended = ended.map(|copy| copy.begin.clone()).map(same);

        let cause = (index.staleness()).map(|cause| format!("{cause} ({})", folder.path));
        if cause.as_ref() == known.stale.as_ref().map(|stale| &stale.cause) {
            return;
        }
        known.stale = cause.map(|cause| {
            let table = index.table.as_deref().unwrap_or(folder.name()).to_owned();
            tracing::warn!("{table} in the bucket needs a new copy, because {cause}");
            StaleTable { table, cause }
        });
        if let Some(status) = self.status.get() {
            status.lock().health.stale_tables =
                tables.values().filter_map(|it| it.stale.clone()).collect();
        }
    }

    /// The tables with a change that has waited this long for a merge.
    pub(super) fn due(&self, interval: Duration) -> Vec<Folder> {
        let now = Utc::now().timestamp_millis();
        let tables = self.tables.lock();
        let is_due =
            |at| at == MERGE_AT_ONCE || Duration::from_millis(now.abs_diff(at)) >= interval;
        let due = tables
            .values()
            .filter(|it| it.changed_at.is_some_and(is_due));
        due.map(|it| it.folder.clone()).collect()
    }

    pub(super) fn mergeable_except(&self, except: &HashSet<Path>) -> Vec<Folder> {
        let tables = self.tables.lock();
        let others = tables
            .values()
            .filter(|it| it.can_merge && !except.contains(&it.folder.path));
        others.map(|it| it.folder.clone()).collect()
    }

    /// The folders of a topic's tables that have an index.
    pub(super) fn names(&self, topic: &Path) -> Vec<String> {
        let tables = self.tables.lock();
        let all = tables
            .values()
            .filter(|it| it.has_index && it.folder.path.prefix_matches(topic));
        all.map(|it| it.folder.name().to_owned()).collect()
    }

    /// When the broker stored the newest change that the bucket has of a topic.
    pub(super) fn published_at(&self, topic: &Path) -> Option<i64> {
        let tables = self.tables.lock();
        let own = tables
            .values()
            .filter(|it| it.folder.path.prefix_matches(topic));
        own.filter_map(|it| it.published_at).max()
    }

    pub(super) fn has_ended_copies(&self, topic: &Path) -> bool {
        (self.tables.lock().iter())
            .any(|(path, it)| it.ended.is_some() && path.prefix_matches(topic))
    }

    /// The tables whose ended copy is completely in the bucket. `ends` has the end of each partition in the
    /// broker, and `stored` how far the bucket has it. A source ends a copy only when the broker has all its
    /// rows, so they lie before any end that is read afterwards.
    pub(super) fn copied(&self, topic: &Path, ends: &Offsets, stored: &Offsets) -> Vec<Folder> {
        let mut tables = self.tables.lock();
        let copied = tables.iter_mut().filter_map(|(path, known)| {
            if !path.prefix_matches(topic) {
                return None;
            }
            let copy = known.ended.as_mut()?;
            let mut after = copy.end_offsets.get_or_insert_with(|| ends.clone()).iter();
            // A restore can move an end back.
            let is_stored = after.all(|(partition, end_then)| {
                let end_now = ends.get(partition).unwrap_or(&0);
                stored.get(partition).unwrap_or(&0) >= end_then.min(end_now)
            });
            is_stored.then(|| known.folder.clone())
        });
        copied.collect()
    }
}
