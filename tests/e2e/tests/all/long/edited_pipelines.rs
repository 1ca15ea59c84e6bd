//! Both pipelines of Rivven's documentation go through wrong edits, a new table and scaling, under load.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::apps::v1::Deployment;
use kube::ResourceExt;
use rivven_e2e::postgres::Postgres;
use rivven_e2e::{Place, wait};
use rivven_operator::api::{Phase, RivvenConnect, RivvenConnectStatus};
use rivven_test_support::certificates::Ca;
use serde_json::{Value, json};

use crate::long::installation::rows::{Rows, differences, parse, replay};
use crate::long::pipeline::lake;
use crate::long::postgres::database;

const CONNECT: &str = "cdc-pipeline";
const TABLES: [&str; 3] = ["orders", "customers", "refunds"];

const SCHEMA: &str = "
    ALTER TABLE orders ADD customer_id int, ADD total int;
    CREATE TABLE customers (id int PRIMARY KEY, total int, email text);
    CREATE TABLE refunds (id int PRIMARY KEY, total int);
    CREATE TABLE stop ();
    INSERT INTO customers SELECT generate_series(0, 19), 0";

/// Most rows are never written again, so that no later change hides a lost one.
const WRITER: &str = "
    DO $$ DECLARE n int := 1; BEGIN
        WHILE NOT EXISTS (SELECT FROM stop) LOOP
            INSERT INTO orders (id, total) VALUES (n, n);
            INSERT INTO refunds VALUES (n, n);
            DELETE FROM orders WHERE id = n - 5 AND n % 3 = 0;
            UPDATE customers SET total = n WHERE id = n % 10;
            COMMIT;
            n := n + 1;
            PERFORM pg_sleep(0.2);
        END LOOP;
    END $$";

struct Pipeline {
    place: Place,
    database: Postgres,
}

fn is_ready(status: &RivvenConnectStatus) -> bool {
    status.phase == Some(Phase::Ready) && status.reason.as_deref() == Some("AsWanted")
}

impl Pipeline {
    async fn install(name: &str, spec: &Value) -> Result<Self> {
        let place = Place::new(name).await?;
        let database = database(&place, "postgres-credentials").await?;
        database.sql(SCHEMA).await?;
        let endpoint = lake(&["s3"]).await?;
        let store = [
            ("endpoint", endpoint.as_str()),
            ("prefix", &place.namespace),
            ("access_key_id", "lake-user"),
            ("secret_access_key", "lake-secret"),
        ];
        place.secret("s3-credentials", &store).await?;
        let mut cluster = json!({});
        if let Some(tls) = spec.get("tls") {
            let ca = Ca::new("ca");
            let hosts = ["*.rivven-production-headless", "rivven-production"]
                .map(|host| format!("{host}.{}.svc.cluster.local", place.namespace));
            let certificate = ca.issue(&[&hosts[0], &hosts[1]]).trusting(&ca.pem());
            place.secret("rivven-tls", &certificate.data()).await?;
            cluster["tls"] = tls.clone();
        }
        place.cluster("production", cluster).await?;
        place
            .create_with::<RivvenConnect>(CONNECT, spec.clone())
            .await?;
        place.pipeline_reports(CONNECT, is_ready).await?;
        place
            .get::<Deployment>(&format!("rivven-connect-{CONNECT}"))
            .await?;
        Ok(Self { place, database })
    }

    /// The uids of the pods that run a connector whose name begins like this.
    async fn workers(&self, prefix: &str) -> Result<BTreeSet<String>> {
        let mut pods = self.place.workers(CONNECT).await?;
        pods.retain(|pod| {
            let connectors = pod.annotations().get("rivven.io/connectors");
            connectors.is_some_and(|it| it.contains(prefix))
                && pod.metadata.deletion_timestamp.is_none()
        });
        Ok(pods.iter().filter_map(ResourceExt::uid).collect())
    }

    async fn in_lake(&self) -> Result<Rows> {
        let records = lake(&["query", &self.place.namespace, "SELECT value FROM lake"]).await?;
        replay(parse(records.lines())?)
    }

    /// Waits until the lake has a row of this table that is written after the call.
    async fn flows(&self, table: &str) -> Result<()> {
        let select = format!("SELECT coalesce(max(id), 0) FROM {table}");
        let last: u32 = self.database.sql(&select).await?.parse()?;
        let is_new = |(name, id): &(String, String)| {
            name.ends_with(table) && id.parse().is_ok_and(|id: u32| id > last)
        };
        wait::until(&format!("new {table} in the lake"), || async {
            // The query fails until the first file exists.
            let rows = self.in_lake().await.unwrap_or_default();
            Ok(rows.keys().any(is_new).then_some(()))
        })
        .await
    }

