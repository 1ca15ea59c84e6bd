//! Objects designed to stall the operator, created beside the idle clusters of `quiet.rs`.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use rivven_e2e::{Place, operator, wait};
use rivven_operator::api::{Phase, RivvenBackup, RivvenCluster, RivvenConnect};
use rivven_test_support::bounds;
use serde_json::{Value, json};

/// The chart values that let an annotation trigger a panic in the operator.
pub const PANICS: &str = "extraEnv[0].name=RIVVEN_TEST_PANICS,extraEnv[0].value=on";

/// How many changes a median is taken from.
const SAMPLES: usize = 50;

pub async fn delays_nobody(quiet: &Place, clusters: usize) -> Result<()> {
    let before = latency(quiet, clusters, 100).await?;
    let team = create().await?;
    let beside = latency(quiet, clusters, 101).await?;
    team.api::<RivvenBackup>()
        .delete_collection(&DeleteParams::default(), &ListParams::default())
        .await?;
    for connect in ["stars", "more-stars"] {
        team.delete::<RivvenConnect>(connect).await?;
    }
    // Average the baselines from before and after, because the machine's load varies.
    let without = (before + latency(quiet, clusters, 102).await?) / 2;
    let ratio = beside.div_duration_f64(without);
    println!(
        "{SAMPLES} changes of {clusters} clusters, median: {without:.2?} without hostile objects, {beside:.2?} with them, ratio {ratio:.2}; the operator had up to {} KiB",
        operator::peak_kib()?
    );
    ensure!(ratio <= bounds::limit(2.0, 10.0), "ratio {ratio:.2}");
    ensure!(last_exit(quiet).await?.is_none(), "the operator restarted");
    team.done().await
}

pub async fn a_panic_outside_a_reconcile_ends_the_process(quiet: &Place) -> Result<()> {
    let annotate = async |value: Value| {
        let patch = Patch::Merge(
            json!({ "metadata": { "annotations": { "rivven.io/test-panic": value } } }),
        );
        quiet
            .api::<RivvenCluster>()
            .patch("c0", &PatchParams::default(), &patch)
            .await
            .map(drop)
    };
    annotate(json!("task")).await?;
    let code = wait::until("the operator restarted", || last_exit(quiet)).await?;
    annotate(Value::Null).await?;
    ensure!(code == 101, "exit code {code}");
    latency(quiet, 1, 103).await.map(drop)
}

async fn last_exit(place: &Place) -> Result<Option<i32>> {
    let pods = operator::everywhere(&place.client).pods().await?;
    Ok(pods.into_iter().find_map(|pod| {
        Some(
            pod.status?
                .container_statuses?
                .pop()?
                .last_state?
                .terminated?
                .exit_code,
        )
    }))
}

/// The median time from a change to its `status.observedGeneration`.
async fn latency(quiet: &Place, clusters: usize, seconds: usize) -> Result<Duration> {
    let (api, mut took) = (quiet.api::<RivvenCluster>(), Vec::new());
    for nth in 0..SAMPLES {
        let name = format!("c{}", nth % clusters);
        // Alternate the value, so that each round changes the spec.
        let seconds = seconds + 10 * (nth / clusters % 2);
        let patch = Patch::Merge(json!({ "spec": { "minReadySeconds": seconds } }));
        let began = Instant::now();
        let generation = api
            .patch(&name, &PatchParams::default(), &patch)
            .await?
            .metadata
            .generation;
        let seen = |cluster: Option<RivvenCluster>| {
            (cluster?.status?.observed_generation >= generation).then_some(())
        };
        wait::watched("the change seen", &api, &name, seen).await?;
        took.push(began.elapsed());
    }
    took.sort();
    Ok(took[took.len() / 2])
}

/// Creates the objects, and waits until the operator has reported on each.
async fn create() -> Result<Place> {
    let team = Place::bare("hostile", "restricted").await?;
    team.cluster("x", json!({})).await?;
    team.topic(&"a".repeat(60), "x", json!({})).await?;
    team.topic_is(&"a".repeat(60), Phase::Ready).await?;
    let patterns = ["*".repeat(254) + "x", "*a".repeat(50) + "*x*"];
    let sink = |nth| json!({ "name": format!("s{nth}"), "connector": "stdout", "consumerGroup": "g", "topics": patterns });
    for name in ["stars", "more-stars"] {
        team.pipeline(
            name,
            "x",
            json!({ "sinks": (0..100).map(sink).collect::<Vec<_>>() }),
        )
        .await?;
        team.pipeline_reports(name, |status| {
            json!(status).to_string().contains("no topic matches")
        })
        .await?;
    }
    let far = json!({ "until": "+262142-12-31T23:59:59Z", "at": "2026-12-01T00:00:00Z", "records": 0, "bytes": 0, "gaps": 0 });
    let api = team.api::<RivvenBackup>();
    for nth in 0..100 {
        let name = format!("b{nth}");
        let (annotations, reason) = match nth {
            0 => (json!({ "rivven.io/last-backup": far.to_string() }), None),
            1 => (
                json!({ "rivven.io/test-panic": "reconcile" }),
                Some("ReconcilePanicked"),
            ),
            _ => (json!({}), Some("BackupSuspended")),
        };
        team.secret(&name, &[("a", &"x".repeat(1_000_000))]).await?;
        let backup = json!({
            "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenBackup", "metadata": { "name": name, "annotations": annotations },
            "spec": {
                "clusterRef": { "name": "x" }, "schedule": "0 3 * * *", "timeZone": "Asia/Tokyo", "suspend": nth > 0,
                "destination": { "url": "file:///a", "claimName": "none", "secretName": name },
            },
        });
        api.create(&PostParams::default(), &serde_json::from_value(backup)?)
            .await?;
        let found = wait::watched(&name, &api, &name, |backup| backup?.status?.reason).await?;
        ensure!(
            reason.map_or(found != "ReconcilePanicked", |reason| found == reason),
            "{name}: {found}"
        );
    }
    Ok(team)
}
