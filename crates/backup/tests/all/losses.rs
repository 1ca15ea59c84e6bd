//! A backup deletes only its own files, and never the last copy of lost records.

use std::fs;
use std::time::SystemTime;

use chrono::Duration;
use rivven_backup::archive::Archive;
use rivven_backup::keep::{Keep, prune};
use rivven_backup::loss;
use serde_json::{Value, json};

use crate::broker::Released;
use crate::cli::Site;
use crate::made::{add, orders, records};

const LAST: Keep = Keep {
    keep_last: Some(1),
    keep_days: None,
};

async fn back_up(site: &Site, broker: &Released, more: &str) -> Value {
    let options = format!("--keep-last 1 -o json {more}");
    let outcome = site.try_create(broker, &options).await;
    outcome.ok();
    outcome.stdout.parse().unwrap()
}

/// Adds a restore point of yesterday with five orders. Returns the archive and its name.
async fn yesterday(site: &Site) -> (Archive, String) {
    let topics = [
        ("orders", vec![records(0..5)]),
        ("audit", vec![records(0..2)]),
    ];
    let point = add(&site.archive(), &topics, Duration::days(1)).await;
    (site.archive(), point)
}

#[tokio::test]
async fn the_restore_point_before_a_loss_stays_until_the_loss_is_confirmed() {
    // No topic; an empty one; one that producers have filled in part, and beyond what was saved.
    for written in [None, Some(0), Some(2), Some(9)] {
        let site = Site::anonymous();
        let (archive, before) = yesterday(&site).await;
        let empty = Released::empty().await;
        let mut client = empty.connect().await;
        if let Some(written) = written {
            client.create_topic("orders", 1).await.unwrap();
            for record in records(0..written) {
                client.publish("orders", 0, vec![record]).await.unwrap();
            }
        }
        for _ in 0..3 {
            let result = back_up(&site, &empty, "").await;
            assert_eq!(result["protected"], json!([before]), "{written:?}");
            assert_eq!(
                archive.points().await.unwrap().len(),
                2,
                "the others expire"
            );
        }
        let verified = site.read(&format!("verify -o json --point {before}")).await;
        verified.ok();
        assert_eq!(verified.stdout.parse::<Value>().unwrap()["records"], 7);

        if written.is_none() {
            let confirm = format!("confirm-loss --point {before}");
            site.read(&confirm).await.ok();
            back_up(&site, &empty, "").await;
        } else {
            back_up(&site, &empty, &format!("--confirm-loss {before}")).await;
        }
        assert!(!archive.points().await.unwrap().contains(&before));
        assert_eq!(fs::read_dir(site.path().join("losses")).unwrap().count(), 0);
    }
}

#[tokio::test]
async fn expired_records_a_deleted_topic_and_another_choice_of_topics_are_no_loss() {
    let site = Site::anonymous();
    let (archive, _) = yesterday(&site).await;
    let topics = [
        ("orders", vec![records(8..9)]),
        ("other", vec![records(0..1)]),
    ];
    let broker = Released::with(&topics).await;
    for topics in ["orders", "other"] {
        let result = back_up(&site, &broker, &format!("--topics {topics}")).await;
        assert!(result["protected"].is_null(), "{result}");
        assert_eq!(archive.points().await.unwrap().len(), 1);
    }
}

#[tokio::test]
async fn a_loss_in_an_archive_without_markers_is_found_before_pruning() {
    let site = Site::anonymous();
    let (archive, before) = yesterday(&site).await;
    for (hours, end) in [(3, 0), (2, 6), (1, 7)] {
        add(&archive, &orders(records(0..end)), Duration::hours(hours)).await;
    }
    for _ in 0..2 {
        assert_eq!(prune(&archive, LAST).await.unwrap().kept.len(), 2);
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
    let (archive, point) = yesterday(&site).await;
    assert_eq!(prune(&archive, LAST).await.unwrap().kept, [point]);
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
