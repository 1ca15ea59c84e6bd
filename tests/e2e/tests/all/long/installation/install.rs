//! The installation: the samples `production.yaml` and `kubernetes-connect.yaml`, with a backup and
//! a second sink.

use std::time::Instant;

use anyhow::Result;
use kube::api::PostParams;
use rivven_e2e::{Place, wait};
use rivven_operator::api::{Phase, RivvenBackup};
use rivven_operator::connect::render::translate::RELEASED_IMAGE;
use serde_json::{Value, from_value, json};

use super::store::Store;
use super::{CONNECT, Installation};
use crate::http_server;
use crate::long::certificates::issuer;
use crate::long::nodes::outage::DELAY;
use crate::long::nodes::producer::Producer;
use crate::long::nodes::{self, Volumes};
use crate::long::postgres::database;
use crate::long::soak::client::Client;
use crate::long::soak::{ISSUER, PARTITIONS};

/// The tables, and the retention of their topics. Records of `customers` expire during the test.
pub const TABLES: [(&str, u64); 2] = [("orders", 86_400_000), ("customers", 60_000)];

const SCHEMA: &str = "
    ALTER TABLE orders ADD customer_id int, ADD total int;
    CREATE TABLE customers (id int PRIMARY KEY, total int, email text DEFAULT 'private@example.com');
    CREATE TABLE stop ();
    CREATE SEQUENCE ids START 101;
    CREATE SEQUENCE marks;
    INSERT INTO orders (id, total) SELECT generate_series(1, 100), 0;
    INSERT INTO customers (id, total) SELECT generate_series(1, 100), 0";

impl<'a> Installation<'a> {
    /// With `volumes`, everything but the operator runs on the nodes that fail.
    pub(super) async fn install(place: &'a Place, volumes: Option<Volumes>) -> Result<Self> {
        let began = Instant::now();
        issuer(place, ISSUER).await?;
        place.cluster("x", cluster(volumes)?).await?;
        for (table, retention) in TABLES {
            // The test's client is known by its certificate.
            let acls = json!([{ "principal": "user:client", "operations": ["Read"] }]);
            let topic = json!({ "partitions": PARTITIONS, "acls": acls, "config": { "retentionMs": retention } });
            place.topic(&format!("cdc.{table}"), "x", topic).await?;
        }
        let (database, store, client, (url, receiver)) = tokio::try_join!(
            database(place, "postgres-credentials"),
            Store::start(place),
            Client::new(place),
            http_server::start(place),
        )?;
        database.sql(SCHEMA).await?;
        for (table, _) in TABLES {
            place
                .topic_is(&format!("cdc.{table}"), Phase::Ready)
                .await?;
        }
        let (producer, (), ()) = tokio::try_join!(
            async {
                match volumes {
                    Some(_) => Producer::with_login(place, client.clone()).await.map(Some),
                    None => Ok(None),
                }
            },
            create_connect(place, &store, &url, volumes),
            create_backup(place, &store)
        )?;
        let installation = Self {
            place,
            database,
            store,
            client,
            receiver,
            producer,
            volumes,
            began,
        };
        installation.report("installed");
        Ok(installation)
    }
}

fn cluster(volumes: Option<Volumes>) -> Result<Value> {
    let sample = include_str!("../../../../../../deploy/samples/production.yaml");
    let mut spec = serde_saphyr::from_multiple::<Value>(sample)?[0]["spec"].take();
    let rebuild =
        json!({ "backupRef": { "name": "x" }, "mode": "Automatic", "delaySeconds": DELAY });
    spec["storage"] = json!({ "deleteExpired": "ManagedTopics", "rebuild": rebuild });
    spec["auth"] = json!({ "enabled": true, "mechanism": "mtls", "rbac": { "enabled": true } });
    spec["maintenanceWindows"] = json!([]);
    spec["config"]["logSegmentBytes"] = json!(1 << 20);
    spec["resources"] = json!({ "requests": { "cpu": "50m", "memory": "64Mi" } });
    if let Some(volumes) = volumes {
        volumes.configure(&mut spec);
    }
    Ok(spec)
}

async fn create_connect(
    place: &Place,
    store: &Store,
    receiver: &str,
    volumes: Option<Volumes>,
) -> Result<()> {
    let login = [
        ("endpoint", store.url.as_str()),
        ("prefix", &place.namespace),
        ("access_key_id", "lake-user"),
        ("secret_access_key", "lake-secret"),
    ];
    place.secret("s3-credentials", &login).await?;
    let sample = include_str!("../../../../../../deploy/samples/kubernetes-connect.yaml");
    let mut spec = serde_saphyr::from_str::<Value>(sample)?["spec"].take();
    // The sample names no image, so these are the defaults of the schema.
    (spec["image"], spec["version"]) = (json!(RELEASED_IMAGE), json!("latest"));
    spec["clusterRef"]["name"] = json!("x");
    spec["tls"] = json!({ "enabled": true, "issuerRef": { "name": ISSUER } });
    for (nth, (table, _)) in TABLES.into_iter().enumerate() {
        spec["sources"][0]["postgresCdc"]["tables"][nth]["topic"] = json!(format!("cdc.{table}"));
    }
    let mut bucket = spec["sinks"][0].take();
    bucket["config"] = json!({ "flush_interval_secs": 5 });
    // The tables grow for as long as the test runs. The receiver shares a thread with the comparison, so
    // it is too slow to take their copy row by row.
    let webhook = json!({
        "name": "webhook", "connector": "http", "topics": ["cdc.*"], "consumerGroup": "webhook",
        "startOffset": "earliest", "httpSink": { "url": receiver, "batchSize": 100 },
    });
    spec["sinks"] = json!([bucket, webhook]);
    if volumes.is_some() {
        spec["affinity"] = nodes::affinity();
    }
    place.pipeline(CONNECT, "x", spec).await?;
    let ready = place.pipeline_reports(CONNECT, |status| status.phase == Some(Phase::Ready));
    ready.await.map(drop)
}

pub async fn create_backup(place: &Place, store: &Store) -> Result<()> {
    let login = [
        ("AWS_ENDPOINT_URL", store.url.as_str()),
        ("AWS_ALLOW_HTTP", "true"),
        ("AWS_ACCESS_KEY_ID", "lake-user"),
        ("AWS_SECRET_ACCESS_KEY", "lake-secret"),
    ];
    place.secret("backup", &login).await?;
    let url = format!("s3://data-lake/backups/{}", place.namespace);
    let backup = json!({
        "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenBackup", "metadata": { "name": "x" },
        "spec": {
            "clusterRef": { "name": "x" },
            "schedule": "0 2 * * *",
            "continuous": {},
            "destination": { "url": url, "secretName": "backup" },
        },
    });
    let backups = place.api::<RivvenBackup>();
    let backup = from_value(backup)?;
    backups.create(&PostParams::default(), &backup).await?;
    let is_ready = |backup: Option<RivvenBackup>| {
        let conditions = backup?.status?.conditions;
        let mut ready = conditions.iter().filter(|it| it.type_ == "Ready");
        ready.any(|it| it.status == "True").then_some(())
    };
    wait::watched("the first backup", &backups, "x", is_ready).await
}
