//! Runs at the same time do not harm each other, also if one is killed or stalls.

use std::fs;
use std::process::Stdio;
use std::time::Duration;

use futures::future::join_all;
use rivven_backup::point::Groups;
use tempfile::tempdir;
use tokio::time::sleep;

use crate::broker::Released;
use crate::cli::{Site, broker_with, publish, shop, signal};
use crate::made::{add, noise, records};

#[tokio::test]
async fn schedules_that_start_together_each_get_a_whole_restore_point() {
    let (site, broker) = (Site::new(), shop().await);
    for _ in 0..5 {
        let runs = ["a", "b", "c"].map(async |name| {
            publish(&broker, "orders", 1).await;
            site.create(&broker, &format!("--backup-name {name} --keep-last 1"))
                .await
                .ok()
        });
        for result in join_all(runs).await {
            assert!(result["protected"].is_null(), "{result}");
            site.read(&format!(
                "verify --point {}",
                result["point"].as_str().unwrap()
            ))
            .await
            .ok();
        }
    }
}

/// Starts a backup of `audit` and `large`, and stops its process when it has saved a part of `large`.
async fn stalled_backup(site: &Site) -> (Released, tokio::process::Child) {
    let topics = [
        ("audit", vec![records(0..3)]),
        ("large", vec![(0..1700).map(noise).collect()]),
    ];
    let broker = broker_with(&topics, Groups::new()).await;
    site.create(&broker, "--topics audit").await.ok();
    let words = format!(
        "create --broker {} --output {} --backup-name slow",
        broker.address, site.url
    );
    let run = site.command(&words).stdout(Stdio::null()).spawn().unwrap();
    let saving = async {
        while site.files(".avro").len() < 2 {
            sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(Duration::from_mins(2), saving)
        .await
        .unwrap();
    signal(&run, "STOP").await;
    (broker, run)
}

#[tokio::test]
async fn a_stalled_backup_survives_the_pruning_of_files_that_it_builds_on() {
    let site = Site::new();
    let (broker, mut slow) = stalled_backup(&site).await;
    let uploaded = site.files(".avro").remove(1);
    publish(&broker, "audit", 1).await;
    site.create(&broker, "--topics audit --keep-last 1")
        .await
        .ok();
    assert!(uploaded.exists());
    signal(&slow, "CONT").await;
    assert!(slow.wait().await.unwrap().success());
    site.read("verify").await.ok();
}

#[tokio::test]
async fn a_backup_never_joins_the_records_of_two_brokers() {
    let site = Site::new();
    let (broker, mut slow) = stalled_backup(&site).await;
    let _empty = Released::start_at(tempdir().unwrap(), broker.lose().await).await;
    signal(&slow, "CONT").await;
    // It succeeds only if it had read everything before it was stopped.
    let succeeded = slow.wait().await.unwrap().success();
    assert_eq!(site.points().await.len(), 1 + usize::from(succeeded));
}

#[tokio::test]
async fn a_backup_avoids_the_files_that_a_stalled_prune_will_delete() {
    let (site, broker) = (Site::new(), shop().await);
    site.create(&broker, "").await.ok();
    let file = site.files(".avro").remove(0);
    fs::remove_file(&site.files(".json")[0]).unwrap();
    fs::create_dir_all(site.path().join("runs")).unwrap();
    let announced = file.strip_prefix(site.path()).unwrap().to_str().unwrap();
    fs::write(
        site.path().join("runs/20260101T000000Z.1.deleting"),
        announced,
    )
    .unwrap();
    site.create(&broker, "").await.ok();
    fs::remove_file(file).unwrap();
    assert_eq!(site.read("verify").await.ok()["records"], 5);
}

#[tokio::test]
async fn a_backup_that_outlasts_a_rebuild_causes_no_false_loss() {
    let site = Site::new();
    let (broker, mut slow) = stalled_backup(&site).await;
    site.create(&broker, "").await.ok();
    let (broker, _) = site.rebuild(broker, "").await;
    signal(&slow, "CONT").await;
    assert!(slow.wait().await.unwrap().success());
    let result = site.create(&broker, "").await.ok();
    assert!(
        result["gaps"] == 0 && result["protected"].is_null(),
        "{result}"
    );
}

#[tokio::test]
async fn a_slow_backup_that_gets_the_later_name_hides_no_record() {
    let site = Site::new();
    // After this point, runs compete for the next name as if they began in the same second.
    let soon = chrono::Utc::now() + Duration::from_mins(4);
    add(&site.archive(), &[], Groups::new(), 1, soon).await;
    let (broker, mut slow) = stalled_backup(&site).await;
    publish(&broker, "audit", 1).await;
    site.follow(&broker.address, 1).await.caught_up().await;
    site.create(&broker, "").await.ok();
    signal(&slow, "CONT").await;
    assert!(slow.wait().await.unwrap().success());
    assert_eq!(site.volume("--topics audit").await.1.ok()["records"], 4);
}
