//! Adds each batch to the indexes of its tables, and notices which records the bucket lacks.
//!
//! Records that have expired before the sink read them are a *gap*. Any table of the topic may then lack
//! changes, so all are marked as incomplete until they are copied again.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use anyhow::Result;
use async_trait::async_trait;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::ObjectStore;
use object_store::path::Path;
use rivven_broker_client::Reader;
use tokio::sync::Mutex;

use super::catalog::Catalog;
use super::folder::Folder;
use super::index::Gaps;
use super::merge::MergeSettings;
use super::new_object::{self, NewObject};
use super::schedule::Schedule;
use super::schema::TextType;
use super::table::Table;
use super::topic_offsets::{Offsets, TopicOffsets};
use crate::broker::{Broker, Partition};
use crate::context::Context;
use crate::sink::destination::{Batch, Committer};

const CONCURRENT_TABLES: usize = 8;

#[derive(Default)]
struct Topic {
    /// Where each partition continues. The bucket learns of a new partition only with the next batch.
    next: Offsets,
    /// The gaps that have been written to the indexes of all tables.
    checked: Option<Gaps>,
}

pub(crate) struct Tables {
    root: Folder,
    catalog: Arc<Catalog>,
    merging: Option<MergeSettings>,
    topics: Mutex<HashMap<String, Topic>>,
}

impl Tables {
    pub(crate) fn new(
        store: Arc<dyn ObjectStore>,
        path: Path,
        url: String,
        merging: Option<MergeSettings>,
        text_types: BTreeSet<TextType>,
        allows_unfit: bool,
    ) -> Self {
        let compression = merging.map(|it| it.compression);
        Self {
            root: Folder { store, path },
            catalog: Catalog::new(url, text_types, compression, allows_unfit).into(),
            merging,
            topics: Mutex::default(),
        }
    }

    /// Must precede the upload of an object, so that no merge deletes it.
    pub(crate) async fn register_upload(&self, batch: &Arc<Batch>, new_object: NewObject) {
        self.catalog.uploads.lock().await.add(batch, new_object);
    }

    /// Writes the topic's gaps to the indexes of all its tables, at the start and after each gap. That cannot
    /// wait for a table's next change, which may never come.
    async fn check(
        &self,
        folder: &Folder,
        topic: &mut Topic,
        offsets: &TopicOffsets,
    ) -> Result<()> {
        if topic.checked.as_ref() == Some(&offsets.gaps) {
            return Ok(());
        }
        let check = |name: String| async move {
            let table = folder.child(&name)?;
            if offsets.tables.contains(&name)
                || !offsets.gaps.is_empty() && Table::is_legacy(&table).await?
            {
                self.update(&table, offsets, |_| {}).await?;
            }
            anyhow::Ok(())
        };
        let names = stream::iter(folder.folders().await?).map(Ok);
        names
            .try_for_each_concurrent(CONCURRENT_TABLES, check)
            .await?;
        topic.checked = Some(offsets.gaps.clone());
        Ok(())
    }

    async fn update(
        &self,
        folder: &Folder,
        offsets: &TopicOffsets,
        change: impl FnOnce(&mut Table),
    ) -> Result<()> {
        let change = |table: &mut Table| {
            if table.index.is_new() && offsets.tables.contains(folder.name()) {
                table.index.lacks = Some("its index was deleted".into());
            } else if table.index.is_new() && table.index.versions.is_empty() {
                table.index.falls_back_to_text = true;
            }
            change(table);
            table.index.check(&offsets.gaps);
            Ok(())
        };
        self.catalog.update(folder, change).await.map(drop)
    }

    async fn add_to_indexes(&self, batch: &Batch, offsets: &TopicOffsets) -> Result<()> {
        let partition = batch.partition.index;
        let gaps = offsets.gaps.get(&partition).copied().unwrap_or(0);
        let add_to_indexes = |(path, new_objects): (Path, Vec<Arc<NewObject>>)| async move {
            let store = self.root.store.clone();
            let folder = Folder { store, path };
            let add =
                |it: &mut Table| new_object::apply(&mut it.index, &new_objects, partition, gaps);
            self.update(&folder, offsets, add).await?;
            (self.catalog.uploads.lock().await).remove(batch, &folder.path);
            batch.delivery.add_object(folder.path.into());
            Ok(())
        };
        let tables = self.catalog.uploads.lock().await.for_batch(batch);
        let tables = stream::iter(tables).map(Ok);
        tables
            .try_for_each_concurrent(CONCURRENT_TABLES, add_to_indexes)
            .await
    }
}