    /// The operator refuses the first mistake, and the worker's own validation the second.
    async fn make_mistakes(&self, spec: &Value) -> Result<()> {
        let before = self.workers("").await?;
        ensure!(
            before.len() == 2,
            "two replicas have the workers {before:?}"
        );
        for (list, field, value, named) in [
            (
                "sources",
                "configSecretRef",
                json!("misspelled"),
                "misspelled",
            ),
            ("sinks", "config", json!({ "flush_secs": 1 }), "flush_secs"),
        ] {
            let mut wrong = spec.clone();
            wrong[list][0][field] = value;
            let names_it = |status: &RivvenConnectStatus| json!(status).to_string().contains(named);
            let status = self
                .place
                .pipeline_changed(CONNECT, wrong, names_it)
                .await?;
            println!(
                "{}: {}",
                self.place.namespace,
                json!([status.reason, status.message])
            );
            self.flows("orders").await?;
            self.place
                .pipeline_changed(CONNECT, spec.clone(), is_ready)
                .await?;
            ensure!(
                self.workers("").await? == before,
                "a wrong {field} has restarted a worker"
            );
        }
        Ok(())
    }

    /// The table gets a topic of its own, which the sink finds by its pattern.
    async fn add_table(&self, mut spec: Value, tables: &str) -> Result<()> {
        let apart = &self.workers("").await? - &self.workers("source/").await?;
        let tables = spec.pointer_mut(tables).and_then(Value::as_array_mut);
        let table = json!({ "schema": "public", "table": "refunds", "topic": "cdc.refunds" });
        tables.context("the tables")?.push(table);
        self.place.pipeline_changed(CONNECT, spec, is_ready).await?;
        self.flows("refunds").await?;
        ensure!(
            apart.is_subset(&self.workers("").await?),
            "a new topic has restarted a sink"
        );
        Ok(())
    }

    async fn scale(&self, replicas: usize) -> Result<()> {
        let change = json!({ "replicas": replicas });
        let status = self
            .place
            .pipeline_changed(CONNECT, change, is_ready)
            .await?;
        let workers = self.workers("").await?.len();
        ensure!(
            workers == replicas.min(status.connectors.len()),
            "{replicas} replicas have {workers} workers"
        );
        self.flows("orders").await
    }

    async fn compare(&self) -> Result<()> {
        let mut rows = Rows::new();
        for table in TABLES {
            for line in self
                .database
                .sql(&format!("SELECT id, total FROM {table}"))
                .await?
                .lines()
            {
                let (id, total) = line.split_once('|').context("two columns")?;
                rows.insert((format!("public.{table}"), id.to_owned()), total.to_owned());
            }
        }
        let last = Mutex::new(Vec::new());
        let equal = wait::until("the database's rows in the lake", || async {
            let found = differences(&rows, &self.in_lake().await?, None);
            last.lock()
                .unwrap_or_else(PoisonError::into_inner)
                .clone_from(&found);
            Ok(found.is_empty().then_some(()))
        });
        equal.await.with_context(|| format!("{last:?}"))?;
        println!(
            "{}: the lake equals the {} rows of the database",
            self.place.namespace,
            rows.len()
        );
        Ok(())
    }
}

/// `tables` points to the source's tables in the spec.
async fn survives_edits(name: &str, spec: Value, tables: &str) -> Result<()> {
    let pipeline = Pipeline::install(name, &spec).await?;
    let edits = async {
        pipeline.make_mistakes(&spec).await?;
        pipeline.add_table(spec, tables).await?;
        for replicas in [1, 3] {
            pipeline.scale(replicas).await?;
        }
        pipeline
            .database
            .sql("INSERT INTO stop DEFAULT VALUES")
            .await
    };
    tokio::try_join!(pipeline.database.sql(WRITER), edits)?;
    pipeline.compare().await?;
    pipeline.place.done().await
}

fn spec_of(sample: &str) -> Result<Value> {
    let mut spec = serde_saphyr::from_str::<Value>(sample)?["spec"].take();
    spec["imagePullPolicy"] = json!("Never");
    Ok(spec)
}

#[tokio::test]
async fn the_typed_pipeline_loses_no_row_to_edits() -> Result<()> {
    let spec = spec_of(include_str!(
        "../../../../../deploy/samples/kubernetes-connect.yaml"
    ))?;
    Box::pin(survives_edits(
        "edited-typed",
        spec,
        "/sources/0/postgresCdc/tables",
    ))
    .await
}

#[tokio::test]
async fn the_pipeline_of_the_readme_loses_no_row_to_edits() -> Result<()> {
    let mut spec = spec_of(include_str!(
        "../../../../../deploy/samples/readme-connect.yaml"
    ))?;
    // The sample needs two brokers, and names no bucket.
    spec["sources"][0]["topicConfig"]["replicationFactor"] = json!(1);
    spec["settings"]["topic"]["defaultReplicationFactor"] = json!(1);
    spec["sinks"][0]["s3"] = json!({ "bucket": "data-lake", "format": "parquet" });
    Box::pin(survives_edits("edited-readme", spec, "/sources/0/tables")).await
}
