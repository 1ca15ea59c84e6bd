//! The sinks `s3`, `gcs` and `azure`: objects of records, or of the rows of tables.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use async_trait::async_trait;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use rivven_bucket::Fault;
use rivven_contract::trim;
use serde::Deserialize;
use tokio::sync::mpsc;

use super::destination::{Batch, Batching, Committer, Destination};
use super::formats::{Compression, Format};
use super::names::{self, Partitioning};
use super::stores::{self, Azure, Gcs, Provider, S3};
use super::tables::{self, MergeSettings, NewObject, Tables, TextType};
use crate::broker::{Partition, is_name_character};
use crate::config::number;

const CONCURRENT_BATCHES: usize = 3;
const CONCURRENT_UPLOADS_OF_A_BATCH: usize = 4;
const MERGE_INTERVAL_SECS: u64 = 3600;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    #[serde(alias = "container", deserialize_with = "trim::text")]
    bucket: String,
    #[serde(default)]
    prefix: String,
    #[serde(default)]
    layout: Layout,
    format: Option<Format>,
    #[serde(default)]
    compression: Compression,
    #[serde(default)]
    partitioning: Partitioning,
    #[serde(default = "number::<10_000>")]
    batch_size: u64,
    #[serde(default = "number::<4_000_000>")]
    batch_bytes: u64,
    #[serde(default = "number::<10>")]
    flush_interval_secs: u64,
    merge_interval_secs: Option<u64>,
    #[serde(default)]
    delete_merged: bool,
    #[serde(default)]
    text_types: BTreeSet<TextType>,
    #[serde(default)]
    allow_unfit: bool,
    ca_cert: Option<String>,
    s3: Option<S3>,
    gcs: Option<Gcs>,
    azure: Option<Azure>,
}

#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Layout {
    #[default]
    Records,
    Tables,
}

/// An object that is ready for its upload.
struct Object {
    path: Path,
    content: Vec<u8>,
    /// What to add to the table's index once the object is stored.
    summary: Option<NewObject>,
}

#[derive(Clone)]
struct Encoder {
    layout: Layout,
    prefix: Path,
    format: Format,
    compression: Compression,
    partitioning: Partitioning,
}

impl Encoder {
    /// Hands over one object at a time, because a batch can have a table for each record.
    fn encode(&self, batch: &Batch, objects: &mpsc::Sender<Object>) -> Result<()> {
        let Partition { topic, index } = &batch.partition;
        let folder = Path::parse(format!("{}/{topic}", self.prefix))?;
        // This fails only if an upload has failed, and then that error is reported.
        let send = |object| objects.blocking_send(object).ok().context("cancelled");
        for records in self.partitioning.split(&batch.records) {
            let (groups, others) = match self.layout {
                Layout::Records => (Vec::new(), Cow::Borrowed(records)),
                Layout::Tables => {
                    let (groups, others) = tables::group(topic, records);
                    (groups, Cow::Owned(others))
                }
            };
            for mut group in groups {
                let content = group.encode(self.compression)?;
                let (path, summary) = group.locate(&folder, *index, self.partitioning)?;
                send(Object {
                    path,
                    content,
                    summary: Some(summary),
                })?;
            }
            if let (Some(first), Some(last)) = (others.first(), others.last()) {
                let period = self.partitioning.folder(first, "");
                let name = names::range(*index, first, last, others.len());
                let extension = self.format.extension(self.compression);
                send(Object {
                    path: Path::parse(format!("{folder}/{period}{name}.{extension}"))?,
                    content: self.format.encode(self.compression, topic, &others)?,
                    summary: None,
                })?;
            }
        }
        Ok(())
    }
}

fn placeholder_warning(prefix: &str) -> Option<String> {
    let has_braces = prefix
        .split_once('{')
        .is_some_and(|(_, rest)| rest.contains('}'));
    let has_time = ["%Y", "%m", "%d", "%H"]
        .iter()
        .any(|code| prefix.contains(code));
    (has_braces || has_time).then(|| {
        "prefix has a placeholder, which is not replaced: remove it, because the sink adds folders for the topic and, with partitioning, for the time; objects that exist stay where they are".to_owned()
    })
}

fn prefix(text: &str, layout: Layout) -> Result<Path> {
    // Other layouts only warn: expanding or refusing a placeholder would move or stop a working sink.
    if layout == Layout::Tables {
        if let Some(warning) = placeholder_warning(text) {
            bail!(warning);
        }
        ensure!(
            !text.contains(['*', '?', '[', '\\']),
            "prefix has one of * ? [ \\, which DuckDB would read as a pattern in the views: remove it"
        );
    }
    Path::parse(text).context("prefix is invalid; use names separated by single slashes")
}

pub(crate) struct Objects {
    store: Arc<dyn ObjectStore>,
    encoder: Encoder,
    tables: Option<Tables>,
    /// What to check when an upload fails.
    remedy: &'static str,
    batching: Batching,
}

