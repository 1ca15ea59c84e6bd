//! The released broker loses its pod, claim or volume under load, and the operator rebuilds it.
//! `RIVVEN_DEPTH=search cargo xtask e2e rebuild::` draws further losses at random.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chrono::{DateTime, Utc};
use rivven_client::Client;
use rivven_e2e::commands::blocks;
use rivven_e2e::{Place, broker, wait};
use rivven_operator::api::{Phase, RivvenBackup, RivvenCluster, RivvenTopic};
use rivven_test_support::bounds;
use rivven_test_support::depth;
use rivven_test_support::seed::seed;
use serde_json::{Value, json};
use tokio::time::timeout;

const BROKER: &str = "rivven-x-0";
/// Allows for the continuous backup's one-second interval, plus an upload.
const MAX_LOSS_MS: i64 = 10_000;
/// The objects that each kind of loss deletes in addition to the pod.
const LOSSES: [&str; 3] = [
    "",
    "pvc/data-rivven-x-0",
    "pvc/data-rivven-x-0 pv/$(kubectl get pvc data-rivven-x-0 -o jsonpath={.spec.volumeName})",
];

/// The value of each acknowledged record and the time of its acknowledgement, by offset.
type Ledger = BTreeMap<u64, (String, DateTime<Utc>)>;

/// Returns whether the broker has acknowledged the record.
async fn publish(client: &mut Client, ledger: &mut Ledger) -> bool {
    let value = Utc::now().to_rfc3339();
    let request = client.publish_to_partition("orders", 0, None::<Vec<u8>>, value.clone());
    let Ok(Ok(offset)) = timeout(Duration::from_secs(30), request).await else {
        return false;
    };
    ledger.insert(offset, (value, Utc::now()));
    true
}

/// Publishes until the broker is gone.
async fn produce(mut client: Client, mut ledger: Ledger) -> Result<Ledger> {
    while publish(&mut client, &mut ledger).await {}
    Ok(ledger)
}

async fn consume(place: &Place, mut offset: u64) -> Result<BTreeMap<u64, String>> {
    let (mut client, mut records) = (place.connect(BROKER).await?, BTreeMap::new());
    loop {
        let batch = client.consume("orders", 0, offset, 1000).await?;
        let Some(last) = batch.last() else {
            return Ok(records);
        };
        offset = last.offset + 1;
        records.extend(batch.iter().map(|record| {
            (
                record.offset,
                String::from_utf8_lossy(&record.value).into_owned(),
            )
        }));
    }
}

/// Queries the continuous backup directly, because its status is written only once a minute.
async fn saved_until(place: &Place) -> Option<DateTime<Utc>> {
    let status = place
        .http("deployment/rivven-backup-quickstart", 9191, "/")
        .await
        .ok()?;
    serde_json::from_str::<Value>(&status).ok()?["recoverableUntil"]
        .as_str()?
        .parse()
        .ok()
}

/// Deletes `objects` once the backup has saved new records. Returns the time up to which it had saved.
async fn lose(place: &Place, objects: &str, delay: Duration) -> Result<DateTime<Utc>> {
    let loaded = Utc::now() + Duration::from_secs(2);
    let saved = wait::until("new records saved", || async {
        Ok(saved_until(place).await.filter(|until| *until > loaded))
    })
    .await?;
    // Hit an arbitrary point of the continuous backup's interval.
    tokio::time::sleep(delay).await;
    place
        .shell(&format!(
            "kubectl delete --wait=false {objects} pod/{BROKER}"
        ))
        .await?;
    // The broker may have exited already.
    let _ = broker::kill(place, BROKER).await;
    Ok(saved)
}

/// Waits until the cluster is Ready, and the messages of its conditions about a rebuild satisfy `holds`.
async fn rebuild_warnings(place: &Place, what: &str, holds: fn(&str) -> bool) -> Result<()> {
    let look = |cluster: Option<RivvenCluster>| {
        let status = cluster?.status?;
        let conditions = status.conditions.iter();
        let warnings = conditions.filter(|it| it.type_.starts_with("Rebuild"));
        let text: String = warnings.map(|it| it.message.as_str()).collect();
        (status.phase == Some(Phase::Ready) && holds(&text)).then_some(())
    };
    wait::watched(what, &place.api(), "x", look).await
}

async fn lose_and_rebuild(place: &Place) -> Result<()> {
    place.lose_claim("x").await?;
    place.cluster_reports("x", "VolumeLost").await?;
    place.shell("kubectl rivven rebuild x").await.map(drop)
}

