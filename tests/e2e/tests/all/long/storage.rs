//! Volumes that grow while records are written, seen from inside the brokers.

mod limits;

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{Patch, PatchParams};
use rivven_client::Client;
use rivven_e2e::commands::{blocks, script};
use rivven_e2e::load::Load;
use rivven_e2e::{Place, quota, wait};
use rivven_operator::annotations;
use rivven_operator::api::{Phase, RivvenCluster};
use serde_json::json;

/// The size in bytes of the records that fill a disk.
const LARGE: usize = 256 << 10;

/// Waits until the volumes have this size and the cluster matches its spec.
async fn grown(place: &Place, size: &str) -> Result<()> {
    wait::until(&format!("volumes of {size}, Ready"), || async {
        let status = place.status("x").await?;
        let as_wanted =
            status.phase == Some(Phase::Ready) && status.reason.as_deref() == Some("AsWanted");
        Ok((as_wanted && status.storage.as_deref() == Some(size)).then_some(()))
    })
    .await
}

#[tokio::test]
async fn volumes_grow_under_load_and_no_pod_is_restarted() -> Result<()> {
    let place = Place::new("growth").await?;
    let load = Load::on_three(&place, 3, 3, json!({})).await?;
    let before = place.pods("x").await?;
    let began = Instant::now();
    place.resize("x", "640Mi").await?;
    wait::closely("Scaling", || async {
        Ok((place.status("x").await?.phase == Some(Phase::Scaling)).then_some(()))
    })
    .await?;
    grown(&place, "640Mi").await?;
    println!(
        "growth of three volumes: {:.2} s",
        began.elapsed().as_secs_f64()
    );
    let silence = load.finish("growth of the volumes").await?;
    ensure!(place.pods("x").await? == before, "no pod is restarted");
    println!(
        "growth of the volumes: the longest without a write to a partition: {} ms",
        silence.as_millis()
    );
    let set = place
        .get::<StatefulSet>("rivven-x")
        .await?
        .spec
        .context("a spec")?;
    let template = json!(set.volume_claim_templates.context("claim templates")?[0].spec);
    ensure!(
        template["resources"]["requests"]["storage"] == "640Mi",
        "new volumes have the new size: {template}"
    );

    // Shrinking is refused, and a volume that a user has enlarged keeps its size.
    place.resize("x", "320Mi").await?;
    wait::until("StorageShrinkRefused", || async {
        let reason = place.status("x").await?.reason;
        Ok((reason.as_deref() == Some("StorageShrinkRefused")).then_some(()))
    })
    .await?;
    place.resize("x", "640Mi").await?;
    let larger =
        Patch::Merge(json!({ "spec": { "resources": { "requests": { "storage": "704Mi" } } } }));
    let claims = place.api::<PersistentVolumeClaim>();
    claims
        .patch("data-rivven-x-1", &PatchParams::default(), &larger)
        .await?;
    wait::until("grown by hand", || async {
        let volumes = place
            .status("x")
            .await?
            .brokers
            .into_iter()
            .filter_map(|broker| broker.volume?.capacity);
        Ok(volumes
            .into_iter()
            .any(|capacity| capacity == "704Mi")
            .then_some(()))
    })
    .await?;
    grown(&place, "640Mi").await?;
    ensure!(place.pods("x").await? == before, "no pod is restarted");
    place.done().await
}

#[tokio::test]
async fn a_broker_without_the_proxy_is_stopped_while_its_volume_grows() -> Result<()> {
    let place = Place::new("offline").await?;
    place
        .cluster("x", json!({ "sidecars": { "proxyDisabled": true } }))
        .await?;
    place.ready_topic("orders", 1).await?;
    let before = place.pods("x").await?;
    let written = 100;
    let numbers = (0..written).map(|number| number.to_string());
    place.publish("rivven-x-0", "orders", numbers).await?;
    place.resize("x", "640Mi").await?;
    grown(&place, "640Mi").await?;
    ensure!(place.pods("x").await? != before, "it was stopped for it");
    let mut connection = place.connect("rivven-x-0").await?;
    let read = read(&mut connection).await?;
    println!("growth of a released broker's volume: {written} acknowledged, {read} read");
    ensure!(read == written, "{read} of {written}");
    place.done().await
}

#[tokio::test]
async fn no_write_fails_while_the_volume_of_a_released_broker_grows() -> Result<()> {
    let place = Place::new("online").await?;
    place.ready_cluster("x").await?;
    place.ready_topic("orders", 1).await?;
    let before = place.pods("x").await?;
    let mut connection = place.connect("rivven-x-0").await?;
    let mut sent = Vec::new();
    let has_grown = Cell::new(false);
    let produce = async {
        while !has_grown.get() {
            let value = sent.len().to_string();
            connection
                .publish_to_partition("orders", 0, None::<Vec<u8>>, value.clone())
                .await?;
            sent.push(value);
        }
        anyhow::Ok(())
    };
    let grow = async {
        place.resize("x", "640Mi").await?;
        grown(&place, "640Mi").await.map(|()| has_grown.set(true))
    };
    tokio::try_join!(produce, grow)?;
    println!("online growth: {} writes, and none failed", sent.len());
    ensure!(place.pods("x").await? == before, "the broker was stopped");
    ensure!(place.records("rivven-x-0", "orders").await? == sent);
    place.done().await
}

