//! The example of Rivven's documentation: PostgreSQL → topic → Parquet on S3.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use rivven_e2e::{Place, broker, wait};
use rivven_operator::api::Phase;
use rivven_operator::connect::render::translate::RELEASED_IMAGE;
use serde_json::{Value, json};

use crate::long::postgres::setting;

const BROKER: &str = "rivven-one-0";
const PARTITIONS: u32 = 3;

/// The tables, with triggers that record each change in the form expected in the bucket.
const SCHEMA: &str = "
    ALTER TABLE orders ADD customer_id int, ADD total int, ALTER item SET DEFAULT 'private item';
    CREATE TABLE customers (id int PRIMARY KEY, total int, email text DEFAULT 'private@example.com');
    CREATE TABLE stop ();
    CREATE TABLE history (number serial, change text);
    CREATE FUNCTION remember() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO history (change) VALUES (format('public.%s/%s %s:%s',
            TG_TABLE_NAME, coalesce(NEW.id, OLD.id), lower(TG_OP), NEW.total));
        RETURN NULL;
    END $$;
    CREATE TRIGGER history AFTER INSERT OR UPDATE OR DELETE ON orders FOR EACH ROW EXECUTE FUNCTION remember();
    CREATE TRIGGER history AFTER INSERT OR UPDATE OR DELETE ON customers FOR EACH ROW EXECUTE FUNCTION remember();
    -- The snapshot of an empty table has no row that could mark its end, so it is a single truncate.
    INSERT INTO history (change) VALUES ('public.orders/ truncate:');
    INSERT INTO customers SELECT generate_series(0, 9), 0";

const WRITER: &str = "
    DO $$ DECLARE n int := 1; BEGIN
        WHILE NOT EXISTS (SELECT FROM stop) LOOP
            INSERT INTO orders (id, customer_id, total) VALUES (n, n % 10, 0);
            UPDATE orders SET total = n WHERE id = n - 1;
            DELETE FROM orders WHERE id = n - 2;
            UPDATE customers SET total = n WHERE id = n % 10;
            COMMIT;
            n := n + 1;
            PERFORM pg_sleep(0.2);
        END LOOP;
    END $$";

pub(crate) async fn lake(args: &[&str]) -> Result<String> {
    rivven_e2e::commands::script("lake.sh", args).await
}

/// Returns how many records the sink has committed, and how many the topic has.
async fn progress(place: &Place) -> Result<(u64, u64)> {
    let (mut client, mut committed, mut published) = (place.connect(BROKER).await?, 0, 0);
    for partition in 0..PARTITIONS {
        committed += client
            .get_offset("s3-archiver", "cdc.events", partition)
            .await?
            .unwrap_or(0);
        published += client.get_offset_bounds("cdc.events", partition).await?.1;
    }
    Ok((committed, published))
}

/// Waits until the sink has committed the topic's current record count plus `more`.
async fn delivers(place: &Place, more: u64) -> Result<()> {
    let (_, published) =
        wait::until("the broker", || async { Ok(progress(place).await.ok()) }).await?;
    wait::until("records in the bucket", || async {
        Ok(progress(place)
            .await
            .ok()
            .filter(|(committed, _)| *committed >= published + more)
            .map(drop))
    })
    .await
}

pub(crate) async fn kill_worker(place: &Place, connector: &str) -> Result<()> {
    let pod = wait::until("a worker to kill", || async {
        for pod in place.workers("cdc").await? {
            if pod.annotations()["rivven.io/connectors"].contains(connector)
                && pod.metadata.deletion_timestamp.is_none()
                && broker::kill(place, &pod.name_any()).await.is_ok()
            {
                return Ok(Some(pod.name_any()));
            }
        }
        Ok(None)
    })
    .await?;
    // Delete the pod, because the kubelet's restart backoff would grow to five minutes.
    place.delete::<Pod>(&pod).await?;
    Ok(())
}

/// Groups lines of the form `ROW CHANGE` by row, in their order.
fn by_row<'a>(lines: impl Iterator<Item = &'a str>) -> BTreeMap<&'a str, Vec<&'a str>> {
    let mut rows = BTreeMap::<_, Vec<_>>::new();
    for (row, change) in lines.filter_map(|line| line.split_once(' ')) {
        rows.entry(row).or_default().push(change);
    }
    rows
}

