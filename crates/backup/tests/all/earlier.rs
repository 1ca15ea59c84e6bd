//! An archive that an earlier release wrote stays readable, and is continued.
//!
//! `rivven-backup` of commit 7ec88da wrote `tests/data/format-2`, from a broker 0.0.22 with the topics
//! `orders` and `payments` of one partition each. `rivven-operator exchange` published the values
//! `orders 0` to `orders 2` and `payments 0` to `payments 1` before the first `create`, and `orders 3`,
//! `orders 4` and `payments 2` before the second. Never write it again with a later release.

use std::fs;
use std::path::Path;

use crate::broker::Released;
use crate::cli::{Site, publish};
use crate::files::files;

fn site_with(fixture: &str) -> Site {
    let site = Site::new();
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/data")
        .join(fixture);
    for file in files(&folder, "") {
        let copy = site.path().join(file.strip_prefix(&folder).unwrap());
        fs::create_dir_all(copy.parent().unwrap()).unwrap();
        fs::copy(&file, copy).unwrap();
    }
    site
}

/// Asserts that a broker has exactly the first so many records of the fixture's topics.
async fn assert_has(broker: &Released, orders: u64, payments: u64) {
    let everything = broker.everything().await;
    assert_eq!(everything.len(), 2, "{everything:?}");
    for (topic, count) in [("orders", orders), ("payments", payments)] {
        let (bounds, records) = &everything[&(topic.to_owned(), 0)];
        assert_eq!(*bounds, (0, count), "{topic}");
        let found = records.iter().map(|it| (it.offset, it.value.to_vec()));
        let expected = (0..count).map(|offset| (offset, format!("{topic} {offset}").into_bytes()));
        assert!(found.eq(expected), "{records:?}");
    }
}

#[tokio::test]
async fn an_archive_of_format_2_is_verified_restored_and_continued() {
    let site = site_with("format-2");
    let points = site.points().await;
    assert_eq!(
        points.len(),
        2,
        "tests/data/format-2 has two restore points"
    );
    let first = format!("--point {}", points[0]);
    site.read("verify").await.ok();
    assert_has(&site.restored(&first).await, 3, 2).await;
    let broker = site.restored("").await;
    assert_has(&broker, 5, 3).await;

    publish(&broker, "orders", 2).await;
    let result = site.create(&broker, "").await;
    assert!(
        result["records"] == 10 && result["gaps"] == 0 && result["protected"].is_null(),
        "{result}"
    );
    let newest = site.archive().point(None).await.unwrap();
    assert_eq!(
        newest.topics["orders"].partitions[0].epoch, 0,
        "the old files are continued"
    );
    site.read("verify").await.ok();
    site.assert_restores(&broker).await;
    assert_has(&site.restored(&first).await, 3, 2).await;
}

/// Commit 5f99af2 wrote `tests/data/some-topics`: a restore point of `orders`, `payments` and a
/// checkpoint with one record each, then one of `orders` alone, and a journal with a second order.
#[tokio::test]
async fn an_archive_of_some_topics_without_their_checkpoints_is_rebuilt() {
    let site = site_with("some-topics");
    site.read("verify").await.ok();
    let rebuilt = site.restore("--rebuild").await;
    assert!(
        rebuilt["records"] == 4 && rebuilt["leftOut"].is_null(),
        "{rebuilt}"
    );

    let site = site_with("some-topics");
    fs::remove_file(site.files(".json").into_iter().min().unwrap()).unwrap();
    let rebuilt = site.restore("--rebuild").await;
    assert_eq!(rebuilt["records"], 2);
    assert_eq!(
        rebuilt["leftOut"],
        "any topic that the backup did not select"
    );
}