#[tokio::test]
async fn a_mistyped_class_is_corrected_and_the_broker_moves_to_a_smaller_volume() -> Result<()> {
    const PAGE: &str = "docs/run/move-volume.md";
    const IMAGE: &str = "localhost/copy:test";
    let place = Place::new("move").await?;
    place
        .cluster(
            "x",
            json!({ "storage": { "size": "640Mi", "storageClassName": "gp3" } }),
        )
        .await?;
    wait::until("a claim", || {
        place.find::<PersistentVolumeClaim>("data-rivven-x-0")
    })
    .await?;
    place
        .change(
            "x",
            json!({ "storage": { "storageClassName": "rivven-local" } }),
        )
        .await?;
    place.ready_topic("orders", 1).await?;
    let sent: Vec<String> = (0..100).map(|number| number.to_string()).collect();
    place
        .publish("rivven-x-0", "orders", sent[..90].to_vec())
        .await?;

    script(
        "image.sh",
        &[
            IMAGE,
            "/bin/sh",
            "1000",
            "/bin/sh=/bin/sh",
            "/bin/cp=/bin/cp",
            "/bin/sync=/bin/sync",
        ],
    )
    .await?;
    let [copy] = blocks(PAGE, "Copy the records")?;
    let [release, start] = blocks(PAGE, "Switch to the new volume")?;
    let [_, bind] = blocks("docs/repair/recover.md", "Without the plugin")?;
    let [delete] = blocks(PAGE, "Delete the old volume")?;
    let commands = [copy, release, bind, start, delete]
        .join("\n")
        .replace("orders", "x")
        .replace("fast-ssd", "rivven-node-disk")
        .replace("20Gi", "320Mi")
        .replace("--timeout=24h", "--timeout=5m")
        .replace("docker.io/library/debian:stable-slim", IMAGE);
    ensure!(commands.contains(IMAGE), "the page names another image");
    place.shell(&commands).await?;
    grown(&place, "320Mi").await?;
    let claim = json!(
        place
            .get::<PersistentVolumeClaim>("data-rivven-x-0")
            .await?
    );
    ensure!(claim["spec"]["storageClassName"] == "rivven-node-disk");

    place.resize("x", "384Mi").await?;
    grown(&place, "384Mi").await?;
    place
        .publish("rivven-x-0", "orders", sent[90..].to_vec())
        .await?;
    let read = place.records("rivven-x-0", "orders").await?;
    println!(
        "a moved volume: {} acknowledged, {} read",
        sent.len(),
        read.len()
    );
    ensure!(read == sent, "{read:?}");
    let volume = &claim["spec"]["volumeName"];
    let policy = json!({ "spec": { "persistentVolumeReclaimPolicy": "Delete" } });
    place
        .shell(&format!("kubectl patch pv {volume} -p '{policy}'"))
        .await?;
    place.done().await
}

async fn read(client: &mut Client) -> Result<usize> {
    Ok(client.consume("orders", 0, 0, 1000).await?.len())
}

/// A record for filling a disk: its number, padded to `LARGE`.
fn large(number: u64) -> Vec<u8> {
    sized(number, LARGE)
}

fn sized(number: u64, size: usize) -> Vec<u8> {
    let mut value = format!("{number} ").into_bytes();
    value.resize(size, b'.');
    value
}

