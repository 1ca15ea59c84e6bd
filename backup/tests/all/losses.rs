//! A backup deletes only its own files, and never the last copy of lost records.

use std::fs;
use std::path::Path;
use std::time::SystemTime;

use chrono::{Duration, Utc};
use rivven_backup::archive::Archive;
use rivven_backup::keep::{Keep, prune};
use rivven_backup::loss;
use rivven_backup::point::Groups;
use serde_json::{Value, json};
use tempfile::tempdir;
use tokio::process::Command;

use crate::broker::Released;
use crate::made::{add, archive, records};
use crate::released::start_on;

const LAST: Keep = Keep {
    keep_last: Some(1),
    keep_days: None,
};

async fn run(args: &[&str]) -> Value {
    let program = env!("CARGO_BIN_EXE_rivven-backup");
    let output = Command::new(program)
        .args(args)
        .args(["-o", "json"])
        .output()
        .await
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

async fn back_up(broker: &Released, folder: &Path, more: &[&str]) -> Value {
    let args = [
        "create",
        "--broker",
        &broker.address,
        "--output",
        folder.to_str().unwrap(),
        "--keep-last",
        "1",
    ];
    run(&[&args, more].concat()).await
}

/// An archive of yesterday with five orders, and the name of its restore point.
async fn yesterday(folder: &Path) -> (Archive, String) {
    let archive = Archive::open(folder.to_str().unwrap()).unwrap();
    let topics = [
        ("orders", vec![records(0..5)]),
        ("audit", vec![records(0..2)]),
    ];
    let point = add(
        &archive,
        &topics,
        Groups::new(),
        10,
        Utc::now() - Duration::days(1),
    )
    .await;
    (archive, point)
}

#[tokio::test]
async fn the_restore_point_before_a_loss_stays_until_the_loss_is_confirmed() {
    // No topic; an empty one; one that producers have filled in part, and beyond what was saved.
    for written in [None, Some(0), Some(2), Some(9)] {
        let folder = tempdir().unwrap();
        let (archive, before) = yesterday(folder.path()).await;
        let empty = Released::start(tempdir().unwrap()).await;
        let mut client = empty.connect().await;
        if let Some(written) = written {
            client.create_topic("orders", 1).await.unwrap();
            for record in records(0..written) {
                client.publish("orders", 0, vec![record]).await.unwrap();
            }
        }
        for _ in 0..3 {
            let result = back_up(&empty, folder.path(), &[]).await;
            assert_eq!(result["protected"], json!([before]), "{written:?}");
            assert_eq!(
                archive.points().await.unwrap().len(),
                2,
                "the others expire"
            );
        }
        let point = [
            "--source",
            folder.path().to_str().unwrap(),
            "--point",
            &before,
        ];
        assert_eq!(run(&[&["verify"], &point[..]].concat()).await["records"], 7);

        if written.is_none() {
            run(&[&["confirm-loss"], &point[..]].concat()).await;
            back_up(&empty, folder.path(), &[]).await;
        } else {
            back_up(&empty, folder.path(), &["--confirm-loss", &before]).await;
        }
        assert!(!archive.points().await.unwrap().contains(&before));
        assert_eq!(
            fs::read_dir(folder.path().join("losses")).unwrap().count(),
            0
        );
    }
}

#[tokio::test]
async fn expired_records_a_deleted_topic_and_another_choice_of_topics_are_no_loss() {
    let folder = tempdir().unwrap();
    let (archive, _) = yesterday(folder.path()).await;
    let later = tempdir().unwrap();
    let topics = [
        ("orders", vec![records(8..9)]),
        ("other", vec![records(0..1)]),
    ];
    let broker = start_on(&self::archive(later.path(), &topics, Groups::new(), 10).await).await;
    for topics in ["orders", "other"] {
        let result = back_up(&broker, folder.path(), &["--topics", topics]).await;
        assert!(result["protected"].is_null(), "{result}");
        assert_eq!(archive.points().await.unwrap().len(), 1);
    }
}

#[tokio::test]
async fn a_loss_in_an_archive_without_markers_is_found_before_pruning() {
    let folder = tempdir().unwrap();
    let (archive, before) = yesterday(folder.path()).await;
    for (hours, end) in [(3, 0), (2, 6), (1, 7)] {
        let time = Utc::now() - Duration::hours(hours);
        add(
            &archive,
            &[("orders", vec![records(0..end)])],
            Groups::new(),
            10,
            time,
        )
        .await;
    }
    for _ in 0..2 {
        assert_eq!(prune(&archive, LAST).await.unwrap().kept.len(), 2);
        assert_eq!(loss::protected(&archive).await.unwrap(), [before.as_str()]);
    }
}

#[tokio::test]
async fn files_of_others_are_never_deleted() {
    let folder = tempdir().unwrap();
    let theirs = [
        "data/customers.csv",
        "data/theirs/draft#1",
        "data/orders/0/0/0-5-5-export-1.avro",
        "points/1.json",
        "points/z.json",
        "points/map#2",
        "losses/2025.lost",
    ];
    let theirs = theirs.map(|path| folder.path().join(path));
    for path in &theirs {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::File::create(path)
            .unwrap()
            .set_modified(SystemTime::UNIX_EPOCH)
            .unwrap();
    }
    let (archive, point) = yesterday(folder.path()).await;
    assert_eq!(prune(&archive, LAST).await.unwrap().kept, [point]);
    for path in &theirs {
        assert!(path.exists(), "{}", path.display());
    }
}

#[tokio::test]
async fn impossible_and_huge_restore_points_are_reported_as_damaged() {
    let folder = tempdir().unwrap();
    let (archive, name) = yesterday(folder.path()).await;
    let file = folder.path().join(format!("points/{name}.json"));
    let mut point = archive.point(None).await.unwrap();
    point.topics.get_mut("orders").unwrap().partitions[0].start = 6;
    fs::write(&file, point.write().unwrap()).unwrap();
    assert!(
        archive
            .point(None)
            .await
            .unwrap_err()
            .to_string()
            .contains("is damaged")
    );
    fs::File::create(file).unwrap().set_len(1 << 30).unwrap();
    assert!(
        archive
            .point(None)
            .await
            .unwrap_err()
            .to_string()
            .contains("larger than 64 MiB")
    );
}