#[async_trait]
impl Committer for Tables {
    fn start(&self, context: &Context) {
        if self.catalog.status.set(context.status.clone()).is_ok()
            && let Some(merging) = self.merging
        {
            tokio::spawn(Schedule::new(merging, self.catalog.clone(), context.clone()).run());
        }
    }

    async fn resume(&self, partition: &Partition, committed: u64) -> Result<u64> {
        let folder = self.root.child(&partition.topic)?;
        let mut topics = self.topics.lock().await;
        let topic = topics.entry(partition.topic.clone()).or_default();
        let next = match TopicOffsets::read(&folder).await? {
            Some(offsets) => {
                self.check(&folder, topic, &offsets).await?;
                offsets.next(partition.index).min(committed)
            }
            None if committed > 0 && is_legacy(&folder).await? => committed,
            None => 0,
        };
        topic.next.insert(partition.index, next);
        Ok(next)
    }

    async fn commit(&self, context: &Context, batch: &Batch) -> Result<()> {
        let Partition { topic: name, index } = &batch.partition;
        let folder = self.root.child(name)?;
        let mut topics = self.topics.lock().await;
        let topic = topics.entry(name.clone()).or_default();
        let note_gap = |offsets: &mut TopicOffsets| {
            for (partition, next) in &topic.next {
                offsets.next.entry(*partition).or_insert(*next);
            }
            if batch.start > offsets.next(*index) {
                *offsets.gaps.entry(*index).or_default() += 1;
                offsets.next.insert(*index, batch.start);
            }
        };
        let offsets = TopicOffsets::update(&folder, note_gap).await?;
        self.check(&folder, topic, &offsets).await?;
        // Detects that the topic was deleted and created again.
        if batch.start == 0
            && let Some(time) = self.catalog.published_at(&folder.path)
            && batch.records.first().is_some_and(|it| it.timestamp > time)
            && begins_after(context, name, time).await?
        {
            for table in self.catalog.names(&folder.path) {
                self.update(&folder.child(&table)?, &offsets, |it| {
                    it.index.note_new_topic();
                })
                .await?;
            }
        }
        self.add_to_indexes(batch, &offsets).await?;
        topic.next.insert(*index, batch.next);
        if self.catalog.has_ended_copies(&folder.path) {
            let ends = ends(context, name).await?;
            for table in self.catalog.copied(&folder.path, &ends, &topic.next) {
                self.update(&table, &offsets, |it| it.index.finish_copy())
                    .await?;
            }
        }
        let advance = |offsets: &mut TopicOffsets| {
            offsets.next.insert(*index, batch.next);
            offsets.tables.extend(self.catalog.names(&folder.path));
        };
        TopicOffsets::update(&folder, advance).await.map(drop)
    }
}

/// Whether the topic has a table without an index. The bucket has no offsets for such tables.
async fn is_legacy(topic: &Folder) -> Result<bool> {
    for name in topic.folders().await? {
        if Table::is_legacy(&topic.child(&name)?).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the topic's very first records are newer than `time`. Older rows in the bucket then come from a
/// deleted topic of the same name.
async fn begins_after(context: &Context, topic: &str, time: i64) -> Result<bool> {
    let mut broker = Broker::without_retries(context);
    for partition in broker.partitions_of(&[topic.to_owned()].into()).await? {
        let bounds = broker.bounds(&partition).await?;
        if bounds.end == 0 {
            continue;
        }
        if bounds.start > 0 {
            return Ok(false);
        }
        let first = Reader::new(partition, 0..1, None)
            .next(&mut broker, 1)
            .await?;
        if first.first().is_none_or(|it| it.timestamp <= time) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The end offset of each partition. It opens a new connection, because the sink does not replace a broken
/// one while it retries a batch.
async fn ends(context: &Context, topic: &str) -> Result<Offsets> {
    let mut broker = Broker::without_retries(context);
    let mut ends = Offsets::new();
    for partition in broker.partitions_of(&[topic.to_owned()].into()).await? {
        ends.insert(partition.index, broker.bounds(&partition).await?.end);
    }
    Ok(ends)
}