#[tokio::test]
async fn a_full_volume_grows_automatically_and_takes_records_again_in_the_same_pod() -> Result<()> {
    let place = Place::new("full").await?;
    place.ready_cluster("x").await?;
    place.ready_topic("orders", 1).await?;
    let mut connection = place.connect("rivven-x-0").await?;
    let mut acknowledged = Vec::new();
    let before = place.pods("x").await?;
    // The trimmer frees some space after the first refusal, so this retries like a producer.
    let fill = async {
        loop {
            let number = acknowledged.len() as u64;
            match quota::publish(&mut connection, "orders", None, large(number)).await {
                Ok(_) => acknowledged.push(number),
                Err(error) if error.to_string().contains("disk is full") => {
                    if place.status("x").await?.reason.as_deref() == Some("WritesRefused") {
                        return anyhow::Ok(());
                    }
                    tokio::time::sleep(Duration::from_millis(500)).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
    };
    tokio::time::timeout(Duration::from_mins(8), fill)
        .await
        .context("the disk is never reported as full")??;
    println!("{}", place.status("x").await?.message.unwrap_or_default());
    println!(
        "disk full after {} records of {} KiB",
        acknowledged.len(),
        LARGE >> 10
    );

    // Enabled only now, because the volume would otherwise grow before it is full.
    place
        .change(
            "x",
            json!({ "storage": { "autoExpand": { "max": "640Mi" } } }),
        )
        .await?;
    grown(&place, "640Mi").await?;
    for _ in 0..10 {
        let number = acknowledged.len() as u64;
        quota::publish(&mut connection, "orders", None, large(number)).await?;
        acknowledged.push(number);
    }
    ensure!(place.pods("x").await? == before, "the broker was stopped");
    // Records that follow a torn one would be lost at this restart.
    place
        .annotate::<RivvenCluster>("x", annotations::RESTARTED_AT.key, "now")
        .await?;
    place.restarted("x", &before).await?;
    let mut connection = place.connect("rivven-x-0").await?;
    let (mut read, mut next) = (Vec::new(), 0);
    loop {
        let batch = quota::consume(&mut connection, "orders", next, 8).await?;
        if batch.is_empty() {
            break;
        }
        for message in batch {
            next = message.offset + 1;
            let text = String::from_utf8_lossy(&message.value);
            read.push(text.split(' ').next().context("a number")?.parse::<u64>()?);
        }
    }
    println!(
        "a full disk grown: {} acknowledged, {} read",
        acknowledged.len(),
        read.len()
    );
    ensure!(read == acknowledged, "in order and complete");
    place.done().await
}

#[tokio::test]
async fn a_filling_disk_is_reported_and_grows_automatically_if_enabled() -> Result<()> {
    let place = Place::with_operator("filling", &["volumeFigures.enabled=true"]).await?;
    // XFS preallocates up to the next power of two, so one large segment would take the whole disk.
    let config = json!({ "logSegmentBytes": 29 << 20 });
    // All nodes share one address, and only the first kubelet listens on the default port.
    place
        .cluster(
            "x",
            json!({ "nodeSelector": { "kubernetes.io/hostname": "node-1" }, "storage": { "size": "640Mi" }, "config": config }),
        )
        .await?;
    place.cluster_is("x", Phase::Ready).await?;
    place.ready_topic("orders", 1).await?;
    let used = async || -> Result<Option<u64>> {
        let mut volumes = place
            .status("x")
            .await?
            .brokers
            .into_iter()
            .filter_map(|broker| broker.volume?.used);
        Ok(volumes.find_map(|used| used.trim_end_matches('%').parse().ok()))
    };
    let filling = async || -> Result<Option<String>> {
        let conditions = place.status("x").await?.conditions;
        Ok(conditions
            .into_iter()
            .find(|condition| condition.type_ == "VolumesFilling")
            .map(|is| is.status))
    };
    let empty = wait::patiently("a first figure", || async { used().await }).await?;
    ensure!(
        filling().await?.as_deref() == Some("False"),
        "{:?}",
        place.status("x").await?.conditions
    );

    // Write 428 of the 576 MiB that the file system holds beside its log, so that usage is
    // over 80 % and the proxy's reserve stays free. Use few records, because each is synced twice.
    let (records, size) = (214, 2 << 20);
    let mut connection = place.connect("rivven-x-0").await?;
    let began = Instant::now();
    for number in 0..records {
        // The write-ahead log and preallocated blocks can take the reserve for a while.
        while let Err(error) =
            quota::publish(&mut connection, "orders", None, sized(number, size)).await
        {
            ensure!(
                error.to_string().contains("DISK_FULL")
                    && began.elapsed() < Duration::from_mins(12),
                "record {number}: {error}"
            );
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
    println!(
        "a disk that fills: {records} records of {} MiB in {:.0} s",
        size >> 20,
        began.elapsed().as_secs_f64()
    );
    let began = Instant::now();
    wait::patiently("VolumesFilling", || async {
        Ok(filling().await?.filter(|status| status == "True"))
    })
    .await?;
    let full = used().await?.context("a figure")?;
    println!(
        "a disk that fills: from {empty} % to {full} %, told after {:.0} s",
        began.elapsed().as_secs_f64()
    );
    ensure!(full >= 80 && empty < full, "{empty} {full}");

    place
        .change(
            "x",
            json!({ "storage": { "autoExpand": { "atPercent": 80, "max": "1Gi" } } }),
        )
        .await?;
    grown(&place, "1Gi").await?;
    wait::patiently("room again", || async {
        Ok(filling().await?.filter(|status| status == "False"))
    })
    .await?;
    let cluster = place.get::<RivvenCluster>("x").await?;
    ensure!(
        cluster.spec.storage.size == "640Mi",
        "the spec is its user's: {}",
        cluster.spec.storage.size
    );
    let bounds = place.bounds("rivven-x-0", "orders").await?;
    ensure!(bounds == (0, records), "every record is there: {bounds:?}");
    place.done().await
}
