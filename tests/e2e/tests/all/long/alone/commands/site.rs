//! The installation on which the commands run.

use anyhow::Result;
use futures::{StreamExt, TryStreamExt, stream};
use rivven_e2e::commands::blocks;
use rivven_e2e::postgres::Postgres;
use rivven_e2e::{Place, quota, wait};
use rivven_operator::api::{Phase, RivvenConnectStatus, RivvenTopic};
use serde_json::{Value, json};

const PIPELINE: &str = "docs/start/first-pipeline.md";
const GROUPS: usize = 5;
const RECORDS: u64 = 10;
/// How many topics are filled at a time.
const CONNECTIONS: usize = 8;

/// The file with the cluster `x` and its topics, as JSON in a YAML stream.
pub fn manifest(topics: usize) -> String {
    let object = |kind: &str, name: &str, spec: Value| {
        let metadata = json!({ "name": name });
        json!({ "apiVersion": "rivven.io/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec })
    };
    let rebuild = json!({ "backupRef": { "name": "quickstart" } });
    let storage = json!({ "size": "2Gi", "rebuild": rebuild });
    // This mode lists the requests without a login, but serves them.
    let auth = json!({ "enabled": true, "mechanism": "scram", "mode": "Audit" });
    let spec = json!({ "storage": storage, "auth": auth });
    let cluster = object("RivvenCluster", "x", spec);
    let spec = json!({ "clusterRef": { "name": "x" }, "partitions": 1 });
    let topics = (0..topics).map(|it| object("RivvenTopic", &format!("topic-{it}"), spec.clone()));
    let all = std::iter::once(cluster).chain(topics);
    let documents: Vec<_> = all.map(|it| it.to_string()).collect();
    format!("---\n{}\n", documents.join("\n---\n"))
}

/// Creates the cluster `x` with its records, groups and backup, and the empty clusters `y` and `z`.
pub async fn install(place: &Place, file: &str, topics: usize) -> Result<()> {
    place
        .shell(&format!("kubectl create --save-config -f '{file}'"))
        .await?;
    for name in ["y", "z"] {
        let storage = json!({ "storage": { "size": "2Gi" } });
        place.cluster(name, storage).await?;
    }
    wait::patiently("every topic", || async {
        let is_ready = |it: &RivvenTopic| {
            it.status.as_ref().and_then(|status| status.phase) == Some(Phase::Ready)
        };
        let all = place.list::<RivvenTopic>().await?;
        Ok(all.iter().all(is_ready).then_some(()))
    })
    .await?;
    stream::iter(0..CONNECTIONS)
        .map(|first| fill(place, (first..topics).step_by(CONNECTIONS)))
        .buffer_unordered(CONNECTIONS)
        .try_collect::<()>()
        .await?;
    place.backup("x").await?;
    place
        .shell("kubectl wait rivvenclusters --all --for=condition=Ready --timeout=6m")
        .await
        .map(drop)
}

async fn fill(place: &Place, topics: impl Iterator<Item = usize>) -> Result<()> {
    let mut client = place.connect("rivven-x-0").await?;
    for topic in topics.map(|it| format!("topic-{it}")) {
        for record in 0..RECORDS {
            quota::publish(&mut client, &topic, None, format!("{record:0100}").into()).await?;
        }
        for group in (0..GROUPS).map(|it| format!("{topic}-group-{it}")) {
            client.commit_offset(group, &topic, 0, RECORDS / 2).await?;
        }
    }
    Ok(())
}

/// Starts the source of the manual's first pipeline, in the connect `purchases`.
pub async fn start_source(place: &Place) -> Result<Postgres> {
    let database = Postgres::start("secret").await?;
    let [schema] = blocks(PIPELINE, "Prepare the database")?;
    database.sql(&schema).await?;
    let (host, port) = (place.host().await?.to_string(), database.port.to_string());
    let login = [
        ("host", &*host),
        ("port", &port),
        ("database", "postgres"),
        ("user", "rivven"),
        ("password", "PASSWORD"),
    ];
    place.secret("purchases-database", &login).await?;
    let [pipeline, _] = blocks(PIPELINE, "Start the pipeline")?;
    let objects: Vec<Value> = serde_saphyr::from_multiple(&pipeline)?;
    let spec = json!({ "image": "bundled", "sources": objects[1]["spec"]["sources"] });
    place.ready_topic("changes", 1).await?;
    place.pipeline("purchases", "x", spec).await?;
    let is_ready = |status: &RivvenConnectStatus| status.phase == Some(Phase::Ready);
    place.pipeline_reports("purchases", is_ready).await?;
    Ok(database)
}