impl Objects {
    pub(crate) fn new(provider: Provider, config: Config) -> Result<Self> {
        let bucket = &config.bucket;
        let ca = config.ca_cert.as_deref();
        ensure!(
            bucket.len() >= 3 && bucket.chars().all(is_name_character),
            "bucket is invalid: give only its name, and put a path into prefix"
        );
        let store = match (provider, config.s3, config.gcs, config.azure) {
            (Provider::S3, s3, None, None) => s3.unwrap_or_default().open(bucket, ca)?,
            (Provider::Gcs, None, gcs, None) => gcs.unwrap_or_default().open(bucket, ca)?,
            (Provider::Azure, None, None, azure) => azure.unwrap_or_default().open(bucket, ca)?,
            _ => bail!(
                "the sink has settings of another provider: keep only one of s3, gcs and azure"
            ),
        };
        let format = match (config.layout, config.format) {
            (Layout::Records, format) => format.unwrap_or_default(),
            (Layout::Tables, None | Some(Format::Parquet)) => Format::Parquet,
            (Layout::Tables, Some(Format::Jsonl)) => {
                bail!("the layout tables writes only Parquet: set format to parquet")
            }
        };
        let scheme = match provider {
            Provider::S3 => "s3",
            Provider::Gcs => "gs",
            Provider::Azure => "az",
        };
        let has_tables = config.layout == Layout::Tables;
        ensure!(
            has_tables || config.merge_interval_secs.is_none() && !config.delete_merged,
            "only tables are merged: set layout to tables, or remove merge_interval_secs and delete_merged"
        );
        let interval = config.merge_interval_secs.unwrap_or(MERGE_INTERVAL_SECS);
        ensure!(
            interval > 0 || !config.delete_merged,
            "delete_merged needs merges: set merge_interval_secs to more than 0"
        );
        ensure!(
            has_tables && interval > 0 || config.text_types.is_empty(),
            "text_types applies to merged tables: set layout to tables and merge_interval_secs to more than 0, or remove it"
        );
        ensure!(
            has_tables || !config.allow_unfit,
            "allow_unfit applies to tables: set layout to tables, or remove it"
        );
        let merging = (interval > 0).then_some(MergeSettings {
            interval: Duration::from_secs(interval),
            deletes: config.delete_merged,
            compression: config.compression,
        });
        let store = Arc::from(store);
        let prefix = prefix(&config.prefix, config.layout)?;
        let url = format!("{scheme}://{bucket}");
        Ok(Self {
            tables: has_tables.then(|| {
                Tables::new(
                    Arc::clone(&store),
                    prefix.clone(),
                    url,
                    merging,
                    config.text_types,
                    config.allow_unfit,
                )
            }),
            store,
            remedy: match provider {
                Provider::S3 => {
                    "the bucket, the endpoint, the credentials, and whether the bucket demands s3.server_side_encryption"
                }
                Provider::Gcs | Provider::Azure => "the bucket, the endpoint and the credentials",
            },
            encoder: Encoder {
                layout: config.layout,
                prefix,
                format,
                compression: config.compression,
                partitioning: config.partitioning,
            },
            batching: Batching {
                records: config.batch_size,
                bytes: config.batch_bytes.max(1),
                wait: Duration::from_secs(config.flush_interval_secs),
                concurrency: CONCURRENT_BATCHES,
            },
        })
    }

    async fn upload(&self, object: Object, batch: &Arc<Batch>) -> Result<()> {
        let delivery = &batch.delivery;
        // A store that limits the rate might never take all objects of a batch in one attempt.
        if delivery.has_object(object.path.as_ref()) {
            return Ok(());
        }
        if let (Some(tables), Some(summary)) = (&self.tables, object.summary) {
            tables.register_upload(batch, summary).await;
        }
        self.store
            .put(&object.path, object.content.into())
            .await
            .map_err(stores::explain)
            .with_context(|| format!("cannot upload; check {}", self.remedy))?;
        delivery.add_object(object.path.into());
        Ok(())
    }
}

#[async_trait]
impl Destination for Objects {
    fn batching(&self) -> Batching {
        self.batching
    }

    fn committer(&self) -> Option<&dyn Committer> {
        Some(self.tables.as_ref()?)
    }

    async fn may_be_in_use(&self) -> Result<bool> {
        let first = self.store.list(Some(&self.encoder.prefix)).try_next().await;
        match first.map_err(stores::explain) {
            Ok(object) => Ok(object.is_some()),
            Err(error) if Fault::of(&error) == Some(Fault::Forbidden) => Ok(true),
            Err(error) => Err(error.context(format!("cannot list objects; check {}", self.remedy))),
        }
    }

    fn warnings(&self) -> Vec<String> {
        Vec::from_iter(placeholder_warning(self.encoder.prefix.as_ref()))
    }

    async fn write(&self, batch: Arc<Batch>) -> Result<()> {
        let encoder = self.encoder.clone();
        let (sender, mut receiver) = mpsc::channel(1);
        let records = batch.clone();
        let encoding = tokio::task::spawn_blocking(move || encoder.encode(&records, &sender));
        stream::poll_fn(move |context| receiver.poll_recv(context))
            .map(Ok)
            .try_for_each_concurrent(CONCURRENT_UPLOADS_OF_A_BATCH, |object| {
                self.upload(object, &batch)
            })
            .await?;
        encoding.await??;
        Ok(())
    }
}
