//! Archives that earlier releases wrote are restored and continued. `tests/data/README.md` describes them.

use std::fs;

use rivven_contract::canary;
use serde_json::json;

use crate::broker::Released;
use crate::cli::publish;
use crate::cli::site_with;
use crate::rebuilds::assert_backups_continue;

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

/// The values of a topic's records, with their offsets.
async fn values(broker: &Released, topic: &str) -> Vec<String> {
    let (_, records) = &broker.everything().await[&(topic.to_owned(), 0)];
    let with_values = records.iter().filter(|it| !it.value.is_empty());
    with_values
        .map(|it| format!("{}: {}", it.offset, String::from_utf8_lossy(&it.value)))
        .collect()
}

#[tokio::test]
async fn a_rebuilt_archive_is_restored_rebuilt_again_and_continued() {
    let orders = [
        "0: orders 0",
        "1: orders 1",
        "2: orders 2",
        "3: orders 3",
        "6250004: rebuilt",
        "6250005: followed",
    ];
    for fixture in ["c2af79fe-rebuilt", "f5a8e16f-rebuilt"] {
        let site = site_with(fixture);
        let replaced = site.restored("--superseded 0").await;
        assert_eq!(values(&replaced, "orders").await, ["4: late"]);

        let broker = site.restored("").await;
        assert_eq!(values(&broker, "orders").await, orders);
        assert_eq!(broker.committed("orders").await, Some(2));
        publish(&broker, "orders", 2).await;
        assert_backups_continue(&site, &broker).await;

        let (broker, _) = site.rebuild(broker, "").await;
        publish(&broker, "orders", 2).await;
        assert_backups_continue(&site, &broker).await;
    }
}

#[tokio::test]
async fn backups_report_a_stored_loss_with_its_times_until_it_is_confirmed() {
    for (fixture, point, until, noticed) in [
        (
            "c2af79fe-loss",
            "20270105T125304Z",
            "2027-01-05T12:53:04.169Z",
            None,
        ),
        (
            "f5a8e16f-loss",
            "20270105T125327Z",
            "2027-01-05T12:53:27.436Z",
            Some("2027-01-05T12:53:32.755Z"),
        ),
    ] {
        let site = site_with(fixture);
        let newest = site.points().await.pop().unwrap();
        let broker = site.restored(&format!("--point {newest}")).await;
        assert_eq!(values(&broker, "orders").await, ["0: emptied"]);
        publish(&broker, "orders", 9).await;
        let result = site.create(&broker, "--keep-last 1").await;
        assert_eq!(result["protected"], json!([point]), "{result}");
        assert_eq!(result["lossTimes"][point], until);
        assert_eq!(result["noticedTimes"][point], json!(noticed));
        assert_has(&site.restored(&format!("--until {until}")).await, 4, 2).await;

        site.create(&broker, &format!("--confirm-loss {point}"))
            .await;
        assert_backups_continue(&site, &broker).await;
    }
}

#[tokio::test]
async fn backups_report_stored_gaps_and_damage_under_the_same_id_until_it_is_confirmed() {
    for (fixture, id, orders) in [
        ("f5a8e16f-missed", "gap-1799153618607", &["9: orders 9"][..]),
        (
            "f5a8e16f-damage",
            "gap-1799153621633",
            &["0: orders 0", "1: orders 1", "2: orders 2"],
        ),
    ] {
        let site = site_with(fixture);
        let broker = site.restored("").await;
        assert_eq!(values(&broker, "orders").await, orders);
        publish(&broker, "orders", 2).await;
        let result = site.create(&broker, "").await;
        assert_eq!(result["missed"]["id"], id, "{result}");
        assert!(result["readBack"]["repaired"].is_null(), "{result}");

        let result = site.create(&broker, &format!("--confirm-loss {id}")).await;
        assert_eq!(result["missed"]["records"], 0, "{result}");
        assert_backups_continue(&site, &broker).await;
    }
}

#[tokio::test]
async fn an_archive_with_canaries_is_restored_and_continued() {
    let site = site_with("0.2.0-canaries");
    let first = format!("--point {}", site.points().await[0]);
    assert_has(&site.restored(&first).await, 3, 2).await;
    let broker = site.restored("").await;
    assert_eq!(values(&broker, "new").await, ["0: new 0"]);
    publish(&broker, "orders", 2).await;
    assert_backups_continue(&site, &broker).await;
}

#[tokio::test]
async fn stored_canaries_show_that_a_volume_without_a_topic_has_gone_back() {
    for (has_journal, topic) in [(true, "new"), (false, "payments")] {
        let site = site_with("0.2.0-canaries");
        if !has_journal {
            // Its canaries would replace those of the restore point.
            fs::remove_dir_all(site.path().join("journal")).unwrap();
        }
        let broker = site.restored("").await;
        broker.client().await.delete_topic(topic).await.unwrap();
        broker.create_topic(&canary::topic("uid-1"), 1).await;
        let outcome = site.try_create(&broker, "").await;
        outcome.prints(&format!("gone back in time, and lacks the topic {topic}"));
    }
}
