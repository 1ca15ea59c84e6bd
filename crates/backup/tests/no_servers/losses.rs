//! A backup deletes only its own files, and never the last copy of lost records.

use std::fs;
use std::time::SystemTime;

use chrono::Duration;
use rivven_backup::state::loss;
use serde_json::json;

use crate::cli::{Site, choices, yesterday};
use crate::made::{add, orders, records};

#[tokio::test]
async fn a_loss_in_an_archive_without_markers_is_found_before_pruning() {
    let site = Site::anonymous();
    let (archive, before) = yesterday(&site).await;
    for (hours, end) in [(3, 0), (2, 6), (1, 7)] {
        add(&archive, &orders(records(0..end)), Duration::hours(hours)).await;
    }
    for _ in 0..2 {
        let pruned = site.read("prune -o json --keep-last 1").await.json();
        assert_eq!(pruned["kept"].as_array().unwrap().len(), 2);
        assert_eq!(loss::protected(&archive).await.unwrap(), [before.as_str()]);
    }
}

#[tokio::test]
async fn files_of_others_are_never_deleted() {
    let site = Site::anonymous();
    let theirs = [
        "data/customers.csv",
        "data/theirs/draft#1",
        "data/orders/0/0/0-5-5-export-1.avro",
        "points/1.json",
        "points/z.json",
        "points/map#2",
        "losses/2025.lost",
    ];
    let theirs = theirs.map(|path| site.path().join(path));
    for path in &theirs {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::File::create(path)
            .unwrap()
            .set_modified(SystemTime::UNIX_EPOCH)
            .unwrap();
    }
    let (_, point) = yesterday(&site).await;
    let pruned = site.read("prune -o json --keep-last 1").await.json();
    assert_eq!(pruned["kept"], json!([point]));
    for path in &theirs {
        assert!(path.exists(), "{}", path.display());
    }
}

#[tokio::test]
async fn impossible_and_huge_restore_points_are_reported_as_damaged() {
    let site = Site::anonymous();
    let (archive, name) = yesterday(&site).await;
    let file = site.path().join(format!("points/{name}.json"));
    let mut point = archive.point(None).await.unwrap();
    point.topics.get_mut("orders").unwrap().partitions[0].start = 6;
    fs::write(&file, point.write().unwrap()).unwrap();
    let error = archive.point(None).await.unwrap_err().to_string();
    assert!(error.contains("is damaged"), "{error}");
    fs::File::create(file).unwrap().set_len(1 << 30).unwrap();
    let error = archive.point(None).await.unwrap_err().to_string();
    assert!(error.contains("larger than 64 MiB"), "{error}");
}

/// Five orders and two other records were lost, and then one order was saved. Returns the protected restore point.
async fn add_loss(site: &Site) -> String {
    let (archive, before) = yesterday(site).await;
    add(&archive, &orders(records(0..1)), Duration::hours(1)).await;
    site.read("prune --keep-last 1").await.ok();
    before
}

#[tokio::test]
async fn a_restore_without_a_time_is_refused_until_the_loss_is_confirmed() {
    let site = Site::anonymous();
    let before = add_loss(&site).await;
    let (volume, outcome) = site.volume("").await;
    let [earlier, newest] = choices(outcome);
    assert_eq!(fs::read_dir(volume).unwrap().count(), 0);
    assert_eq!(site.restore(&earlier).await["records"], 7);
    assert_eq!(site.restore(&newest).await["records"], 1);
    // It is refused before it connects.
    for options in ["--target 127.0.0.1:1", "--target 127.0.0.1:1 --dry-run"] {
        choices(site.read(&format!("restore {options}")).await);
    }
    choices(site.try_restore("--rebuild").await);

    site.read(&format!("confirm-loss --point {before}"))
        .await
        .ok();
    assert_eq!(site.restore("").await["records"], 1);
}

#[tokio::test]
async fn a_volume_that_was_written_before_a_loss_stays_finished() {
    let site = Site::anonymous();
    yesterday(&site).await;
    let (volume, outcome) = site.volume("").await;
    add_loss(&site).await;
    let again = format!("restore --volume {}", volume.path().display());
    assert_eq!(site.read(&again).await.ok(), outcome.ok());
    choices(site.try_restore("").await);
}
