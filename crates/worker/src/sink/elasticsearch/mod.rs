//! The sink `elasticsearch`, which also writes to `OpenSearch`.

mod bulk;
mod change;
mod cluster;
mod conversions;
mod ends;
mod field_types;
mod forms;
mod gap;
mod index;
mod log;
mod mapping;
mod notes;
mod queries;
mod rejection;
mod replacement;
mod snapshots;
mod stamps;
mod state;
mod table;
mod truncate;
mod unfinished;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use async_trait::async_trait;
use rivven_contract::trim::trim;
use rivven_protocol::MessageData;
use serde::Deserialize;
use serde_json::Value;

use self::change::{Change, Effect, TableEvent};
use self::cluster::{Cluster, Refusal, Request};
use self::forms::Forms;
use self::index::Template;
use self::log::{Log, Logged};
use self::snapshots::Snapshots;
use self::stamps::Address;
use self::table::Tables;
use super::destination::{Batch, Batching, Destination, RowLookup};
use super::entry::Entry;
use crate::config::number;
use crate::context::Context;
use crate::http::{self, Auth, Headers};
use crate::status::StaleTable;
use crate::tls::Tls;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    urls: Vec<String>,
    index: String,
    document_id: Option<DocumentId>,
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

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum DocumentId {
    Offset,
    Key,
}

/// Which records are rows. Each other record becomes a document of its own, in a log.
enum Rows {
    None,
    All,
    /// The CDC changes with a key, in an index that keeps rows.
    ByIndex(Forms),
}

/// The records of one round of requests, by what is done with them.
#[derive(Default)]
struct Round<'a> {
    logged: Vec<Logged<'a>>,
    rows: Vec<&'a MessageData>,
    /// The CDC changes in indices of rows, including the logged ones.
    events: Vec<TableEvent>,
}

pub(crate) struct Elasticsearch {
    cluster: Cluster,
    index: Template,
    rows: Rows,
    log: Log,
    tables: Tables,
    snapshots: Snapshots,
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
                key: format!("ApiKey {}", trim(&key)),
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
        let rows = match config.document_id {
            Some(DocumentId::Key) => {
                index.check_for_rows()?;
                Rows::All
            }
            None if index.check_for_rows().is_ok() => Rows::ByIndex(Forms::default()),
            None | Some(DocumentId::Offset) => Rows::None,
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
            rows,
            log: Log::default(),
            tables: Tables::default(),
            snapshots: Snapshots::default(),
            batching: Batching::ordered(
                config.batch_size,
                Duration::from_millis(config.batch_timeout_ms),
            ),
        })
    }

    async fn sort<'a>(&self, topic: &str, records: Vec<&'a MessageData>) -> Result<Round<'a>> {
        let event = |record| TableEvent::new(&self.index, topic, record);
        let mut round = Round::default();
        match &self.rows {
            Rows::None => round.logged = records.into_iter().map(Logged::unstamped).collect(),
            Rows::All => {
                round.events = records.iter().copied().filter_map(event).collect();
                round.rows = records;
            }
            Rows::ByIndex(forms) => {
                let mut keeps_rows = HashMap::new();
                let mut keyless = BTreeSet::new();
                for record in records {
                    let Some(event) = event(record) else {
                        round.logged.push(Logged::unstamped(record));
                        continue;
                    };
                    let index = &event.table.index;
                    if !keeps_rows.contains_key(index) {
                        let answer = forms.keeps_rows(&self.cluster, index).await?;
                        keeps_rows.insert(index.clone(), answer);
                    }
                    if !keeps_rows[index] {
                        round.logged.push(Logged::unstamped(record));
                        continue;
                    }
                    if forms::is_logged(&self.cluster, &event, &mut keyless).await? {
                        let stamp = Some(event.log_stamp());
                        round.logged.push(Logged { record, stamp });
                    } else {
                        round.rows.push(record);
                    }
                    round.events.push(event);
                }
            }
        }
        Ok(round)
    }

    /// Whether the record belongs to a row's document. Unlike [`Self::sort`], it writes nothing.
    async fn is_row(&self, topic: &str, record: &MessageData) -> Result<bool> {
        match &self.rows {
            Rows::None => Ok(false),
            Rows::All => Ok(true),
            Rows::ByIndex(forms) => match TableEvent::new(&self.index, topic, record) {
                Some(event) if event.has_key => {
                    forms.has_rows(&self.cluster, &event.table.index).await
                }
                _ => Ok(false),
            },
        }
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
        let topic = &batch.partition.topic;
        while let Some(records) = batch.next_request() {
            let Round {
                logged,
                rows,
                events,
            } = self.sort(topic, records).await?;
            let mut guard = self.snapshots.begin_write(cluster, &batch, &events).await?;
            if !logged.is_empty() {
                self.log.write(cluster, index, &batch, &logged).await?;
            }
            if !rows.is_empty() {
                self.tables
                    .write(cluster, index, &batch, &rows, &mut guard)
                    .await?;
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
        let topic = &batch.partition.topic;
        let Address { index, id } = if self.is_row(topic, suspect).await? {
            let change = Change::new(topic, suspect, self.index.name(topic, suspect)?)?;
            // A delete has no content that could be at fault.
            if !matches!(change.effect, Effect::Upsert(_)) {
                return Ok(false);
            }
            state::row(&change)
        } else {
            let operation = log::create(
                &self.index,
                batch,
                &Logged::unstamped(suspect),
                &HashSet::new(),
            )?;
            Address {
                index: operation.index,
                id: operation.id,
            }
        };
        bulk::handles_empty_document(&self.cluster, index, id).await
    }

    async fn may_be_in_use(&self) -> Result<bool> {
        let pattern = self.index.pattern();
        let path = [pattern.as_str(), "_mapping"];
        let request = Request::get(&path);
        // Status 400 means that no index can have such a name.
        let indices: Result<Result<HashMap<String, Value>, _>> =
            self.cluster.send_expecting(&request, &[400, 404]).await;
        match indices {
            Err(error) if error.downcast_ref().is_some_and(Refusal::is_denial) => Ok(true),
            indices => Ok(!indices?.unwrap_or_default().is_empty()),
        }
    }

    fn row_lookup(&self) -> Option<&dyn RowLookup> {
        (!matches!(self.rows, Rows::None)).then_some(self)
    }

    fn warnings(&self) -> Vec<String> {
        self.warnings.clone()
    }
}

#[async_trait]
impl RowLookup for Elasticsearch {
    async fn count_missing(&self, topic: &str, changes: &[MessageData]) -> Result<usize> {
        let parse = |record| Change::new(topic, record, self.index.name(topic, record)?);
        let mut rows = Vec::new();
        for change in changes {
            if self.is_row(topic, change).await? {
                rows.push(change);
            }
        }
        let changes: Vec<_> = rows.into_iter().flat_map(parse).collect();
        let found = stamps::read(&self.cluster, state::addresses(&changes)).await?;
        let state = state::State(found.documents);
        Ok(changes.iter().filter(|it| !state.is_applied(it)).count())
    }

    async fn monitor(&self, context: &Context, entry: &Entry) -> Vec<StaleTable> {
        if let Rows::ByIndex(forms) = &self.rows {
            let warning = forms.warning();
            context
                .status
                .set_warning("RowsNotKept", warning.as_deref());
        }
        self.snapshots
            .finish(&self.cluster, &self.index, context, entry)
            .await
    }
}
