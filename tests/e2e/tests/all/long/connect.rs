//! Pipelines with real data: the released worker between a released broker and external systems.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result, ensure};
use futures::StreamExt;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret, Service};
use kube::ResourceExt;
use kube::api::{ListParams, LogParams};
use kube::runtime::watcher;
use rivven_e2e::{Place, wait};
use rivven_operator::annotations;
use rivven_operator::api::{Phase, RivvenConnect, RivvenConnectStatus};
use rivven_operator::names;
use serde_json::{Value, json};

use crate::http_server;

fn is_ready(status: &RivvenConnectStatus) -> bool {
    status.phase == Some(Phase::Ready)
}

fn state<'a>(status: &'a RivvenConnectStatus, name: &str) -> Option<&'a str> {
    status
        .connectors
        .iter()
        .find(|connector| connector.name == name)?
        .state
        .as_deref()
}

/// How many records a topic has.
async fn records(place: &Place, topic: &str, partitions: u32) -> Result<u64> {
    let mut connection = place.connect("rivven-one-0").await?;
    let mut sum = 0;
    for partition in 0..partitions {
        let (first, next) = connection.get_offset_bounds(topic, partition).await?;
        sum += next - first;
    }
    Ok(sum)
}

/// The sequence numbers in a partition, in order.
async fn sequence(place: &Place, topic: &str) -> Result<Vec<u64>> {
    let number = |text: &String| {
        let (_, rest) = text
            .split_once("\"_sequence\":")
            .context("a sequence number")?;
        let digits: String = rest.chars().take_while(char::is_ascii_digit).collect();
        Ok(digits.parse()?)
    };
    place
        .records("rivven-one-0", topic)
        .await?
        .iter()
        .map(number)
        .collect()
}

#[tokio::test]
async fn every_generated_record_reaches_the_sink() -> Result<()> {
    let place = Place::new("pipe").await?;
    place.ready_cluster("one").await?;
    let sink = json!({
        "name": "out", "connector": "stdout", "topics": ["events"], "consumerGroup": "g", "startOffset": "earliest",
        "stdout": { "format": "json" },
    });
    place
        .pipeline(
            "out",
            "one",
            json!({ "sinks": [sink], "settings": { "topic": { "defaultPartitions": 3 } } }),
        )
        .await?;
    let out = place.pipeline_reports("out", is_ready).await?;
    ensure!(state(&out, "out") == Some("Running"), "{out:?}");
    let source = |enabled: bool| {
        json!({ "sources": [{
            "name": "gen", "connector": "datagen", "topic": "events", "enabled": enabled,
            "datagen": { "pattern": "orders", "eventsPerSecond": 20 },
        }] })
    };
    place.pipeline("in", "one", source(true)).await?;
    place.pipeline_reports("in", is_ready).await?;
    wait::until("200 records", || async {
        Ok((records(&place, "events", 3).await? >= 200).then_some(()))
    })
    .await?;
    place
        .pipeline_changed("in", source(false), |status| {
            is_ready(status) && status.connectors.is_empty()
        })
        .await?;
    let pods = place.workers("in").await?;
    ensure!(
        pods.is_empty(),
        "a worker without connectors does not exist: {:?}",
        pods.first().map(ResourceExt::name_any)
    );

    let sent = records(&place, "events", 3).await?;
    let pod = place
        .workers("out")
        .await?
        .first()
        .context("a worker")?
        .name_any();
    let arrived = wait::until("every record at the sink", || async {
        let log = place.api::<Pod>().logs(&pod, &LogParams::default()).await?;
        let lines = log
            .lines()
            .filter(|line| line.contains("\"_sequence\":"))
            .count();
        Ok((lines as u64 >= sent).then_some(lines as u64))
    })
    .await?;
    ensure!(arrived == sent, "{arrived} records of {sent}");
    println!("datagen to stdout: {sent} records sent, {arrived} arrived");

    // The objects have their documented names.
    place.get::<Deployment>("rivven-connect-out").await?;
    place.get::<ConfigMap>("rivven-connect-out-config").await?;
    place.get::<Service>("rivven-connect-out").await?;
    place.done().await
}

fn has_ended(pod: &Pod) -> bool {
    let phase = pod
        .status
        .as_ref()
        .and_then(|status| status.phase.as_deref());
    matches!(phase, Some("Succeeded" | "Failed"))
}

