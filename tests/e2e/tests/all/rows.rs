//! What plain `kubectl get --watch` prints for a cluster of the released broker, its topic and a connect, from their
//! creation to their deletion.

use std::process::Stdio;

use anyhow::{Result, ensure};
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::events::v1::Event;
use rivven_e2e::load::Load;
use rivven_e2e::{Place, variable, wait};
use rivven_operator::api::{RivvenCluster, RivvenConnect, RivvenTopic};
use serde_json::json;
use tempfile::NamedTempFile;
use tokio::process::{Child, Command};

const PHASES: [&str; 7] = [
    "Pending",
    "Provisioning",
    "Ready",
    "Scaling",
    "Upgrading",
    "Degraded",
    "Terminating",
];

/// A terminal in which `kubectl get --watch` runs for one kind.
struct Watch {
    output: NamedTempFile,
    /// The number of rows that earlier operations have caused.
    checked: usize,
    _kubectl: Child,
}

impl Watch {
    fn start(place: &Place, kind: &str) -> Result<Self> {
        let output = NamedTempFile::new()?;
        let kubectl = Command::new(variable("RIVVEN_BIN")? + "/kubectl")
            .args([
                "get",
                kind,
                "--watch",
                "--no-headers",
                "-n",
                &place.namespace,
            ])
            .stdout(Stdio::from(output.reopen()?))
            .kill_on_drop(true)
            .spawn()?;
        Ok(Self {
            output,
            checked: 0,
            _kubectl: kubectl,
        })
    }

    /// Waits for a row that has all these cells, and returns the rows since the last call.
    async fn until(&mut self, cells: &[&str]) -> Result<Vec<String>> {
        let rows = wait::until(&format!("a row with {cells:?}"), || async {
            let printed = std::fs::read_to_string(self.output.path())?;
            let rows: Vec<String> = printed.lines().map(str::to_owned).collect();
            let is_last = rows
                .last()
                .is_some_and(|row| cells.iter().all(|it| has_cell(row, it)));
            Ok(is_last.then_some(rows))
        })
        .await?;
        let new = rows[self.checked..].to_vec();
        self.checked = rows.len();
        Ok(new)
    }
}

fn has_cell(row: &str, cell: &str) -> bool {
    row.split_whitespace().any(|it| it == cell)
}

/// The watches of the cluster, the topic and the connect.
struct Watches([Watch; 3]);

impl Watches {
    /// Waits until all three are Ready, and the cluster's row has `cells`. Checks that each has left Ready at most
    /// `departures` times, and none has been Degraded.
    async fn settle(&mut self, operation: &str, cells: &[&str], departures: usize) -> Result<()> {
        println!("{operation}:");
        let ends: [&[&str]; 3] = [cells, &["AsWanted"], &["2/2", "AsWanted"]];
        for (watch, cells) in self.0.iter_mut().zip(ends) {
            let was_ready = watch.checked > 0;
            let rows = watch.until(&[cells, &["Ready"]].concat()).await?;
            let mut phases = Vec::from_iter(was_ready.then_some("Ready"));
            for row in &rows {
                println!("  {row}");
                phases.extend(PHASES.into_iter().find(|it| has_cell(row, it)));
            }
            phases.dedup();
            let left = phases.iter().filter(|it| **it == "Ready").count() - 1;
            ensure!(
                left <= departures && !phases.contains(&"Degraded"),
                "{operation}: {phases:?}"
            );
        }
        Ok(())
    }
}

/// Returns the cluster's Warnings that contain `words`, with how often each was reported.
async fn warnings(place: &Place, words: &str) -> Result<Vec<i32>> {
    let events = place.list::<Event>().await?.into_iter();
    let matching = events.filter(|it| {
        it.type_.as_deref() == Some("Warning")
            && it.note.as_ref().is_some_and(|note| note.contains(words))
    });
    Ok(matching
        .map(|it| it.series.map_or(1, |series| series.count))
        .collect())
}

/// Returns the pods behind a Service.
async fn endpoints(place: &Place, service: &str) -> Result<Vec<String>> {
    let selector = format!("kubernetes.io/service-name={service}");
    let slices = place.select::<EndpointSlice>(&selector).await?.into_iter();
    let endpoints = slices.flat_map(|it| it.endpoints);
    Ok(endpoints.filter_map(|it| it.target_ref?.name).collect())
}