#[tokio::test]
async fn a_recreated_cluster_warns_and_is_rebuilt_as_its_status_says() -> Result<()> {
    const TAKE_OVER: &str = "rivven.io/take-over-archive";
    let place = Place::new("recreated").await?;
    let spec = |size: &str| json!({ "storage": { "size": size, "rebuild": { "backupRef": { "name": "quickstart" } } } });
    place.cluster("x", spec("400Mi")).await?;
    place.ready_topic("orders", 1).await?;
    place
        .publish(BROKER, "orders", (0..50).map(|nth| format!("order {nth}")))
        .await?;
    let written = consume(&place, 0).await?;
    ensure!(written.len() == 50);
    place.backup("x").await?;
    let continuous = json!({ "spec": { "continuous": { "intervalSeconds": 1 } } });
    place
        .patch::<RivvenBackup>("quickstart", continuous)
        .await?;
    rebuild_warnings(&place, "prepared", str::is_empty).await?;

    // The new manifest asks for less than the adopted volume has.
    place.delete_cluster("x").await?;
    place.cluster("x", spec("320Mi")).await?;
    place
        .annotate::<RivvenCluster>("x", "rivven.io/adopt-volumes", "true")
        .await?;
    place
        .annotate::<RivvenTopic>("orders", "rivven.io/adopt", "true")
        .await?;
    rebuild_warnings(&place, "a warning", |it| it.contains(TAKE_OVER)).await?;
    place.as_wanted("x").await?;
    place.topic_is("orders", Phase::Ready).await?;

    // The user has not heeded the warning.
    lose_and_rebuild(&place).await?;
    let failed = place.cluster_reports("x", "RestoreFailed").await?;
    let message = failed.message.context("a message")?;
    let advised = message.split(' ').find(|it| it.starts_with(TAKE_OVER));
    let annotation = advised.with_context(|| message.clone())?;
    place
        .shell(&format!(
            "kubectl annotate rivvenbackup quickstart {annotation}"
        ))
        .await?;
    place.cluster_reports("x", "RecordsLost").await?;
    place.topic_is("orders", Phase::Ready).await?;

    let read = consume(&place, 0).await?;
    println!(
        "a recreated cluster: {} written, {} read",
        written.len(),
        read.len()
    );
    ensure!(read == written, "{read:?}");
    let size = "kubectl get pvc data-rivven-x-0 -o jsonpath={.spec.resources.requests.storage}";
    let size = place.shell(size).await?;
    ensure!(size == "400Mi", "{size}");
    rebuild_warnings(&place, "prepared again", str::is_empty).await?;
    place.done().await
}

/// Changes a byte in each file of a topic, on the node's volume with the archive.
async fn damage(place: &Place, topic: &str) -> Result<()> {
    let volume = "kubectl get pv $(kubectl get pvc backups -o jsonpath={.spec.volumeName}) -o jsonpath={.spec.local.path}";
    let folder = format!("{}/quickstart/data/{topic}/0/0", place.shell(volume).await?);
    for file in std::fs::read_dir(&folder).context(folder)? {
        let path = file?.path();
        let mut content = std::fs::read(&path)?;
        content[100] ^= 1;
        std::fs::write(path, content)?;
    }
    Ok(())
}

#[tokio::test]
async fn one_damaged_file_is_repaired_and_another_is_passed_in_a_rebuild() -> Result<()> {
    let place = Place::new("damaged").await?;
    let rebuild = json!({ "backupRef": { "name": "quickstart" } });
    place
        .cluster("x", json!({ "storage": { "rebuild": rebuild } }))
        .await?;
    for topic in ["orders", "logs"] {
        place.ready_topic(topic, 1).await?;
        place
            .publish(BROKER, topic, (0..20).map(|nth| format!("{topic} {nth}")))
            .await?;
    }
    let written = consume(&place, 0).await?;
    place.backup("x").await?;
    rebuild_warnings(&place, "prepared", str::is_empty).await?;
    place
        .shell("kubectl wait --for=condition=Ready rivvenbackup/quickstart --timeout=3m")
        .await?;
    let back_up = async |expected: &str| {
        // The plugin refuses while the Job of an earlier run has not ended.
        wait::until("another backup", || async {
            Ok(place.shell("kubectl rivven backup quickstart").await.ok())
        })
        .await?;
        let look = |backup: Option<RivvenBackup>| {
            let mut messages = backup?.status?.conditions.into_iter().map(|it| it.message);
            messages.find(|it| it.contains(expected))
        };
        wait::watched(expected, &place.api(), "quickstart", look).await
    };

    damage(&place, "orders").await?;
    println!(
        "{}",
        back_up("saved records again, because data/orders/0").await?
    );

    damage(&place, "logs").await?;
    lose_and_rebuild(&place).await?;
    let failed = place.cluster_reports("x", "RestoreFailed").await?;
    let message = failed.message.context("a message")?;
    println!("{message}");
    ensure!(message.contains("logs/0 from offset 0 to 19: data/logs/0"));
    let id = message
        .split([' ', '='])
        .find(|it| it.starts_with("files-"))
        .context("an id")?;
    let [confirm] = blocks("docs/protect/restore.md", "Pass damaged files")?;
    place
        .shell(&confirm.replace("orders", "x").replace("ID", id))
        .await?;

    let status = place.cluster_reports("x", "RecordsLost").await?;
    let loss = status
        .conditions
        .iter()
        .find(|it| it.type_ == "RecordsLost");
    let loss = &loss.context("the condition")?.message;
    println!("{loss}");
    ensure!(
        loss.contains("logs/0 from offset 0 to 19") && loss.contains("deleted keys can return")
    );
    place.topic_is("orders", Phase::Ready).await?;
    ensure!(consume(&place, 0).await? == written);

    // The passed file was reported by the cluster, so the backup does not report it again.
    let last_success = "kubectl get rivvenbackup quickstart -o jsonpath={.status.lastSuccess}";
    let before = place.shell(last_success).await?;
    back_up("are saved").await?;
    wait::until("the result of that backup", || async {
        Ok((place.shell(last_success).await? != before).then_some(()))
    })
    .await?;
    let report =
        "kubectl get rivvenbackup quickstart -o jsonpath={.status.reason}{.status.confirmations}";
    ensure!(place.shell(report).await? == "AsWanted[]");
    place.done().await
}

