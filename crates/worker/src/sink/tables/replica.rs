//! Adds each batch to the indexes of its tables, and notices which records the bucket lacks.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use anyhow::Result;
use async_trait::async_trait;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::ObjectStore;
use object_store::path::Path;
use rivven_broker_client::Reader;
use tokio::sync::Mutex;

use super::addition::{self, Addition};
use super::catalog::Catalog;
use super::folder::Folder;
use super::index::Gaps;
use super::ledger::{Ledger, Offsets};
use super::merge::Merging;
use super::schema::TextType;
use super::table::Table;
use crate::broker::{Broker, Partition};
use crate::connector::Context;
use crate::sink::destination::{Batch, Replica};

const CONCURRENT_TABLES: usize = 8;

#[derive(Default)]
struct Topic {
    /// Where each partition continues. The ledger gets a new one only with the next batch.
    next: Offsets,
    /// The gaps that the indexes of all tables know.
    checked: Option<Gaps>,
}

pub(crate) struct Tables {
    root: Folder,
    catalog: Arc<Catalog>,
    merging: Option<Merging>,
    topics: Mutex<HashMap<String, Topic>>,
}

impl Tables {
    pub(crate) fn new(
        store: Arc<dyn ObjectStore>,
        path: Path,
        url: String,
        merging: Option<Merging>,
        text_types: BTreeSet<TextType>,
    ) -> Self {
        Self {
            root: Folder { store, path },
            catalog: Catalog::new(url, text_types).into(),
            merging,
            topics: Mutex::default(),
        }
    }

    /// Must precede the upload of an object, so that no merge deletes it.
    pub(crate) async fn announce(&self, batch: &Arc<Batch>, addition: Addition) {
        self.catalog.uploads.lock().await.add(batch, addition);
    }

    /// Visits all tables of a topic at the start and after each gap, because one may never change again.
    async fn check(&self, folder: &Folder, topic: &mut Topic, ledger: &Ledger) -> Result<()> {
        if topic.checked.as_ref() == Some(&ledger.gaps) {
            return Ok(());
        }
        let check = |name: String| async move {
            let table = folder.child(&name)?;
            if ledger.tables.contains(&name)
                || !ledger.gaps.is_empty() && Table::is_inherited(&table).await?
            {
                self.update(&table, ledger, |_| {}).await?;
            }
            anyhow::Ok(())
        };
        let names = stream::iter(folder.folders().await?).map(Ok);
        names
            .try_for_each_concurrent(CONCURRENT_TABLES, check)
            .await?;
        topic.checked = Some(ledger.gaps.clone());
        Ok(())
    }

    async fn update(
        &self,
        folder: &Folder,
        ledger: &Ledger,
        change: impl FnOnce(&mut Table),
    ) -> Result<()> {
        let change = |table: &mut Table| {
            if table.index.is_new() && ledger.tables.contains(folder.name()) {
                table.index.lacks = Some("its index was deleted".into());
            }
            change(table);
            table.index.check(&ledger.gaps);
            Ok(())
        };
        self.catalog.update(folder, change).await.map(drop)
    }

    async fn list(&self, batch: &Batch, ledger: &Ledger) -> Result<()> {
        let partition = batch.partition.index;
        let gaps = ledger.gaps.get(&partition).copied().unwrap_or(0);
        let list = |(path, additions): (Path, Vec<Arc<Addition>>)| async move {
            let store = self.root.store.clone();
            let folder = Folder { store, path };
            let add = |it: &mut Table| addition::apply(&mut it.index, &additions, partition, gaps);
            self.update(&folder, ledger, add).await?;
            (self.catalog.uploads.lock().await).remove(batch, &folder.path);
            batch.delivery.add_object(folder.path.into());
            Ok(())
        };
        let tables = self.catalog.uploads.lock().await.of(batch);
        let tables = stream::iter(tables).map(Ok);
        tables
            .try_for_each_concurrent(CONCURRENT_TABLES, list)
            .await
    }
}

#[async_trait]
impl Replica for Tables {
    fn start(&self, context: &Context) {
        if self.catalog.status.set(context.status.clone()).is_ok()
            && let Some(merging) = self.merging
        {
            tokio::spawn(merging.run(self.catalog.clone(), context.clone()));
        }
    }

    async fn resume(&self, partition: &Partition, committed: u64) -> Result<u64> {
        let (folder, mut topics) = (self.root.child(&partition.topic)?, self.topics.lock().await);
        let topic = topics.entry(partition.topic.clone()).or_default();
        let next = match Ledger::read(&folder).await? {
            Some(ledger) => {
                self.check(&folder, topic, &ledger).await?;
                ledger.next(partition.index).min(committed)
            }
            None if committed > 0 && is_inherited(&folder).await? => committed,
            None => 0,
        };
        topic.next.insert(partition.index, next);
        Ok(next)
    }

    async fn commit(&self, context: &Context, batch: &Batch) -> Result<()> {
        let Partition { topic: name, index } = &batch.partition;
        let (folder, mut topics) = (self.root.child(name)?, self.topics.lock().await);
        let topic = topics.entry(name.clone()).or_default();
        let note_gap = |ledger: &mut Ledger| {
            for (partition, next) in &topic.next {
                ledger.next.entry(*partition).or_insert(*next);
            }
            if batch.start > ledger.next(*index) {
                *ledger.gaps.entry(*index).or_default() += 1;
                ledger.next.insert(*index, batch.start);
            }
        };
        let ledger = Ledger::update(&folder, note_gap).await?;
        self.check(&folder, topic, &ledger).await?;
        if batch.start == 0
            && let Some(time) = self.catalog.published_at(&folder.path)
            && batch.records.first().is_some_and(|it| it.timestamp > time)
            && begins_after(context, name, time).await?
        {
            for table in self.catalog.names(&folder.path) {
                self.update(&folder.child(&table)?, &ledger, |it| {
                    it.index.note_new_topic();
                })
                .await?;
            }
        }
        self.list(batch, &ledger).await?;
        topic.next.insert(*index, batch.next);
        if self.catalog.has_ended_copies(&folder.path) {
            let ends = ends(context, name).await?;
            for table in self.catalog.copied(&folder.path, &ends, &topic.next) {
                self.update(&table, &ledger, |it| it.index.finish_copy())
                    .await?;
            }
        }
        let advance = |ledger: &mut Ledger| {
            ledger.next.insert(*index, batch.next);
            ledger.tables.extend(self.catalog.names(&folder.path));
        };
        Ledger::update(&folder, advance).await.map(drop)
    }
}

/// Whether a worker without a ledger has stored the topic so far.
async fn is_inherited(topic: &Folder) -> Result<bool> {
    for name in topic.folders().await? {
        if Table::is_inherited(&topic.child(&name)?).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a topic has never had a record until `time`, so that those in the bucket are of an earlier one.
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

/// Uses a connection of its own, because the sink does not replace its one while it retries a batch.
async fn ends(context: &Context, topic: &str) -> Result<Offsets> {
    let (mut broker, mut ends) = (Broker::without_retries(context), Offsets::new());
    for partition in broker.partitions_of(&[topic.to_owned()].into()).await? {
        ends.insert(partition.index, broker.bounds(&partition).await?.end);
    }
    Ok(ends)
}