/// Returns the changes in these records without duplicates, in the format of the table `history`.
fn changes(records: &str) -> Result<Vec<String>> {
    let (mut changes, mut seen) = (Vec::new(), BTreeSet::new());
    for record in records.lines() {
        let event: Value = serde_json::from_str(record)?;
        let row = event["data"].get("after").unwrap_or(&event["data"]);
        let [table, id, kind, total] = [
            &event["stream"],
            &row["id"],
            &event["event_type"],
            &row["total"],
        ]
        .map(|text| text.as_str().unwrap_or_default());
        if seen.insert(event["metadata"].to_string()) {
            changes.push(format!("{table}/{id} {kind}:{total}"));
        }
    }
    Ok(changes)
}

#[tokio::test]
async fn every_change_reaches_the_bucket_while_workers_and_broker_are_killed() -> Result<()> {
    let (place, database) = setting("pipeline").await?;
    database.sql(SCHEMA).await?;
    let endpoint = lake(&["s3"]).await?;
    place
        .secret(
            "s3-credentials",
            &[
                ("endpoint", &endpoint),
                ("prefix", &place.namespace),
                ("access_key_id", "lake-user"),
                ("secret_access_key", "lake-secret"),
            ],
        )
        .await?;
    let example: Value = serde_saphyr::from_str(include_str!(
        "../../../../../deploy/samples/kubernetes-connect.yaml"
    ))?;
    let mut spec = example["spec"].clone();
    // The example names no image, so these are the defaults of the schema.
    (spec["image"], spec["version"]) = (json!(RELEASED_IMAGE), json!("latest"));
    spec["clusterRef"]["name"] = json!("one");
    spec["sources"][0]["configSecretRef"] = json!("login");
    spec["sources"][0]["topicConfig"] = json!({ "partitions": PARTITIONS });
    spec["sinks"][0]["config"] = json!({ "flush_interval_secs": 1 });
    place.pipeline("cdc", "one", spec).await?;
    place
        .pipeline_reports("cdc", |status| status.phase == Some(Phase::Ready))
        .await?;
    wait::until("the existing rows", || async {
        Ok((progress(&place).await?.0 >= 10).then_some(()))
    })
    .await?;

    let kills = async {
        for round in 1..=10 {
            delivers(&place, 8).await?;
            kill_worker(&place, ["sink/", "source/"][round % 2]).await?;
            if round % 4 == 0 {
                delivers(&place, 8).await?;
                broker::kill(&place, BROKER).await?;
            }
        }
        database.sql("INSERT INTO stop DEFAULT VALUES").await
    };
    tokio::try_join!(database.sql(WRITER), kills)?;
    let end = database.sql("SELECT pg_current_wal_lsn()").await?;
    let published = format!("SELECT bool_or(write_lsn >= '{end}') FROM pg_stat_replication");
    wait::until("the last change", || async {
        Ok((database.sql(&published).await? == "t").then_some(()))
    })
    .await?;
    delivers(&place, 0).await?;

    let query = async |sql| lake(&["query", &place.namespace, sql]).await;
    let records = query(r#"SELECT value FROM lake ORDER BY partition, "offset""#).await?;
    let (arrived, history) = (
        changes(&records)?,
        database
            .sql("SELECT change FROM history ORDER BY number")
            .await?,
    );
    println!(
        "pipeline: {} changes in the database, {} in {} rows of Parquet",
        history.lines().count(),
        arrived.len(),
        records.lines().count()
    );
    let (arrived, history) = (
        by_row(arrived.iter().map(String::as_str)),
        by_row(history.lines()),
    );
    for row in arrived.keys().chain(history.keys()) {
        let (arrived, made) = (arrived.get(row), history.get(row));
        ensure!(
            arrived == made,
            "{row} had the changes {made:?}, but the bucket has {arrived:?}"
        );
    }
    let everything = query("SELECT * EXCLUDE (timestamp) FROM lake").await?;
    ensure!(everything.contains("***@***.***") && !everything.contains("private"));

    let status = place
        .pipeline_reports("cdc", |status| {
            status
                .connectors
                .iter()
                .any(|source| source.retained_wal_bytes.is_some())
        })
        .await?;
    let source = status.connectors.first().context("the source")?;
    ensure!(source.replication_slot.as_deref() == Some("rivven_slot"));
    place.done().await
}
