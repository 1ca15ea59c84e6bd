//! Rebuilding a lost volume, and comparing a restored broker with the live one.

use std::fs;

use chrono::{Duration, Utc};
use rivven_backup::format::Record;
use rivven_backup::state::loss;
use serde_json::json;

use crate::broker::Released;
use crate::cli::{Site, choices, publish, shop, time, until_now};
use crate::continuous::followed_shop;
use crate::made::{add, orders, record, records};

/// The offsets that a consumer of orders gets from an offset on.
pub async fn consumed(broker: &Released, mut at: u64) -> Vec<u64> {
    let (mut client, mut offsets) = (broker.client().await, Vec::new());
    loop {
        let page = client.consume("orders", 0, at, 2).await.unwrap();
        let Some(last) = page.last() else {
            return offsets;
        };
        at = last.offset + 1;
        offsets.extend(page.iter().map(|record| record.offset));
    }
}

pub async fn assert_backups_continue(site: &Site, broker: &Released) {
    let status = site.follow(&broker.address, 1).await.caught_up().await;
    assert!(
        status["diverged"].is_null() && status["error"].is_null(),
        "{status}"
    );
    for _ in 0..2 {
        site.assert_restores(broker).await;
        let result = site.create(broker, "--keep-last 1").await;
        assert!(
            result["gaps"] == 0 && result["protected"].is_null() && result["notPruned"].is_null(),
            "{result}"
        );
    }
    site.read("verify").await.ok();
}

#[tokio::test]
async fn consumers_that_were_ahead_of_the_archive_skip_no_new_record() {
    let (site, mut broker, follower) = followed_shop().await;
    let mut client = broker.connect().await;
    client.commit("current", "payments", 0, 2).await.unwrap();
    client.commit("behind", "payments", 0, 1).await.unwrap();
    publish(&broker, "orders", 2).await;
    follower.caught_up().await;
    follower.kill();
    let mut positions = vec![5];
    for _ in 0..3 {
        let ahead = publish(&broker, "orders", 4).await + 4;
        positions.push(ahead);
        let result;
        (broker, result) = site.rebuild(broker, "").await;
        let (orders, payments) = (&result["lost"][0], &result["lost"][1]);
        assert!(
            result["records"] == 7 && orders["from"] == 5 && orders["to"].as_u64() > Some(ahead),
            "{result}"
        );
        let groups = broker.connect().await.groups().await.unwrap();
        assert_eq!(payments["to"], groups["current"]["payments"][&0]);
        assert_eq!(groups["behind"]["payments"][&0], 1);
    }
    broker.crash().await;
    let new = publish(&broker, "orders", 1).await;
    broker.crash().await;
    for position in positions {
        assert_eq!(consumed(&broker, position).await, [new]);
    }
    assert_backups_continue(&site, &broker).await;
    let (broker, _) = site.rebuild(broker, "").await;
    let newer = publish(&broker, "orders", 1).await;
    assert_eq!(consumed(&broker, 4).await, [4, new, newer]);
    assert_backups_continue(&site, &broker).await;
}

#[tokio::test]
async fn a_topic_that_the_follower_leaves_out_is_lost_since_its_restore_point() {
    let (site, broker) = (Site::new(), shop().await);
    site.create(&broker, "--backup-name hourly --topics payments")
        .await;
    let unsaved = Utc::now();
    publish(&broker, "payments", 1).await;
    site.create(&broker, "--topics orders").await;
    let only_orders = format!("{} --topics orders", broker.address);
    let follower = site.follow(&only_orders, 1).await;
    // Each round takes a second, so the two gaps differ.
    for _ in 0..3 {
        publish(&broker, "orders", 1).await;
        follower.caught_up().await;
    }
    follower.kill();

    let restored = site.restore("").await;
    assert!(time(&restored["until"]).unwrap() <= unsaved, "{restored}");
    let result = site.restore("--rebuild").await;
    assert!(time(&result["until"]).unwrap() <= unsaved, "{result}");
    let gap = |index: usize, topic: &str| {
        let lost = &result["lost"][index];
        assert_eq!(lost["topic"], topic);
        lost["to"].as_u64().unwrap() - lost["from"].as_u64().unwrap()
    };
    assert!(gap(1, "payments") > gap(0, "orders"), "{result}");

    let orders = site.restore("--rebuild --topics orders").await;
    assert!(time(&orders["until"]).unwrap() > unsaved, "{orders}");
}

#[tokio::test]
async fn gaps_that_add_up_beyond_a_segment_can_still_be_crossed() {
    let site = Site::new();
    let point = add(&site.archive(), &orders(records(0..3)), Duration::days(30)).await;
    let (mut broker, mut positions) = (site.restored("").await, vec![3]);
    for _ in 0..5 {
        (broker, _) = site.rebuild(broker, &format!("--point {point}")).await;
        let new = publish(&broker, "orders", 1).await;
        assert!(new >= positions.last().unwrap() + 999_999_999);
        for position in &positions {
            assert_eq!(consumed(&broker, *position).await.last(), Some(&new));
        }
        positions.push(new + 1);
    }
    // Enough for an entry in the index, which has 32 bits for the offset.
    publish(&broker, "orders", 100).await;
    assert_backups_continue(&site, &broker).await;
}

