//! A cluster of three brokers: how fast it forms, how fast a lost broker is detected, and that no
//! acknowledged record is lost with it.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret, Service};
use kube::ResourceExt;
use kube::api::{EvictParams, ListParams};
use rivven_conformance::load;
use rivven_e2e::objects::Kind;
use rivven_e2e::{Place, broker, operator, wait};
use rivven_operator::api::{Phase, RivvenCluster};
use rivven_operator::names;
use rivven_test_support::bounds;
use serde_json::{Value, json};

use crate::long::formation::{bootstraps, is_whole};

/// How soon the status must report a lost broker.
const SEEN_WITHIN: Duration = Duration::from_secs(2);

/// Checks that the status names the lost broker in time, and that the cluster recovers.
async fn seen_and_healed(place: &Place, node: &str, how: &str, since: Instant) -> Result<()> {
    let seen = Cell::new(None);
    wait::closely(&format!("{node} {how}, Degraded, Ready"), || async {
        let status = place
            .get::<RivvenCluster>("x")
            .await?
            .status
            .context("a status")?;
        let gone = status
            .brokers
            .iter()
            .find(|broker| broker.name == node)
            .is_none_or(|broker| !broker.ready);
        match status.phase {
            Some(Phase::Degraded) => {
                seen.set(seen.get().or_else(|| Some(since.elapsed())));
                let ready = status.brokers.iter().filter(|broker| broker.ready).count();
                ensure!(
                    status.ready == Some(format!("{ready}/3")),
                    "one status, one number: {status:?}"
                );
            }
            Some(Phase::Ready) if seen.get().is_some() => return Ok(Some(())),
            Some(Phase::Ready) => ensure!(!gone, "Ready without {node}: {status:?}"),
            other => bail!("{node} {how}: {other:?}"),
        }
        Ok(None)
    })
    .await?;
    let (seen, healed) = (
        seen.get().unwrap_or_default().as_secs_f64(),
        since.elapsed().as_secs_f64(),
    );
    println!("{node} {how}: Degraded after {seen:.2} s, Ready after {healed:.1} s");
    let limit = bounds::limit(SEEN_WITHIN, Duration::from_secs(20));
    ensure!(seen <= limit.as_secs_f64(), "seen after {seen} s");
    is_whole(place, "x").await
}

/// Copies the cluster's objects of a kind under a name that the operator does not manage.
async fn renamed<K: Kind>(place: &Place, from: &str, to: &str) -> Result<()> {
    for object in place
        .select::<K>(&format!("{}={from}", names::CLUSTER))
        .await?
    {
        let mut object: Value =
            serde_json::from_str(&serde_json::to_string(&object)?.replace(from, to))?;
        object["metadata"] = json!({ "name": object["metadata"]["name"] });
        if let Some(spec) = object["spec"].as_object_mut() {
            spec.retain(|key, _| !key.starts_with("clusterIP"));
        }
        place.create::<K>(object).await?;
    }
    Ok(())
}

/// Waits until the statuses of three pods satisfy `holds`.
async fn pods(place: &Place, cluster: &str, holds: impl Fn(&Value) -> bool) -> Result<()> {
    wait::closely("three pods", || async {
        let pods = place.api::<Pod>().list(&ListParams::default()).await?;
        let ours = pods
            .items
            .iter()
            .filter(|pod| pod.name_any().starts_with(&names::stateful_set(cluster)));
        Ok((ours.filter(|pod| holds(&json!(pod.status))).count() == 3).then_some(()))
    })
    .await
}

/// Sends the first broker a bootstrap request that lists the three members.
async fn bootstrap(place: &Place, cluster: &str) -> Result<()> {
    let member = |ordinal| {
        let addr = names::api_url(cluster, &place.namespace, ordinal, "cluster.local", false);
        json!({ "node_id": names::pod(cluster, ordinal), "addr": addr })
    };
    let members: Vec<_> = (0..3).map(member).collect();
    let members = json!({ "members": members });
    place
        .administer(cluster, "/api/v1/bootstrap", &members)
        .await
}

mod benchmark {
    use super::*;

