//! The sink `elasticsearch`, which also writes to `OpenSearch`.

mod bulk;
mod change;
mod cluster;
mod conversions;
mod index;
mod log;
mod mapping;
mod rejection;
mod stamps;
mod state;
mod table;
mod truncate;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use async_trait::async_trait;
use rivven_protocol::MessageData;
use serde::Deserialize;

use self::change::{Change, Effect};
use self::cluster::Cluster;
use self::index::Template;
use self::log::Log;
use self::stamps::Address;
use self::table::Tables;
use super::destination::{Batch, Batching, Destination, RowLookup};
use crate::config::number;
use crate::http::{self, Auth, Headers};
use crate::tls::Tls;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    urls: Vec<String>,
    index: String,
    #[serde(default)]
    document_id: DocumentId,
    username: Option<String>,
    password: Option<String>,
    api_key: Option<String>,
    #[serde(default)]
    headers: Headers,
    #[serde(default)]
    tls: Tls,
    #[serde(default = "number::<30>")]
    timeout_secs: u64,
    #[serde(default = "number::<500>")]
    batch_size: u64,
    #[serde(default = "number::<1000>")]
    batch_timeout_ms: u64,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum DocumentId {
    #[default]
    Offset,
    Key,
}

enum Writer {
    Log(Log),
    Tables(Tables),
}

pub(crate) struct Elasticsearch {
    cluster: Cluster,
    index: Template,
    writer: Writer,
    batching: Batching,
    warnings: Vec<String>,
}

impl Elasticsearch {
    pub(crate) fn new(config: Config) -> Result<Self> {
        let auth = match (config.username, config.password, config.api_key) {
            (None, None, None) => None,
            (Some(username), Some(password), None) => Some(Auth::Basic { username, password }),
            (None, None, Some(key)) => Some(Auth::ApiKey {
                header_name: "authorization".to_owned(),
                key: format!("ApiKey {key}"),
            }),
            _ => bail!("the login is ambiguous: set username and password, or api_key"),
        };
        ensure!(
            !config.urls.is_empty(),
            "urls is empty: add the URL of a node"
        );
        let urls = config.urls.iter().map(|text| http::url(text));
        let urls = urls.collect::<Result<Vec<_>>>()?;
        let index = Template::new(config.index);
        let writer = match config.document_id {
            DocumentId::Offset => Writer::Log(Log::default()),
            DocumentId::Key => {
                index.check_for_rows()?;
                Writer::Tables(Tables::default())
            }
        };
        let unused_tls = urls
            .iter()
            .find_map(|url| http::unused_tls(url, &config.tls));
        let client = http::client(
            &config.headers,
            auth.as_ref(),
            &config.tls,
            config.timeout_secs,
        )?;
        Ok(Self {
            cluster: Cluster::new(client, urls),
            warnings: unused_tls.into_iter().chain(index.warning()).collect(),
            index,
            writer,
            batching: Batching::ordered(
                config.batch_size,
                Duration::from_millis(config.batch_timeout_ms),
            ),
        })
    }
}

#[async_trait]
impl Destination for Elasticsearch {
    fn batching(&self) -> Batching {
        self.batching
    }

    async fn write(&self, batch: Arc<Batch>) -> Result<()> {
        let cluster = &self.cluster;
        let index = &self.index;
        while let Some(records) = batch.next_request() {
            match &self.writer {
                Writer::Log(log) => log.write(cluster, index, &batch, &records).await?,
                Writer::Tables(tables) => tables.write(cluster, index, &batch, &records).await?,
            }
        }
        Ok(())
    }

    async fn probe(
        &self,
        batch: &Batch,
        suspect: &MessageData,
        _previous: Option<&MessageData>,
    ) -> Result<bool> {
        let Address { index, id } = match self.writer {
            Writer::Log(_) => {
                let operation = log::create(&self.index, batch, suspect, &HashSet::new())?;
                Address {
                    index: operation.index,
                    id: operation.id,
                }
            }
            Writer::Tables(_) => {
                let topic = &batch.partition.topic;
                let change = Change::new(topic, suspect, self.index.name(topic, suspect)?)?;
                // A delete has no content that could be at fault.
                if !matches!(change.effect, Effect::Upsert(_)) {
                    return Ok(false);
                }
                state::row(&change)
            }
        };
        bulk::handles_empty_document(&self.cluster, index, id).await
    }

    fn row_lookup(&self) -> Option<&dyn RowLookup> {
        matches!(self.writer, Writer::Tables(_)).then_some(self)
    }

    fn warnings(&self) -> Vec<String> {
        self.warnings.clone()
    }
}

#[async_trait]
impl RowLookup for Elasticsearch {
    async fn count_missing(&self, topic: &str, changes: &[MessageData]) -> Result<usize> {
        let parse = |record| Change::new(topic, record, self.index.name(topic, record)?);
        let changes: Vec<_> = changes.iter().flat_map(parse).collect();
        let found = stamps::read(&self.cluster, state::addresses(&changes)).await?;
        let state = state::State(found.documents);
        Ok(changes.iter().filter(|it| !state.is_applied(it)).count())
    }
}
