//! `kubectl rivven topics`: lists every topic of the broker, also those without an object.

use std::collections::BTreeMap;
use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::Args;
use rivven_broker_client::UNEXPECTED;
use rivven_contract::lag;
use rivven_fsm::retention::{Kept, NO_LIMIT, Owner, Scope, kept};
use rivven_operator::annotations;
use rivven_operator::api::{RivvenCluster, RivvenClusterSpec, RivvenTopic};
use rivven_operator::broker::capabilities;
use rivven_protocol::{Request, Response};
use serde::Serialize;
use serde_json::Value;

use super::access::{Access, ClusterAccessArgs};
use super::catalog;
use super::tunnel::{self, Broker, Purpose};
use crate::args::Format;
use crate::metrics::Metrics;
use crate::server::{Error, Target, condition, name_of, typed};
use crate::text::{self, Cell, UNKNOWN, bytes, complain, plain};

const TOPICS_PER_REQUEST: usize = 1000;
const HOUR: i64 = 3_600_000;

type Config = BTreeMap<String, String>;

/// Whose topics to list.
#[derive(Clone, Debug, Args)]
pub struct TopicsArgs {
    /// Output format.
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    output: Option<Format>,
    #[command(flatten)]
    access: ClusterAccessArgs,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    topic: String,
    partitions: usize,
    records: u64,
    bytes: Option<u64>,
    retention_ms: Option<i64>,
    retention_bytes: Option<i64>,
    #[serde(
        rename = "retentionUnknown",
        skip_serializing_if = "std::ops::Not::not"
    )]
    is_retention_unknown: bool,
    compacted: bool,
    object: Option<String>,
}

/// Prints a row for each topic.
pub async fn run(args: &TopicsArgs, target: &Target) -> Result<ExitCode> {
    let mut broker = tunnel::connect(&args.access.merged(), target, Purpose::Read).await?;
    let logs = catalog::logs(&mut broker).await?;
    let mut configs = configs(&mut broker, &logs.keys().cloned().collect::<Vec<_>>()).await?;
    let access = &broker.transport.access;
    // A guest may read neither the metrics nor the cluster, whose spec says which retention is enforced.
    let (mut metrics, mut cluster) = (Metrics::default(), None);
    if access.guest.is_none() {
        metrics = Metrics::scrape(&access.server, access.cluster_name())
            .await
            .inspect_err(|error| complain(&format!("the sizes are unknown: {error:#}")))
            .unwrap_or_default();
        let stored = typed(&access.cluster)?;
        let spec = access.server.accepted(&stored).await?;
        cluster = Some((spec.unwrap_or_else(|| stored.spec.clone()), stored));
    }
    let sizes = metrics.by("topic_disk_bytes", "topic");
    let objects = objects(access).await?;

    let mut rows = Vec::new();
    for (topic, logs) in logs {
        let config = configs.remove(&topic).unwrap_or_default();
        let object = objects.get(&topic);
        let limits = match &cluster {
            Some((spec, cluster)) => {
                Some(retention(access, (cluster, spec), &topic, &config, object))
            }
            None => object.and_then(|it| retention_for_guest(&topic, &config, it)),
        };
        let is_retention_unknown = limits.is_none();
        let limits = limits.unwrap_or(Kept::ALL);
        let records = logs.iter().map(|log| lag::of_partition(log, None));
        rows.push(Row {
            partitions: logs.len(),
            records: records.fold(0, u64::saturating_add),
            bytes: sizes.get(topic.as_str()).copied(),
            retention_ms: Some(limits.time).filter(|it| *it != NO_LIMIT),
            retention_bytes: Some(limits.bytes).filter(|it| *it != NO_LIMIT),
            is_retention_unknown,
            compacted: config
                .get("cleanup.policy")
                .is_some_and(|it| it.contains("compact")),
            object: object.map(|it| access.name_of_dependent(it)),
            topic,
        });
    }
    let shown = match args.output {
        Some(Format::Json) => text::json(&rows)?,
        None if rows.is_empty() => "There is no topic that you may see.\n".to_owned(),
        None => {
            let head = [
                "TOPIC",
                "PARTITIONS",
                "RECORDS",
                "SIZE",
                "RETENTION",
                "OBJECT",
            ];
            text::tables(
                &head,
                &rows.iter().map(cells).collect::<Vec<_>>(),
                text::room(),
            )
        }
    };
    text::print(&shown).map_err(Error::Output)?;
    Ok(ExitCode::SUCCESS)
}

