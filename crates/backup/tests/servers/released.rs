//! Against the released broker: what is saved comes back.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use chrono::Utc;
use rivven_backup::format::Record;
use rivven_backup::maintain::verify::verify;
use rivven_test_support::wire::append;
use serde_json::{Value, json};
use tempfile::tempdir;
use tokio::time::{sleep, timeout};

use crate::broker::Released;
use crate::cli::Site;
use crate::made::files;
use crate::made::{self, add_with_groups, groups, noise, orders, records};

async fn save(from: &Released, to: &Site) -> Value {
    to.try_create(from, "-o json").await.json()
}

#[tokio::test]
async fn everything_comes_back_on_a_new_volume() {
    let site = Site::anonymous();
    let orders = vec![
        records(0..3000),
        records(1000..1500),
        records((0..3000).filter(|offset| offset % 7 > 0)),
        Vec::new(),
    ];
    let committed = groups(&[
        ("billing", "orders", 0, 17),
        ("billing", "orders", 1, 1200),
        ("audit", "orders", 2, 3000),
    ]);
    let topics = [("orders", orders.clone()), ("none", vec![Vec::new()])];
    let first = Released::with_groups(&topics, committed.clone()).await;

    // What only a broker can add.
    let mut client = first.client().await;
    client
        .publish_to_partition("orders", 1, Some("live"), "1")
        .await
        .unwrap();
    append(&mut client, "orders", 3, "").await.unwrap();
    client
        .alter_topic_config("orders", &[("retention.ms", Some("12345"))])
        .await
        .unwrap();
    let saved = site.archive();
    let created = save(&first, &site).await;
    assert_eq!(created["errors"], json!([]));
    assert_eq!(created["missing"]["orders"], 3000 / 7);

    let mut second = site.restored("").await;
    let (before, after) = (first.everything().await, second.everything().await);
    assert!(
        before == after,
        "{:?}",
        after
            .iter()
            .map(|(of, (bounds, records))| (of, bounds, records.len()))
            .collect::<Vec<_>>()
    );
    for (number, records) in (0..3).zip(&orders) {
        let (_, back) = &after[&("orders".to_owned(), number)];
        assert!(back.starts_with(records), "partition {number}");
    }
    let point = saved.point(None).await.unwrap();
    assert_eq!(point.groups, committed);
    assert_eq!(second.connect().await.groups().await.unwrap(), committed);
    assert_eq!(
        point.topics["orders"].config,
        BTreeMap::from([("retention.ms".to_owned(), "12345".to_owned())])
    );
    // Both go on at the same offsets, also after a kill.
    second.crash().await;
    for partition in 0..4 {
        let mut next = Vec::new();
        for broker in [&first, &second] {
            let mut client = broker.client().await;
            next.push(
                append(&mut client, "orders", partition, "next")
                    .await
                    .unwrap(),
            );
        }
        assert_eq!(next[0], next[1], "partition {partition}");
    }
}

/// Where a compaction left few records, a segment ends long before the next one begins, and the
/// broker does not read over that.
#[tokio::test]
async fn a_compacted_log_is_read_to_its_end() {
    let data = tempdir().unwrap();
    let parts = [
        records(0..5),
        records(5000..5003),
        records(5050..5051),
        records(9000..9500),
        records([200_000, 200_007]),
    ];
    for part in &parts {
        let (volume, outcome) = Site::with(&orders(part.clone())).await.volume("").await;
        outcome.ok();
        for file in files(volume.path(), "") {
            let copy = data.path().join(file.strip_prefix(&volume).unwrap());
            fs::create_dir_all(copy.parent().unwrap()).unwrap();
            fs::copy(file, copy).unwrap();
        }
    }
    let (site, broker) = (Site::anonymous(), Released::start(data).await);
    let created = timeout(Duration::from_mins(1), save(&broker, &site))
        .await
        .expect("it ends");
    let all = parts.concat();
    assert_eq!(created["records"], all.len());
    assert_eq!(created["missing"]["orders"], 200_008 - all.len());
    // On the new volume, a consumer gets over the gaps.
    let back = site.restored("").await.everything().await;
    assert!(back[&("orders".to_owned(), 0)].1 == all);
}

#[tokio::test]
async fn a_recreated_topic_is_not_mixed_with_the_one_before() {
    let site = Site::new();
    let saved = site.archive();
    let lost = Released::with(&orders(records(0..300))).await;
    let first = save(&lost, &site).await;
    // It has more records by now, so that numbers alone prove nothing.
    let later = |offset| Record {
        timestamp: 1_800_000_000_000,
        value: "later".into(),
        ..made::record(offset)
    };
    let recreated: Vec<_> = (0..500).map(later).collect();
    let broker = Released::with(&orders(recreated.clone())).await;
    let second = save(&broker, &site).await;
    assert!(second["records"] == 500 && second["new_records"] == 500);
    assert!(
        site.restored(&site.newest().await)
            .await
            .records("orders")
            .await
            == recreated
    );
    let third = save(&broker, &site).await;
    assert_eq!(third["records"], 500);
    assert_eq!(third["new_records"], 0, "nothing is saved twice");

    let earlier = saved.point(first["point"].as_str()).await.unwrap();
    assert_eq!(earlier.topics["orders"].partitions[0].records, 300);
    assert!(verify(&saved, None).await.unwrap().damaged.is_empty());
}