/// Watches the worker pods, and records each connector that runs in two pods at once.
fn overlaps(
    place: &Place,
    connect: &str,
) -> (Arc<Mutex<BTreeSet<String>>>, tokio::task::JoinHandle<()>) {
    let twice = Arc::new(Mutex::new(BTreeSet::new()));
    let config = watcher::Config::default().labels(&format!("{}={connect}", names::CONNECT));
    let (events, noted) = (watcher(place.api::<Pod>(), config), twice.clone());
    let mut live: BTreeMap<String, String> = BTreeMap::new();
    let task = tokio::spawn(events.for_each(move |event| {
        match event {
            // The kubelet reports that the containers have ended. The pod object is deleted a moment
            // later.
            Ok(watcher::Event::Apply(pod) | watcher::Event::InitApply(pod)) if has_ended(&pod) => {
                live.remove(&pod.name_any());
            }
            Ok(watcher::Event::Apply(pod) | watcher::Event::InitApply(pod)) => {
                let runs = pod
                    .annotations()
                    .get(annotations::CONNECTORS.key)
                    .cloned()
                    .unwrap_or_default();
                live.insert(pod.name_any(), runs);
            }
            Ok(watcher::Event::Delete(pod)) => drop(live.remove(&pod.name_any())),
            _ => {}
        }
        let mut seen = BTreeSet::new();
        for connector in live
            .values()
            .flat_map(|runs| runs.split(','))
            .filter(|c| !c.is_empty())
        {
            if !seen.insert(connector) {
                noted
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .insert(connector.to_owned());
            }
        }
        std::future::ready(())
    }));
    (twice, task)
}

#[tokio::test]
async fn workers_are_scaled_while_data_flows_and_no_connector_is_active_twice() -> Result<()> {
    let place = Place::new("workers").await?;
    place.ready_cluster("one").await?;
    let topics: Vec<String> = (0..6).map(|nth| format!("t{nth}")).collect();
    let source = |topic: &String| json!({ "name": topic, "connector": "datagen", "topic": topic, "datagen": { "pattern": "sequence", "eventsPerSecond": 10 } });
    let sources: Vec<Value> = topics.iter().map(source).collect();
    place
        .pipeline("p", "one", json!({ "replicas": 1, "sources": sources }))
        .await?;
    place.pipeline_reports("p", is_ready).await?;
    let (twice, watch) = overlaps(&place, "p");
    for workers in [2, 3, 2, 1] {
        let before: Vec<u64> =
            futures::future::try_join_all(topics.iter().map(|t| records(&place, t, 1))).await?;
        let status = place
            .pipeline_changed("p", json!({ "replicas": workers }), |status| {
                is_ready(status) && status.running.as_deref() == Some("6/6")
            })
            .await?;
        let pods = place.workers("p").await?;
        ensure!(
            pods.len() <= workers,
            "{} pods, {workers} workers wanted",
            pods.len()
        );
        wait::until("data flows", || async {
            let now =
                futures::future::try_join_all(topics.iter().map(|t| records(&place, t, 1))).await?;
            Ok(now
                .iter()
                .zip(&before)
                .all(|(now, before)| now > before)
                .then_some(()))
        })
        .await?;
        println!(
            "{workers} workers asked for: {} run, {:?}",
            pods.len(),
            status.ready
        );
    }
    watch.abort();
    let twice = twice.lock().unwrap_or_else(PoisonError::into_inner).clone();
    ensure!(twice.is_empty(), "active twice: {twice:?}");
    // Two generators at once would mix their numbers. Each number must follow the previous one, unless
    // a generator restarted.
    for topic in &topics {
        let numbers = sequence(&place, topic).await?;
        let odd = numbers
            .windows(2)
            .find(|pair| pair[1] != pair[0] + 1 && pair[1] > 1);
        ensure!(
            odd.is_none(),
            "{topic}: {odd:?} among {} numbers",
            numbers.len()
        );
    }
    place.delete::<RivvenConnect>("p").await?;
    place.gone::<RivvenConnect>("p").await?;
    ensure!(
        place.workers("p").await?.is_empty(),
        "workers stop before the object goes"
    );
    place.done().await
}