async fn configs(broker: &mut Broker, topics: &[String]) -> Result<BTreeMap<String, Config>> {
    let mut all = BTreeMap::new();
    for topics in topics.chunks(TOPICS_PER_REQUEST) {
        let request = Request::DescribeTopicConfigs {
            topics: topics.to_vec(),
        };
        let Response::TopicConfigsDescribed { configs } = broker.request(None, request).await?
        else {
            bail!(UNEXPECTED)
        };
        for described in configs {
            let entries = described
                .configs
                .into_iter()
                .map(|(key, it)| (key, it.value));
            all.insert(described.topic, entries.collect());
        }
    }
    Ok(all)
}

/// The `RivvenTopic` of each topic. Of several, it is the one that manages the topic.
async fn objects(access: &Access) -> Result<BTreeMap<String, Value>> {
    let mut objects = access.dependents::<RivvenTopic>().await?;
    if !objects.unread.is_empty() {
        complain(&format!(
            "objects may be missing, and their retention with them, because you may not list them in these allowedNamespaces: {}",
            objects.unread.join(", ")
        ));
    }
    objects.found.sort_by_key(|it| manages(access, it));
    let topic = |it: &Value| {
        it["spec"]["topicName"]
            .as_str()
            .unwrap_or(name_of(it))
            .to_owned()
    };
    Ok(objects
        .found
        .into_iter()
        .map(|it| (topic(&it), it))
        .collect())
}

fn manages(access: &Access, object: &Value) -> bool {
    object["metadata"]["annotations"][annotations::TOPIC_MARK.key]
        == access.cluster["metadata"]["uid"]
}

/// The limits that somebody enforces. The released broker stores a topic's settings, but ignores them.
fn retention(
    access: &Access,
    (cluster, spec): (&RivvenCluster, &RivvenClusterSpec),
    topic: &str,
    config: &Config,
    object: Option<&Value>,
) -> Kept {
    let supports = capabilities(
        access.cluster["status"]["version"]
            .as_str()
            .unwrap_or_default(),
    );
    if supports.retention || supports.partition_metadata {
        return kept(topic, Owner::Managed(config), Scope::All, Kept::ALL);
    }
    let Some(scope) = cluster.retention_scope(spec) else {
        return Kept::ALL;
    };
    let owner = match object {
        Some(object) if manages(access, object) => Owner::Managed(config),
        Some(_) => return Kept::ALL,
        None => Owner::Nobody(config),
    };
    let default = Kept {
        time: i64::from(spec.config.log_retention_hours) * HOUR,
        bytes: Some(spec.config.log_retention_bytes)
            .filter(|it| *it >= 0)
            .unwrap_or(NO_LIMIT),
    };
    let limits = kept(topic, owner, scope, default);
    let released = cluster.kept_topics().of(topic).filter(|_| object.is_none());
    released.map_or(limits, |it| it.longest(limits))
}

/// The limits of a guest's own topic. Its conditions say if nobody enforces them, but only if its spec sets them.
fn retention_for_guest(topic: &str, config: &Config, object: &Value) -> Option<Kept> {
    let is_in_force = object["spec"]["config"]["retentionMs"].is_number()
        && condition(object, "Ready", "True").is_some()
        && ["SettingsApplied", "RetentionEnforced"]
            .iter()
            .all(|it| condition(object, it, "False").is_none());
    is_in_force.then(|| kept(topic, Owner::Managed(config), Scope::All, Kept::ALL))
}

/// Formats a time in the largest unit that keeps it exact.
fn exact(millis: i64) -> String {
    let units = [(24 * HOUR, "d"), (HOUR, "h"), (60_000, "m"), (1000, "s")];
    let (size, unit) = units
        .into_iter()
        .find(|(size, _)| millis % size == 0)
        .unwrap_or((1, "ms"));
    format!("{}{unit}", millis / size)
}

fn cells(row: &Row) -> Vec<Cell> {
    let limits = [
        row.is_retention_unknown.then(|| UNKNOWN.to_owned()),
        row.retention_ms.map(exact),
        row.retention_bytes.map(|it| bytes(it.unsigned_abs())),
        row.compacted.then(|| "compact".to_owned()),
    ];
    let limits = limits
        .into_iter()
        .flatten()
        .reduce(|all, next| format!("{all},{next}"));
    let texts = [
        plain(&row.topic),
        row.partitions.to_string(),
        row.records.to_string(),
        row.bytes.map_or_else(|| UNKNOWN.to_owned(), bytes),
        limits.unwrap_or_else(|| "forever".to_owned()),
        plain(row.object.as_deref().unwrap_or("-")),
    ];
    texts.map(Cell::from).to_vec()
}
