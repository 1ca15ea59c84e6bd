//! A backup deletes only its own files, and never the last copy of lost records.

use std::fs;
use std::time::SystemTime;

use chrono::Duration;
use rivven_backup::state::loss;
use serde_json::json;

use crate::cli::Site;
use crate::cli::yesterday;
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