mod benchmark {
    use super::*;

    #[tokio::test]
    async fn every_lost_volume_is_rebuilt_with_all_but_the_newest_records() -> Result<()> {
        let place = Place::new("rebuild").await?;
        let rebuild = json!({ "backupRef": { "name": "quickstart" }, "mode": "Automatic", "delaySeconds": 5 });
        place
            .cluster("x", json!({ "storage": { "rebuild": rebuild } }))
            .await?;
        place.topic("orders", "x", json!({})).await?;
        place.topic_is("orders", Phase::Ready).await?;
        place.backup("x").await?;
        place.shell(r#"kubectl patch rivvenbackup quickstart --type merge -p '{"spec":{"continuous":{"intervalSeconds":1}}}'"#).await?;

        let mut source = fastrand::Rng::with_seed(seed(1));
        let mut random = |below: u64| source.u64(..below);
        let drawn = (0..depth::size(0, 1, 18)).map(|_| random(3));
        let losses: Vec<_> = [1, 2].into_iter().chain(drawn).collect();
        let (mut kept, mut next, mut worst) = (BTreeMap::new(), 0, 0);
        for loss in &losses {
            place.as_wanted("x").await?;
            let before = place.pods("x").await?;
            let objects = LOSSES[usize::try_from(*loss)?];
            // The first record must be saved by the backup before the loss.
            let (mut client, mut ledger) = (place.connect(BROKER).await?, Ledger::new());
            ensure!(
                publish(&mut client, &mut ledger).await,
                "the first record was not acknowledged"
            );
            let (ledger, saved) = tokio::try_join!(
                produce(client, ledger),
                lose(&place, objects, Duration::from_millis(random(1000)))
            )?;
            place.restarted("x", &before).await?;

            let records = wait::until("the records", || async {
                Ok(consume(&place, 0).await.ok())
            })
            .await?;
            ensure!(
                kept.iter()
                    .all(|(offset, value)| records.get(offset) == Some(value)),
                "earlier records are missing"
            );
            let (first, (last, (_, ended))) = ledger
                .keys()
                .next()
                .zip(ledger.last_key_value())
                .context("no record was acknowledged")?;
            ensure!(*first >= next, "offset {first} was given out twice");
            // This consumer had read everything before the previous loss.
            ensure!(
                consume(&place, next).await?.contains_key(first),
                "a consumer skips new records"
            );
            let missing = ledger
                .iter()
                .filter(|(offset, (value, _))| records.get(offset) != Some(value));
            let missing: Vec<_> = missing.map(|(_, (_, at))| *at).collect();
            ensure!(
                missing.iter().all(|at| !objects.is_empty() && *at >= saved),
                "saved until {saved}, missing {missing:?}"
            );
            let age = missing
                .first()
                .map_or(0, |oldest| (*ended - *oldest).num_milliseconds());
            println!(
                "loss of kind {loss}: {} acknowledged, {} missing, of the last {age} ms",
                ledger.len(),
                missing.len()
            );
            // On a busy machine, `saved` bounds the loss.
            ensure!(
                age <= MAX_LOSS_MS || !bounds::are_exact(),
                "the last {age} ms are missing"
            );
            (kept, next, worst) = (records, last + 1, worst.max(age));
        }
        println!(
            "{} losses with an interval of 1 s: at worst the last {worst} ms are missing",
            losses.len()
        );

        let conditions = place.status("x").await?.conditions;
        ensure!(
            conditions
                .iter()
                .any(|it| it.type_ == "RecordsLost" && it.message.contains("orders/0")),
            "{conditions:?}"
        );
        let rehearsed = place
            .shell(
                "
        kubectl rivven confirm cluster/x RecordsLost
        kubectl rivven backup quickstart
        kubectl rivven rehearse x --timeout 6m
        kubectl wait rivvenbackup/quickstart --timeout=3m --for=jsonpath={.status.lastRehearsal}
        kubectl wait rivvenbackup/quickstart --timeout=3m --for=condition=Ready",
            )
            .await?;
        println!("{rehearsed}");
        place.done().await
    }
}