#[tokio::test]
async fn a_source_that_ends_by_itself_sends_each_record_once() -> Result<()> {
    let place = Place::new("import").await?;
    place.ready_cluster("one").await?;
    let source = |name: &str, datagen: Value| json!({ "name": name, "connector": "datagen", "topic": name, "datagen": datagen });
    let sources = |most: u32| {
        let import = source(
            "import",
            json!({ "pattern": "sequence", "eventsPerSecond": 100, "maxEvents": most }),
        );
        json!({ "sources": [import, source("stream", json!({ "eventsPerSecond": 10 }))] })
    };
    let done = |status: &RivvenConnectStatus| {
        is_ready(status)
            && state(status, "import") == Some("Completed")
            && state(status, "stream") == Some("Running")
    };
    place.pipeline("p", "one", sources(500)).await?;
    let selector = place.pipeline_reports("p", done).await?.selector;
    let scaled = ListParams::default().labels(&selector.unwrap_or_default());
    let scaled = place.api::<Pod>().list(&scaled).await?.items.len();
    ensure!(scaled == 1, "{scaled} pods count for an autoscaler");
    ensure!(
        records(&place, "import", 1).await? == 500,
        "{} records",
        records(&place, "import", 1).await?
    );
    // A rollout of the other worker does not restart the completed source.
    let before = records(&place, "stream", 1).await?;
    let restart = json!({ "settings": { "retry": { "maxRetries": 7 } } });
    place.pipeline_changed("p", restart, done).await?;
    wait::until("the stream goes on", || async {
        Ok((records(&place, "stream", 1).await? > before).then_some(()))
    })
    .await?;
    ensure!(
        records(&place, "import", 1).await? == 500,
        "{} records",
        records(&place, "import", 1).await?
    );
    place.pipeline_changed("p", sources(30), done).await?;
    let sent = records(&place, "import", 1).await?;
    ensure!(sent == 530, "{sent} records after it was asked for 30 more");
    println!("a source that ends: 500 records, then 30: {sent} arrived");
    place.done().await
}

#[tokio::test]
async fn http_pipeline_preserves_secrets_and_isolates_a_broken_connector() -> Result<()> {
    let place = Place::new("http").await?;
    place.ready_cluster("one").await?;
    let (url, outside) = http_server::start(&place).await?;
    let token = "q\"uo'te$ ${HOME} \\ # : {x}";

    let secret =
        |name: &str, data: Value| json!({ "metadata": { "name": name }, "stringData": data });
    let hook = secret(
        "hook",
        json!({ "auth.type": "bearer", "auth.token": token }),
    );
    let login = secret(
        "login",
        json!({ "host": "nowhere.invalid", "database": "d", "user": "u", "password": "hunter2" }),
    );
    for object in [hook, login] {
        place.create::<Secret>(object).await?;
    }
    place
        .pipeline("web", "one", json!({
            "sources": [
                { "name": "poll", "connector": "http", "topic": "polled", "http": { "url": url, "pollIntervalMs": 200 } },
                { "name": "broken", "connector": "postgres-cdc", "topic": "cdc", "configSecretRef": "login",
                  "config": { "tls": { "mode": "disable" } } },
                // It has its own slot, so that only its mask can be the cause of the refusal.
                { "name": "odd", "connector": "postgres-cdc", "topic": "cdc", "configSecretRef": "login",
                  "config": { "slot_name": "odd" },
                  "tables": [{ "table": "customers", "columnMasks": { "email": "***" } }] },
            ],
            "sinks": [{
                "name": "post", "connector": "http", "topics": ["polled"], "consumerGroup": "g", "startOffset": "earliest",
                "configSecretRef": "hook", "httpSink": { "url": url, "batchSize": 1 },
            }],
        }))
        .await?;
    let reported = |status: &RivvenConnectStatus| {
        status.phase == Some(Phase::Degraded)
            && state(status, "broken") == Some("Failing")
            && state(status, "odd") == Some("Refused")
            && state(status, "poll") == Some("Running")
            && state(status, "post") == Some("Running")
    };
    let status = place.pipeline_reports("web", reported).await?;
    let broken = status
        .connectors
        .iter()
        .find(|connector| connector.name == "broken")
        .context("it is told of")?;
    ensure!(
        broken.errors > Some(0) && broken.last_error.is_some(),
        "{broken:?}"
    );
    let posted = || {
        let outside = outside.lock().unwrap_or_else(PoisonError::into_inner);
        (
            outside.polls,
            outside.bodies.concat(),
            outside.authorization.clone(),
        )
    };
    wait::until("twenty marks posted", || async {
        Ok(posted().1.contains("<20>").then_some(()))
    })
    .await?;
    let (polls, bodies, authorization) = posted();
    for nth in 1..=20 {
        ensure!(
            bodies.contains(&format!("<{nth}>")),
            "mark {nth} of {polls} was polled and not posted"
        );
    }
    ensure!(
        authorization == BTreeSet::from([format!("Bearer {token}")]),
        "the secret as it is: {authorization:?}"
    );

    // Secret values appear only in Secrets.
    for map in place.list::<ConfigMap>().await? {
        let text = serde_json::to_string(&map)?;
        ensure!(
            !text.contains("hunter2") && !text.contains("q\\\\\\\"uo"),
            "a secret is in ConfigMap {}",
            map.name_any()
        );
    }
    for deployment in place.list::<Deployment>().await? {
        ensure!(
            !serde_json::to_string(&deployment)?.contains("hunter2"),
            "a secret is in a Deployment"
        );
    }
    println!(
        "http to http: {polls} polls, connectors: {:?}",
        status.running
    );
    place.done().await
}