/// Applies the autoscaler of Rivven's guide, lets the operator undo it twice, and then pauses the operator.
async fn autoscale(place: &Place) -> Result<()> {
    let target = json!({ "apiVersion": "apps/v1", "kind": "StatefulSet", "name": "rivven-x" });
    let spec = json!({ "scaleTargetRef": target, "minReplicas": 3, "maxReplicas": 10 });
    place
        .create_with::<HorizontalPodAutoscaler>("rivven", spec)
        .await?;
    wait::until("two rounds of the autoscaler", || async {
        let counts = warnings(place, "scales the StatefulSet rivven-x").await?;
        Ok((counts.iter().sum::<i32>() >= 2).then_some(()))
    })
    .await?;

    place.change("x", json!({ "paused": true })).await?;
    place.cluster_reports("x", "Paused").await?;
    wait::until("three pods", || async {
        Ok((place.pods("x").await?.len() == 3).then_some(()))
    })
    .await?;
    // The other two get no volume, and so never start.
    for service in ["rivven-x", "rivven-x-headless"] {
        let served = endpoints(place, service).await?;
        ensure!(served == ["rivven-x-0"], "{service} leads to {served:?}");
    }

    place.delete::<HorizontalPodAutoscaler>("rivven").await?;
    place.change("x", json!({ "paused": false })).await?;
    wait::until("only broker 0 is left", || async {
        Ok((place.pods("x").await?.len() == 1).then_some(()))
    })
    .await
}

#[tokio::test]
async fn each_operation_leaves_ready_at_most_once_and_loses_no_record() -> Result<()> {
    let place = Place::new("rows").await?;
    let mut watches = Watches([
        Watch::start(&place, "rivvenclusters")?,
        Watch::start(&place, "rivventopics")?,
        Watch::start(&place, "rivvenconnects")?,
    ]);
    place.cluster("x", json!({})).await?;
    place.topic("orders", "x", json!({})).await?;
    let source = json!({ "name": "shop", "connector": "datagen", "topic": "generated", "datagen": { "eventsPerSecond": 2 } });
    let sink = json!({ "name": "log", "connector": "stdout", "topics": ["generated"], "consumerGroup": "log" });
    let pipeline = json!({ "clusterRef": { "name": "x" }, "image": "bundled", "sources": [source], "sinks": [sink] });
    place.create_with::<RivvenConnect>("flow", pipeline).await?;
    watches.settle("creation", &["1/1", "AsWanted"], 0).await?;
    let load = Load::start(&place, "x", 1, "orders", 3).await?;

    let before = place.pods("x").await?;
    place.shell("kubectl rivven restart x").await?;
    place.restarted("x", &before).await?;
    watches.settle("restart", &["1/1", "AsWanted"], 1).await?;
    let restarted = place.pods("x").await?;

    // These operations allow no departure, so they also show a late flicker after the restart.
    place
        .shell("kubectl scale rivvencluster x --replicas=3")
        .await?;
    watches
        .settle("refusal", &["BrokerCannotCluster"], 0)
        .await?;
    place.change("x", json!({ "replicas": 1 })).await?;
    watches.settle("correction", &["AsWanted"], 0).await?;
    autoscale(&place).await?;
    watches
        .settle("autoscaler", &["1/1", "AsWanted"], 0)
        .await?;
    let refusals = warnings(&place, "set replicas to 1").await?;
    ensure!(refusals == [1], "{refusals:?}");

    place.resize("x", "640Mi").await?;
    watches
        .settle("expansion", &["640Mi", "AsWanted"], 1)
        .await?;
    ensure!(place.pods("x").await? == restarted, "the broker restarted");
    load.finish("all operations").await?;

    place.delete::<RivvenConnect>("flow").await?;
    place.delete::<RivvenTopic>("orders").await?;
    place.delete::<RivvenCluster>("x").await?;
    place.gone::<RivvenCluster>("x").await?;
    // The deletion of a topic takes one reconcile, so its phase Terminating is not written.
    let ends: [&[&str]; 3] = [&["Terminating"], &[], &["Terminating"]];
    for (watch, cells) in watches.0.iter_mut().zip(ends) {
        let rows = watch.until(cells).await?;
        let mut ending = rows.iter().skip_while(|it| has_cell(it, "Ready"));
        ensure!(ending.all(|it| has_cell(it, "Terminating")), "{rows:#?}");
    }
    place.done().await
}
