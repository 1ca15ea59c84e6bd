//! Runs at the same time do not harm each other, also if one is killed or stalls.

use std::fs;
use std::time::Duration;

use chrono::TimeDelta;
use futures::future::join_all;
use rivven_test_support::process::{Process, Signal};
use rivven_test_support::wait::in_time;
use tempfile::tempdir;
use tokio::time::sleep;

use crate::broker::Released;
use crate::cli::{Site, publish, shop};
use crate::made::{add, noise, records};

#[tokio::test]
async fn schedules_that_start_together_each_get_a_whole_restore_point() {
    let (site, broker) = (Site::new(), shop().await);
    for _ in 0..5 {
        let runs = ["a", "b", "c"].map(async |name| {
            publish(&broker, "orders", 1).await;
            site.create(&broker, &format!("--backup-name {name} --keep-last 1"))
                .await
        });
        for result in join_all(runs).await {
            assert!(result["protected"].is_null(), "{result}");
            let point = result["point"].as_str().unwrap();
            site.read(&format!("verify --point {point}")).await.ok();
        }
    }
}

/// Starts a backup of `audit` and `large`, and stops its process when it has saved a part of `large`.
async fn stalled_backup(site: &Site) -> (Released, Process) {
    let topics = [
        ("audit", vec![records(0..3)]),
        ("large", vec![(0..1700).map(noise).collect()]),
    ];
    let broker = Released::with(&topics).await;
    site.create(&broker, "--topics audit").await;
    let run = site.spawn(&(site.creation(&broker.address) + " --backup-name slow"));
    let saving = async {
        while site.files(".avro").len() < 2 {
            sleep(Duration::from_millis(2)).await;
        }
    };
    in_time(saving).await;
    run.signal(Signal::STOP);
    (broker, run)
}

/// Lets a stalled backup continue, and returns whether it succeeds.
async fn resume(mut run: Process) -> bool {
    run.signal(Signal::CONT);
    run.exit_code().await == Some(0)
}

#[tokio::test]
async fn a_stalled_backup_survives_the_pruning_of_files_that_it_builds_on() {
    let site = Site::new();
    let (broker, slow) = stalled_backup(&site).await;
    let uploaded = site.files(".avro").remove(1);
    publish(&broker, "audit", 1).await;
    site.create(&broker, "--topics audit --keep-last 1").await;
    assert!(uploaded.exists());
    assert!(resume(slow).await);
    site.read("verify").await.ok();
}

#[tokio::test]
async fn a_backup_never_joins_the_records_of_two_brokers() {
    let site = Site::new();
    let (broker, slow) = stalled_backup(&site).await;
    let _empty = Released::start_at(tempdir().unwrap(), broker.lose()).await;
    // It succeeds only if it had read everything before it was stopped.
    let succeeded = resume(slow).await;
    assert_eq!(site.points().await.len(), 1 + usize::from(succeeded));
}

#[tokio::test]
async fn a_backup_avoids_the_files_that_a_stalled_prune_will_delete() {
    let (site, broker) = (Site::new(), shop().await);
    site.create(&broker, "").await;
    let file = site.files(".avro").remove(0);
    fs::remove_file(&site.files(".json")[0]).unwrap();
    fs::create_dir_all(site.path().join("runs")).unwrap();
    let announced = file.strip_prefix(site.path()).unwrap().to_str().unwrap();
    fs::write(
        site.path().join("runs/20260101T000000Z.1.deleting"),
        announced,
    )
    .unwrap();
    site.create(&broker, "").await;
    fs::remove_file(file).unwrap();
    assert_eq!(site.read("verify").await.ok()["records"], 5);
}

#[tokio::test]
async fn a_backup_that_outlasts_a_rebuild_causes_no_false_loss() {
    let site = Site::new();
    let (broker, slow) = stalled_backup(&site).await;
    site.create(&broker, "").await;
    let (broker, _) = site.rebuild(broker, "").await;
    assert!(resume(slow).await);
    let result = site.create(&broker, "").await;
    assert!(
        result["gaps"] == 0 && result["protected"].is_null(),
        "{result}"
    );
}

#[tokio::test]
async fn a_slow_backup_that_gets_the_later_name_hides_no_record() {
    let site = Site::new();
    // After this point, runs compete for the next name as if they began in the same second.
    add(&site.archive(), &[], TimeDelta::minutes(-4)).await;
    let (broker, slow) = stalled_backup(&site).await;
    publish(&broker, "audit", 1).await;
    site.follow(&broker.address, 1).await.caught_up().await;
    site.create(&broker, "").await;
    assert!(resume(slow).await);
    assert_eq!(site.restore("--topics audit").await["records"], 4);
}
