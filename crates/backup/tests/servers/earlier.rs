//! An archive that an earlier release wrote stays readable, and is continued.
//!
//! `rivven-backup` of commit 7ec88da wrote `tests/data/format-2`, from a broker 0.0.22 with the topics
//! `orders` and `payments` of one partition each. `rivven-operator exchange` published the values
//! `orders 0` to `orders 2` and `payments 0` to `payments 1` before the first `create`, and `orders 3`,
//! `orders 4` and `payments 2` before the second. Never write it again with a later release.

use crate::broker::Released;
use crate::cli::publish;
use crate::cli::site_with;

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