#[tokio::test]
async fn a_rebuild_to_an_earlier_time_is_continued_without_the_later_records() {
    let (site, broker, follower) = followed_shop().await;
    publish(&broker, "orders", 1).await;
    let until = until_now().await;
    publish(&broker, "orders", 5).await;
    site.create(&broker, "").await;
    follower.stop().await;
    let (broker, result) = site.rebuild(broker, &until).await;
    assert_eq!(result["lost"][0]["from"], 4);
    let new = publish(&broker, "orders", 1).await;
    assert_eq!(consumed(&broker, 2).await, [2, 3, new]);
    let replaced = loss::protected(&site.archive()).await.unwrap();
    loss::confirm(&site.archive(), &replaced[0]).await.unwrap();
    assert_backups_continue(&site, &broker).await;
}

#[tokio::test]
async fn after_a_rebuild_to_an_earlier_time_one_without_a_time_names_both_states() {
    let (site, broker, follower) = followed_shop().await;
    let earlier = until_now().await;
    publish(&broker, "orders", 4).await;
    follower.caught_up().await;
    follower.stop().await;
    let rebuild = async |options: &str| site.try_restore(&format!("--rebuild {options}")).await;
    // A Job repeats a failed attempt.
    let first = rebuild(&earlier).await.ok();
    let second = rebuild(&earlier).await.ok();
    assert!(first["records"] == 5 && second["records"] == 5);

    let message = rebuild("").await.fails(4, "a rebuild went back to");
    let saved_at = format!("was saved at {}", first["until"].as_str().unwrap());
    assert!(message.contains(&saved_at), "{message}");
    let [before, newest] = choices(rebuild("").await);
    assert_eq!(rebuild(&newest).await.ok()["records"], 5);
    assert_eq!(rebuild(&before).await.ok()["records"], 9);
    assert_eq!(loss::protected(&site.archive()).await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_rebuild_can_be_repeated_and_the_old_broker_may_go_on_instead() {
    let (site, broker) = (Site::new(), shop().await);
    broker.create_topic(&"w".repeat(200), 20).await;
    site.create(&broker, "").await;
    let (volume, first) = site.volume("--rebuild").await;
    let (volume, first, files) = (volume.path(), first.ok(), site.files(""));
    assert_eq!(first["more"], 22 - first["lost"].as_array().unwrap().len());
    let again = format!("restore --rebuild --volume {}", volume.display());
    assert_eq!(site.read(&again).await.ok(), first);
    // Killed while the files were moved into place.
    fs::create_dir(volume.join(".restoring")).unwrap();
    for name in ["orders", ".restored"] {
        fs::rename(volume.join(name), volume.join(".restoring").join(name)).unwrap();
    }
    assert_eq!(site.read(&again).await.ok(), first);
    fs::remove_file(volume.join(".restored")).unwrap();
    site.read(&again).await.fails(1, "not empty");
    assert_eq!(site.files(""), files);

    publish(&broker, "orders", 2).await;
    assert!(site.follow(&broker.address, 1).await.caught_up().await["diverged"].is_null());
    assert_eq!(consumed(&site.restored("").await, 2).await, [2, 3, 4]);
}

#[tokio::test]
async fn compare_names_each_kind_of_difference() {
    let recent = |offset| Record {
        timestamp: 1_790_000_000_000,
        ..record(offset)
    };
    let with = async |orders: Option<Vec<Record>>| {
        let mut topics = vec![("audit", vec![vec![recent(0)]])];
        topics.extend(orders.map(|orders| ("orders", vec![orders])));
        Released::with(&topics).await
    };
    let live = with(Some([records(2..6), vec![recent(6)]].concat())).await;
    let compare = async |orders| {
        let restored = with(orders).await;
        Site::new().compare(&live.address, &restored).await
    };
    assert_eq!(
        compare(Some(records(0..6))).await.ok(),
        json!({ "topics": 2, "records": 5, "newer": 1, "extraKeys": 0 })
    );
    let mut changed = records(2..6);
    changed[1].headers.clear();
    for (orders, message) in [
        (
            Some(changed),
            "3 of orders/0 was restored with other headers",
        ),
        (Some(records([2, 3, 5])), "4 of orders/0 was not restored"),
        (
            Some(records(2..5)),
            "5 of orders/0 was not restored, although",
        ),
        (None, "2 of orders/0 was not restored, although"),
        (
            Some([records(2..6), vec![recent(6), recent(7)]].concat()),
            "the live broker lacks it",
        ),
    ] {
        compare(orders).await.fails(1, message);
    }
}

#[tokio::test]
async fn the_gap_of_a_rebuild_is_no_loss_on_any_later_volume() {
    let (site, broker) = (Site::new(), shop().await);
    site.create(&broker, "").await;
    let (mut broker, _) = site.rebuild(broker, "").await;
    let first = publish(&broker, "orders", 1).await;
    let earlier = until_now().await;
    publish(&broker, "orders", 2).await;
    site.create(&broker, "").await;
    let recovered = site.restored(&earlier).await;

    // A restart shows the expired records again, and the gap between them.
    broker.expire("orders", first).await;
    site.create(&broker, "").await;
    broker.crash().await;
    assert_eq!(site.create(&broker, "").await["gaps"], 0);

    let take_over = "--cluster-uid uid-2 --take-over uid-1";
    let result = site.create(&recovered, take_over).await;
    assert!(
        result["gaps"] == 0 && result["protected"].is_array(),
        "{result}"
    );
    let damaged = Released::with(&orders(records([0, 2, first]))).await;
    assert_eq!(site.create(&damaged, take_over).await["gaps"], 1);
}