#[tokio::test]
async fn a_running_broker_gets_the_records_once_and_under_another_name() {
    let partitions = vec![
        records(1000..2000),
        records((0..1000).filter(|offset| offset % 7 > 0)),
    ];
    let committed = groups(&[
        ("billing", "orders", 0, 1200),
        ("billing", "orders", 1, 701),
        ("billing", "left-out", 0, 3),
    ]);
    let topics = [
        ("orders", partitions.clone()),
        ("left-out", vec![records(0..9)]),
    ];
    let (site, broker) = (Site::anonymous(), Released::empty().await);
    let saved = site.archive();
    add_with_groups(&saved, &topics, committed, 700, Utc::now()).await;
    let restore = format!(
        "restore --source {} --target {} --topics ord* --rename orders=copy",
        site.url, broker.address
    );

    site.run(&format!("{restore} --dry-run")).await.ok();
    assert!(broker.everything().await.is_empty(), "a dry run");
    for kill in 0..3 {
        let mut run = site.spawn(&restore);
        let written = async || {
            broker
                .everything()
                .await
                .values()
                .map(|(_, records)| records.len())
                .sum::<usize>()
        };
        while written().await <= kill * 400 && run.is_running() {}
        run.kill();
    }
    site.run(&restore).await.ok();
    let there = broker.everything().await;
    let topics: Vec<_> = there.keys().map(|(topic, _)| topic).collect();
    assert_eq!(topics, ["copy", "copy"]);
    for (number, records) in (0..).zip(&partitions) {
        let content = |records: &[Record]| -> Vec<_> {
            records
                .iter()
                .map(|r| (r.key.clone(), r.value.clone()))
                .collect()
        };
        assert!(
            content(&there[&("copy".to_owned(), number)].1) == content(records),
            "partition {number}"
        );
    }
    // Each group goes on with the record that it would have read next.
    let offsets = groups(&[("billing", "copy", 0, 200), ("billing", "copy", 1, 600)]);
    assert_eq!(broker.connect().await.groups().await.unwrap(), offsets);

    others_records_stay_as_they_are(&site, &broker).await;
}

async fn others_records_stay_as_they_are(site: &Site, broker: &Released) {
    let into = async |name: &str| {
        let target = &broker.address;
        let words = format!("restore -o json --target {target} --rename orders={name}");
        site.read(&words).await
    };
    // Once more, after a group read on and something was published: nothing is written, and nobody
    // is set back.
    let mut client = broker.client().await;
    append(&mut client, "copy", 0, "new").await.unwrap();
    broker.commit("copy", 300).await;
    let copy = into("copy").await.json()["topics"]["copy"].take();
    assert!(
        copy["written"] == 0 && copy["there"] == 1000 + 857,
        "{copy}"
    );
    assert_eq!(broker.committed("copy").await, Some(300));

    client.create_topic("other", Some(2)).await.unwrap();
    append(&mut client, "other", 1, "somebody's").await.unwrap();
    let error = into("other").await.fails(1, "no record was written");
    assert!(error.contains("partition 1 of the topic other"), "{error}");
    assert_eq!(client.get_offset_bounds("other", 0).await.unwrap(), (0, 0));
}

#[tokio::test]
async fn groups_of_a_deleted_topic_continue_where_they_were() {
    // The saved offset, the one at the deletion, and the first record to read after the restore.
    let cases = [
        ("unchanged", 25, 25, 25),
        ("read-on", 20, 25, 20),
        ("at-the-end", 30, 30, 30),
        ("rewound", 25, 15, 15),
        ("rewound-to-the-start", 25, 10, 10),
    ];
    let saved = groups(&cases.map(|(group, saved, ..)| (group, "orders", 0, saved)));
    let broker = Released::with_groups(&orders(records(10..30)), saved).await;
    let site = Site::anonymous();
    site.create(&broker, "").await;
    let (mut client, mut consumer) = (broker.connect().await, broker.client().await);
    for (group, _, existing, _) in cases {
        client.commit(group, "orders", 0, existing).await.unwrap();
    }
    consumer.delete_topic("orders").await.unwrap();
    broker.create_topic("orders", 1).await;
    broker.expire("orders", 30).await;

    let restore = format!("restore --target {}", broker.address);
    for run in ["first", "repeated"] {
        site.read(&restore).await.ok();
        for (group, .., next) in cases {
            let offset = client.committed(group, "orders", 0).await.unwrap().unwrap();
            let unread = consumer.consume("orders", 0, offset, 100).await.unwrap();
            assert_eq!(unread.len() as u64, 30 - next, "{group}, {run} run");
        }
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_run_that_is_killed_again_and_again_saves_every_record_once() {
        let site = Site::anonymous();
        let broker = Released::with(&[("orders", vec![(0..1500).map(noise).collect(); 2])]).await;

        let mut client = broker.client().await;
        let load = tokio::spawn(async move {
            for number in 0_u32.. {
                append(&mut client, "orders", number % 2, &number.to_string())
                    .await
                    .unwrap();
            }
        });
        let create = site.creation(&broker.address);
        let count = || files(&site.path().join("data"), "").len();
        for _ in 0..4 {
            let before = count();
            let mut run = site.spawn(&create);
            while count() <= before && run.is_running() {
                sleep(Duration::from_millis(2)).await;
            }
            run.kill();
        }
        site.run(&create).await.ok();
        load.abort();

        let saved = site.archive();
        let found = verify(&saved, None).await.unwrap();
        assert!(found.damaged.is_empty(), "{found:?}");
        let (there, back) = (
            broker.everything().await,
            site.restored("").await.everything().await,
        );
        for (of, ((_, end), records)) in back {
            assert!(
                records.len() as u64 == end && end > 1500,
                "{of:?}: {} records up to {end}",
                records.len()
            );
            assert!(there[&of].1.starts_with(&records), "{of:?}");
        }
    }
}
