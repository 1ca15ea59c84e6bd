//! A real Prometheus scrapes an installation. Every panel has data, and the figures are those of the clients.

mod monitors;
mod prometheus;

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::ConfigMap;
use rivven_e2e::postgres::Postgres;
use rivven_e2e::{Place, broker, variable, wait};
use rivven_operator::api::Phase;
use serde_json::{Value, json};
use tokio::process::Command;

use self::monitors::INTERVAL;
use self::prometheus::Prometheus;
use super::postgres::{WORKER, database};

const BROKER: &str = "rivven-shop-0";

/// Creates a released broker with a backup and a pipeline, and what the remaining panels need.
async fn install(place: &Place) -> Result<Postgres> {
    monitors::define(place).await?;
    let metrics = json!({ "serviceMonitor": true, "scrapeInterval": INTERVAL });
    place.cluster("shop", json!({ "metrics": metrics })).await?;
    place.clustered("three", json!({})).await?;
    // This cluster stays blocked, so that the panels of faults have data.
    place
        .create::<ConfigMap>(json!({ "metadata": { "name": "rivven-taken-config" } }))
        .await?;
    place.cluster("taken", json!({})).await?;
    place.cluster_is("shop", Phase::Ready).await?;
    place.backup("shop").await?;

    let database = database(place, "login").await?;
    let source = json!({
        "name": "db", "connector": "postgres-cdc", "topic": "orders", "configSecretRef": "login",
        "config": { "tls": { "mode": "disable" } },
        "postgresCdc": { "slotName": "rivven", "publication": "rivven", "tables": [{ "schema": "public", "table": "orders" }] },
    });
    let sink = json!({
        "name": "audit", "connector": "stdout", "topics": ["orders"], "consumerGroup": "audit",
        "startOffset": "earliest", "deadLetterTopic": "rejected",
    });
    place
        .pipeline(
            "sales",
            "shop",
            json!({ "image": WORKER, "sources": [source], "sinks": [sink] }),
        )
        .await?;
    // So does this connect, because its Secret is missing.
    let waiting = json!({ "name": "db", "connector": "datagen", "topic": "orders", "configSecretRef": "missing" });
    place
        .pipeline(
            "waiting",
            "shop",
            json!({ "image": WORKER, "sources": [waiting] }),
        )
        .await?;
    place
        .pipeline_reports("sales", |status| status.phase == Some(Phase::Ready))
        .await?;
    place.cluster_is("three", Phase::Ready).await?;
    // A later backup would count as a reader.
    place
        .shell("kubectl wait rivvenbackups --all --for=condition=Ready --timeout=5m")
        .await?;
    Ok(database)
}