    #[tokio::test]
    async fn killing_any_of_three_brokers_loses_no_record() -> Result<()> {
        operator::ensure(&[]).await?;
        let place = Place::alone("three").await?;
        place.clustered("x", json!({})).await?;
        is_whole(&place, "x").await?;
        ensure!(
            bootstraps(&place).await? == 1,
            "formed once: {}",
            bootstraps(&place).await?
        );

        let config = json!({ "minInsyncReplicas": 2 });
        place
            .topic(
                "orders",
                "x",
                json!({ "partitions": 6, "replicationFactor": 3, "config": config }),
            )
            .await?;
        let topic = place
            .topic_is("orders", Phase::Ready)
            .await?
            .status
            .context("a status")?;
        ensure!(
            topic.partitions == Some(6) && topic.replication_factor == Some(3),
            "read back: {topic:?}"
        );

        let nodes = ["rivven-x-0", "rivven-x-1", "rivven-x-2"];
        let mut doors = Vec::new();
        for node in nodes {
            doors.push(place.door(node, names::CLIENT_PORT).await?);
        }
        let mut options = load::Options::new(
            doors.iter().map(|door| door.address.clone()).collect(),
            "orders",
            6,
        );
        options.address = nodes
            .iter()
            .zip(&doors)
            .map(|(node, door)| ((*node).to_owned(), door.address.clone()))
            .collect();
        options.duration = Duration::from_secs(30);
        options.patience = Duration::from_mins(1);
        let producing = tokio::spawn(async move { load::run(&options).await });
        for node in nodes {
            let killed = Instant::now();
            broker::kill(&place, node).await?;
            seen_and_healed(&place, node, "killed", killed).await?;
        }
        let report = producing.await??;
        println!("{}", serde_json::to_string(&report)?);
        ensure!(
            report.acknowledged > bounds::limit(1000, 0) && report.lost == 0 && report.moved == 0,
            "records were lost"
        );
        ensure!(report.out_of_order == 0, "order was not kept");

        let deleted = Instant::now();
        place.delete::<Pod>("rivven-x-1").await?;
        seen_and_healed(&place, "rivven-x-1", "deleted", deleted).await?;
        // Like `kubectl drain`: evict each pod, and retry while the disruption budget refuses.
        for node in nodes {
            let evicted = wait::until(&format!("{node} may be evicted"), || async {
                match place
                    .api::<Pod>()
                    .evict(node, &EvictParams::default())
                    .await
                {
                    Ok(_) => Ok(Some(Instant::now())),
                    Err(kube::Error::Api(status)) if status.code == 429 => Ok(None),
                    Err(error) => Err(error.into()),
                }
            })
            .await?;
            seen_and_healed(&place, node, "evicted", evicted).await?;
        }
        ensure!(bootstraps(&place).await? == 1, "never formed again");
        place.done().await
    }

    #[tokio::test]
    async fn formation_takes_little_longer_than_three_bare_pods_and_a_bootstrap() -> Result<()> {
        operator::ensure(&[]).await?;
        let place = Place::alone("quick").await?;
        let mut ratios = Vec::new();
        for round in 0..bounds::limit(3, 1) {
            let (ours, bare) = (format!("ours{round}"), format!("bare{round}"));
            let began = Instant::now();
            place.clustered(&ours, json!({})).await?;

            wait::closely("Ready", || async {
                let phase = place
                    .get::<RivvenCluster>(&ours)
                    .await?
                    .status
                    .and_then(|status| status.phase);
                Ok((phase == Some(Phase::Ready)).then_some(()))
            })
            .await?;
            let with = began.elapsed();

            // The baseline: the same pods and supporting objects, under a name that the operator ignores.
            renamed::<Secret>(&place, &ours, &bare).await?;
            renamed::<ConfigMap>(&place, &ours, &bare).await?;
            renamed::<Service>(&place, &ours, &bare).await?;
            let began = Instant::now();
            renamed::<StatefulSet>(&place, &ours, &bare).await?;
            pods(&place, &bare, |status| {
                status["containerStatuses"][0]["started"] == true
            })
            .await?;
            let called = Instant::now();
            bootstrap(&place, &bare).await?;
            let call = called.elapsed();
            let ready = |status: &Value| {
                let conditions = status["conditions"].as_array();
                conditions.is_some_and(|all| {
                    all.iter()
                        .any(|one| one["type"] == "Ready" && one["status"] == "True")
                })
            };
            pods(&place, &bare, ready).await?;
            let alone = began.elapsed();
            let ratio = with.as_secs_f64() / alone.as_secs_f64();
            println!(
                "three brokers: apply to Ready {:.2} s, the StatefulSet alone {:.2} s with a bootstrap call of {:.2} s, ratio {ratio:.2}",
                with.as_secs_f64(),
                alone.as_secs_f64(),
                call.as_secs_f64(),
            );
            ratios.push(ratio);
        }
        ratios.sort_by(f64::total_cmp);
        let (count, median) = (ratios.len(), ratios[ratios.len() / 2]);
        println!("median ratio of {count}, three brokers: {median:.2}");
        let most = bounds::limit(1.5, 4.0);
        ensure!(median <= most, "at most {most} times: {ratios:?}");
        place.done().await
    }
}
