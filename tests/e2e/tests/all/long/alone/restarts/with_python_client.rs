//! Behind the manual's forwarder, with TLS and a login, the published clients notice only a pause.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{EvictParams, LogParams};
use rivven_client::Client;
use rivven_e2e::{Place, operator, wait};
use rivven_operator::api::RivvenUser;
use serde_json::json;
use tokio::net::TcpListener;

use super::applications::{self, GROUPS, PARTITIONS, PRODUCERS, TOPIC};
use super::history::History;
use super::tunnel;
use crate::long::own_ca::start_forwarder;

/// The kubelet can take 90 seconds to bring the new password to the forwarder.
const GRACE_SECONDS: u32 = 120;

#[derive(Clone, Copy, Debug)]
enum Restart {
    Planned,
    Eviction,
    LogLevel,
}

/// Returns the name of the forwarder's pod.
async fn install(place: &Place) -> Result<String> {
    let auth = json!({ "enabled": true, "mechanism": "scram", "rbac": { "enabled": true } });
    let spec = json!({ "tls": { "enabled": true }, "auth": auth });
    place.cluster("shop", spec).await?;
    let user = json!({ "clusterRef": { "name": "shop" }, "groups": GROUPS.map(|(name, _)| name), "rotationGraceSeconds": GRACE_SECONDS });
    place.create_with::<RivvenUser>("billing", user).await?;
    let rule = json!({ "principal": "user:billing", "operations": ["Read", "Write"] });
    let topic = json!({ "partitions": PARTITIONS, "acls": [rule] });
    place.topic(TOPIC, "shop", topic).await?;
    let ready = "kubectl wait rivven --all --for=condition=Ready --timeout=6m
        kubectl wait rivventopic --all --for=condition=AclsApplied --timeout=3m";
    place.shell(ready).await?;
    start_forwarder(place).await?;
    let pods = place.select::<Pod>("app=billing").await?;
    Ok(pods.first().context("the forwarder's pod")?.name_any())
}

async fn restart(place: &Place, how: Restart) -> Result<()> {
    let before = place.pods("shop").await?;
    match how {
        Restart::Planned => {
            place.shell("kubectl rivven restart shop").await?;
        }
        Restart::Eviction => {
            let pods = place.api::<Pod>();
            pods.evict("rivven-shop-0", &EvictParams::default()).await?;
        }
        Restart::LogLevel => {
            let spec = json!({ "config": { "logLevel": "warn" } });
            place.change("shop", spec).await?;
        }
    }
    place.restarted("shop", &before).await
}

/// Rotates the password, and waits until the proxy closes the connections of the previous one.
async fn rotate(place: &Place, number: u32) -> Result<()> {
    let closed = || async {
        let proxy = LogParams {
            container: Some("tls-proxy".to_owned()),
            ..LogParams::default()
        };
        let log = place.api::<Pod>().logs("rivven-shop-0", &proxy).await?;
        anyhow::Ok(
            log.matches("user billing or its password was removed")
                .count(),
        )
    };
    let before = closed().await?;
    place
        .annotate::<RivvenUser>("billing", "rivven.io/rotate", &number.to_string())
        .await?;
    wait::patiently("the end of the grace period", || async {
        Ok((closed().await? > before).then_some(()))
    })
    .await
}

fn longest_pause(history: &History, since: Instant) -> Duration {
    let pauses = PRODUCERS
        .iter()
        .flat_map(|name| history.pauses(name, since));
    pauses.max().unwrap_or_default()
}

/// Waits until each application has written or read more, and each group has read all earlier records.
async fn all_go_on(history: &History) -> Result<()> {
    let (since, written) = (Instant::now(), history.values(&PRODUCERS));
    let consumers = GROUPS.into_iter().flat_map(|(_, members)| members);
    for name in PRODUCERS.into_iter().chain(consumers) {
        wait::until(&format!("more records of {name}"), || async {
            history.check()?;
            Ok((history.pauses(name, since).len() >= 100).then_some(()))
        })
        .await?;
    }
    for (group, members) in GROUPS {
        wait::until(&format!("the group {group} has every record"), || async {
            history.check()?;
            Ok(written.is_subset(&history.values(&members)).then_some(()))
        })
        .await?;
    }
    Ok(())
}

/// Reads the whole topic, and fails if it has a record twice.
async fn stored_once(client: &mut Client) -> Result<BTreeSet<String>> {
    let mut stored = BTreeSet::new();
    for partition in 0..PARTITIONS {
        let mut offset = 0;
        loop {
            let page = client.consume(TOPIC, partition, offset, 1000).await?;
            let Some(last) = page.last() else { break };
            offset = last.offset + 1;
            for record in page {
                let value = str::from_utf8(&record.value)?;
                ensure!(stored.insert(value.to_owned()), "{value} is stored twice");
            }
        }
    }
    Ok(stored)
}

#[tokio::test]
async fn restarts_and_rotations_break_no_connection_and_lose_or_repeat_no_record() -> Result<()> {
    operator::ensure(&[]).await?;
    let place = Place::alone("pause").await?;
    let (forwarder, history) = (install(&place).await?, History::default());
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    let tunnel = tunnel::serve(listener, place.api(), forwarder, history.clone());
    tokio::spawn(history.clone().watch("the tunnel", tunnel));
    let mut idle = Client::connect(&address).await?;
    let mut applications = applications::start(&address, &history);
    all_go_on(&history).await?;

    for number in [1, 2] {
        let began = Instant::now();
        rotate(&place, number).await?;
        all_go_on(&history)
            .await
            .context(format!("rotation {number}"))?;
        let longest = longest_pause(&history, began);
        println!("Rotation {number}: the longest pause of a producer was {longest:.1?}");
    }
    for how in [Restart::Planned, Restart::Eviction, Restart::LogLevel] {
        let began = Instant::now();
        restart(&place, how).await?;
        all_go_on(&history).await.context(format!("{how:?}"))?;
        let longest = longest_pause(&history, began);
        println!("{how:?}: the longest pause of a producer was {longest:.1?}");
    }

    applications.shutdown().await;
    let (acknowledged, stored) = (history.values(&PRODUCERS), stored_once(&mut idle).await?);
    let lost: Vec<_> = acknowledged.difference(&stored).collect();
    ensure!(lost.is_empty(), "these records are lost: {lost:?}");
    println!(
        "{} acknowledged records are stored once",
        acknowledged.len()
    );
    history.check()?;
    drop(idle);
    place.done().await
}