/// Writes to the database and to a topic until it is dropped.
async fn traffic(place: &Place, database: &Postgres) -> Result<()> {
    let insert = "INSERT INTO orders SELECT n + (SELECT count(*) FROM orders), 'book' FROM generate_series(1, 20) n";
    loop {
        database.sql(insert).await?;
        place
            .publish(BROKER, "clicks", vec!["x".repeat(2000); 30])
            .await?;
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

async fn figures_equal_those_of_the_clients(place: &Place, prometheus: &Prometheus) -> Result<()> {
    let mut client = place.connect(BROKER).await?;
    client.create_topic("invoices", Some(3)).await?;
    let mut written = Vec::new();
    for number in 0..300 {
        let (key, value) = (format!("key-{number}"), "x".repeat(number));
        written.push(key.len() + value.len());
        client
            .publish_to_partition("invoices", u32::try_from(number % 3)?, Some(key), value)
            .await?;
    }
    let read = client.consume("invoices", 0, 0, 40).await?;
    ensure!(!read.is_empty());
    let bytes_read = read
        .iter()
        .map(|it| it.key.as_deref().unwrap_or_default().len() + it.value.len());
    // Partition 1 has no commit, and partition 2 loses records after its commit.
    client
        .commit_offset("billing", "invoices", 0, read.len() as u64)
        .await?;
    client.commit_offset("billing", "invoices", 2, 1).await?;
    let deleted = 70;
    client
        .delete_records("invoices", &[(2, deleted as u64)])
        .await?;
    let lag = written.len() - read.len() - deleted;

    for (metric, expected) in [
        ("proxy_records_in_total", written.len()),
        ("proxy_record_bytes_in_total", written.iter().sum()),
        ("proxy_records_out_total", read.len()),
        ("proxy_record_bytes_out_total", bytes_read.sum()),
        ("consumer_topic_lag_records", lag),
    ] {
        let query = format!(r#"max(rivven_{metric}{{name="shop",topic="invoices"}})"#);
        prometheus.equals(&query, expected).await?;
    }
    prometheus
        .equals(r#"max(rivven_consumer_lag_records{group="billing"})"#, lag)
        .await?;
    for (command, row) in [
        ("top", format!("billing invoices {lag} ")),
        ("topics", format!("invoices 3 {} ", written.len() - deleted)),
    ] {
        let printed = place
            .shell(&format!("kubectl rivven {command} shop | tr -s ' \\n' ' '"))
            .await?;
        ensure!(
            printed.contains(&row) && !printed.contains("unknown"),
            "{printed}"
        );
    }
    Ok(())
}

async fn every_panel_has_data(place: &Place, prometheus: &Prometheus) -> Result<()> {
    let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
    let root = variable("RIVVEN_E2E_ROOT")?;
    for name in ["clusters", "pipelines", "operator"] {
        let text = fs::read_to_string(format!("{root}/deploy/monitoring/rivven-{name}.json"))?;
        let open = items(&serde_json::from_str::<Value>(&text)?["panels"]);
        let collapsed = open.iter().flat_map(|row| items(&row["panels"])).collect();
        // An open panel must not need brokers that replicate.
        for (panels, clusters) in [(open, "shop|taken"), (collapsed, "three")] {
            for panel in panels {
                for target in items(&panel["targets"]) {
                    let query = target["expr"].as_str().context("a query")?;
                    let query = query
                        .replace("$__rate_interval_ms", "60000")
                        .replace("$__rate_interval", "1m")
                        .replace("$namespace", &place.namespace)
                        .replace("$cluster", clusters);
                    println!(
                        "panel {}: {}",
                        panel["title"],
                        prometheus.has(&query).await?
                    );
                }
            }
        }
    }
    Ok(())
}

/// With `UPDATE_GENERATED`, saves the screen from which the plugin's tests draw the README's picture.
async fn save_screen(place: &Place) -> Result<()> {
    if std::env::var_os("UPDATE_GENERATED").is_some() {
        let commands = "kubectl delete rivvenconnect waiting
            CLICOLOR_FORCE=1 COLUMNS=80 kubectl rivven top shop --interval 10s >crates/plugin/tests/all/top.ansi";
        place.shell(commands).await?;
    }
    Ok(())
}

async fn crashes_raise_an_alert_and_top_outlives_them(
    place: &Place,
    prometheus: &Prometheus,
) -> Result<()> {
    let screen = tempfile::NamedTempFile::new()?;
    let top = format!(
        r#"exec "$RIVVEN_E2E_PLUGIN" -n {} top shop"#,
        place.namespace
    );
    // `script` gives the command a terminal.
    let _top = Command::new("script")
        .args(["--quiet", "--command", &top, "/dev/null"])
        .stdin(std::process::Stdio::piped())
        .stdout(screen.reopen()?)
        .kill_on_drop(true)
        .spawn()?;
    for crashes in 1..=3 {
        broker::kill(place, BROKER).await?;
        prometheus
            .equals(r#"max(rivven_broker_restarts{name="shop"})"#, crashes)
            .await?;
        place.cluster_is("shop", Phase::Ready).await?;
    }
    let alert = r#"ALERTS{alertname="RivvenBrokerCrashing",alertstate="firing",name="shop"}"#;
    println!("{}", prometheus.has(alert).await?);
    wait::until("a whole screen after one with a problem", || async {
        let printed = String::from_utf8_lossy(&fs::read(screen.path())?).into_owned();
        Ok(printed
            .rsplit_once("Problem")
            .filter(|(_, later)| later.contains("billing"))
            .map(drop))
    })
    .await
}

#[tokio::test]
async fn prometheus_answers_every_panel_and_counts_what_the_clients_count() -> Result<()> {
    let place = Place::new("monitoring").await?;
    let database = Box::pin(install(&place)).await?;
    let prometheus = Prometheus::start(monitors::jobs(&place, "shop").await?)?;
    // The chart's monitors find the operator, four brokers and a worker, and the cluster's own finds its broker.
    prometheus
        .equals(
            r#"count(count by (pod) (up{job=~".*rivven-operator.*"} == 1) == 1)"#,
            6,
        )
        .await?;
    prometheus.equals(r#"count(up{job!="itself"})"#, 7).await?;
    let checks = async {
        figures_equal_those_of_the_clients(&place, &prometheus).await?;
        every_panel_has_data(&place, &prometheus).await?;
        prometheus
            .has(r#"rivven_broker_volume_writable_bytes{name="shop"}"#)
            .await?;
        prometheus
            .has(r#"rivven_connect_uptime_seconds{name="sales"}"#)
            .await?;
        save_screen(&place).await
    };
    tokio::select! {
        checked = Box::pin(checks) => checked?,
        failed = Box::pin(traffic(&place, &database)) => failed?,
    }
    crashes_raise_an_alert_and_top_outlives_them(&place, &prometheus).await?;
    place
        .shell("kubectl rivven delete-group billing --cluster shop --yes")
        .await?;
    let retired = r#"rivven_consumer_lag_records{group="audit"} unless on () rivven_consumer_lag_records{group="billing"}"#;
    prometheus.has(retired).await?;
    prometheus
        .equals("sum(prometheus_rule_evaluation_failures_total)", 0)
        .await?;
    place.done().await
}
