//! Follows `docs/run/upgrade.md` from the last release, while a producer writes.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::EvictParams;
use rivven_client::Client;
use rivven_e2e::{Place, operator, wait};
use rivven_operator::api::RivvenCluster;
use serde_json::json;
use tokio::net::TcpListener;

use super::applications::TOPIC;
use super::history::History;
use super::tunnel;
use crate::http_server;
use crate::long::alone::upgrade::{backup_advances, proxy_has_tag, workers_and_backup_run};
use crate::long::own_ca::{install, start_forwarder};

const OLD: &str = "localhost/rivven-operator:last-release";
const NEW: &str = "localhost/rivven-operator:dev";
const PRODUCER: &str = "the producer";

/// Ends at its first error.
async fn produce(address: String, history: History) -> Result<()> {
    let mut client = Client::connect(&address).await?;
    let mut pace = tokio::time::interval(Duration::from_millis(100));
    for value in (0..u64::MAX).map(|number| format!("order-{number}.")) {
        client.publish(TOPIC, value.clone()).await?;
        history.add(PRODUCER, &value);
        pace.tick().await;
    }
    Ok(())
}

/// Waits until the cluster advises a restart because of this image or, with `None`, advises none.
async fn advises(place: &Place, cluster: &str, image: Option<&str>) -> Result<()> {
    let matches = |found: Option<RivvenCluster>| {
        let conditions = found?.status?.conditions;
        match (
            conditions.iter().find(|it| it.type_ == "RestartAdvised"),
            image,
        ) {
            (Some(advice), Some(image)) => advice.message.contains(image).then_some(()),
            (None, None) => Some(()),
            _ => None,
        }
    };
    wait::watched("the advice about a restart", &place.api(), cluster, matches).await
}

/// Only the worker and the backup may restart.
async fn upgrade(place: &Place) -> Result<()> {
    let brokers = || async { anyhow::Ok([place.pods("shop").await?, place.pods("other").await?]) };
    let before = brokers().await?;
    operator::ensure(&[]).await?;
    workers_and_backup_run(place, NEW).await?;
    advises(place, "other", Some(OLD)).await?;
    backup_advances(place, "quickstart").await?;
    place.as_wanted("shop").await?;
    ensure!(brokers().await? == before, "a broker has restarted");
    Ok(())
}

async fn restart_as_advised(place: &Place) -> Result<()> {
    advises(place, "shop", Some(OLD)).await?;
    let before = place.pods("shop").await?;
    place.shell("kubectl rivven restart shop").await?;
    place.restarted("shop", &before).await?;
    advises(place, "shop", None).await?;
    proxy_has_tag(place, "shop", NEW).await
}

async fn evict_without_old_image(place: &Place) -> Result<()> {
    const RENAME: &str = "tests/cluster/rename-image.sh";
    let before = place.pods("other").await?;
    place.shell(&format!("{RENAME} {OLD} {OLD}-hidden")).await?;
    let moved = async {
        place
            .api::<Pod>()
            .evict("rivven-other-0", &EvictParams::default())
            .await?;
        advises(place, "other", None).await?;
        place.restarted("other", &before).await?;
        proxy_has_tag(place, "other", NEW).await
    };
    let result = moved.await;
    place.shell(&format!("{RENAME} {OLD}-hidden {OLD}")).await?;
    result
}

#[tokio::test]
async fn an_upgrade_loses_no_record_and_restarts_no_broker_unasked() -> Result<()> {
    operator::install_last_release(&[]).await?;
    let place = Place::alone("upgrade-restarts").await?;
    let (url, requests) = http_server::start(&place).await?;
    let logins = json!({ "auth": { "enabled": true, "mechanism": "scram" } });
    place.cluster("other", logins).await?;
    install(&place, &url, true).await?;
    start_forwarder(&place).await?;

    let pods = place.select::<Pod>("app=billing").await?;
    let forwarder = pods.first().context("the forwarder's pod")?.name_any();
    let (listener, history) = (TcpListener::bind("127.0.0.1:0").await?, History::default());
    let producer = produce(listener.local_addr()?.to_string(), history.clone());
    let tunnel = tunnel::serve(listener, place.api(), forwarder, history.clone());
    tokio::spawn(history.clone().watch("the tunnel", tunnel));
    let producer = tokio::spawn(history.clone().watch(PRODUCER, producer));

    upgrade(&place).await?;
    restart_as_advised(&place).await?;
    evict_without_old_image(&place).await?;

    history.check()?;
    producer.abort();
    let acknowledged = history.values(&[PRODUCER]);
    ensure!(acknowledged.len() > 100, "the producer has stalled");
    let stored = place
        .shell("kubectl rivven consume orders --cluster shop -u billing")
        .await?;
    for record in &acknowledged {
        let count = stored.matches(record.as_str()).count();
        ensure!(count == 1, "{record} is stored {count} times");
    }
    let delivered = || {
        let bodies = requests.lock().ok()?.bodies.concat();
        acknowledged
            .iter()
            .all(|it| bodies.contains(it))
            .then_some(())
    };
    wait::patiently("every record at the sink", || async { Ok(delivered()) }).await?;
    println!(
        "{} acknowledged records are stored once, and delivered",
        acknowledged.len()
    );
    place.done().await
}
