//! Stores that are locked, full or unavailable.

use std::time::{Duration, Instant};

use chrono::Utc;
use hyper::StatusCode;
use rivven_test_support::process::address;

use crate::broker::Released;
use crate::bucket::{Bucket, Files, serve};
use crate::cli::{Site, publish, shop};
use crate::made::noise;

async fn follow_once(site: &Site, broker: &Released) {
    publish(broker, "orders", 1).await;
    site.follow(&broker.address, 1).await.has_saved().await;
}

async fn saved_shop() -> (Site, Bucket, Released) {
    let ((site, bucket), broker) = (Site::with_bucket().await, shop().await);
    site.create(&broker, "").await;
    (site, bucket, broker)
}

#[tokio::test]
async fn keys_that_cannot_delete_cause_no_warning_and_no_repeated_merge() {
    for (protected, merges) in [("orders/", 0), ("orders/journal/", 3)] {
        let (site, bucket, broker) = saved_shop().await;
        bucket.set_rule(move |asked, _| {
            (asked.kind == "DELETE" && asked.name.starts_with(protected))
                .then_some((403, "AccessDenied"))
        });
        for _ in 0..3 {
            follow_once(&site, &broker).await;
            assert!(site.create(&broker, "").await["notPruned"].is_null());
        }
        let log = bucket.take_log();
        let written = log
            .iter()
            .filter(|it| it.kind == "PUT" && it.name.ends_with("compacted"));
        assert_eq!(written.count(), merges);
        site.assert_restores(&broker).await;
    }
}

#[tokio::test]
async fn a_lock_that_the_retention_outlasts_stops_no_pruning() {
    let (site, bucket, broker) = saved_shop().await;
    for refusal in [
        (403, "RetentionPolicyNotMet"),
        (409, "ObjectLockedByBucketPolicy"),
    ]
    .repeat(3)
    {
        let unlocked = bucket.names();
        bucket.set_rule(move |asked, _| {
            (asked.kind == "DELETE" && !unlocked.contains(&asked.name)).then_some(refusal)
        });
        follow_once(&site, &broker).await;
        let result = site.create(&broker, "--keep-last 2").await;
        assert!(result["notPruned"].is_null(), "{result}");
    }
    // The unmerged journal needs the restore point before it.
    assert_eq!(
        [
            bucket.below("points/").len(),
            bucket.below("journal/").len()
        ],
        [3, 2]
    );
}

#[tokio::test]
async fn a_run_prunes_a_full_store_unless_it_cannot_announce_that() {
    let (site, bucket, broker) = saved_shop().await;
    for round in 0..4 {
        site.create(&broker, "").await;
        broker.publish("orders", vec![noise(round)]).await;
    }
    let used = |files: &Files| files.values().map(|it| it.0.len()).sum::<usize>();
    let leave_room = |room: usize| {
        let quota = bucket.edit(|files| used(files)) + room;
        bucket.set_rule(move |asked, files| {
            (asked.kind == "PUT" && used(files) + asked.body.len() > quota)
                .then_some((403, "QuotaExceeded"))
        });
    };
    let before = bucket.names();
    leave_room(0);
    site.try_create(&broker, "--keep-last 1")
        .await
        .fails(1, "nothing was deleted");
    site.read("prune --keep-last 1")
        .await
        .fails(1, "raise the quota");
    assert_eq!(bucket.names(), before);
    leave_room(30_000);
    site.try_create(&broker, "")
        .await
        .fails(1, "the store is full");
    site.create(&broker, "--keep-last 1").await;
    site.assert_restores(&broker).await;
}

#[tokio::test]
async fn a_rebuild_outlasts_an_outage_and_a_lost_response() {
    let (site, bucket, _broker) = saved_shop().await;
    // One more than the attempts of other commands.
    let mut failures = 0..12;
    bucket.set_rule(move |asked, files| {
        if asked.kind == "PUT"
            && asked.name.ends_with("generation")
            && !files.contains_key(&asked.name)
        {
            files.insert(asked.name.clone(), (asked.body.clone(), Utc::now()));
            return Some((504, "Timeout"));
        }
        (asked.name.contains("data/payments") && failures.next().is_some())
            .then_some((503, "SlowDown"))
    });
    bucket.take_log();
    assert_eq!(site.restore("--rebuild").await["records"], 5);
    assert_eq!(
        bucket
            .take_log()
            .iter()
            .filter(|it| it.name.contains("data/orders"))
            .count(),
        1
    );
}

#[tokio::test]
async fn a_restore_does_not_wait_for_a_wrong_key_or_address() {
    let ((mut site, bucket), began) = (Site::with_bucket().await, Instant::now());
    bucket.set_rule(|_, _| Some((403, "InvalidAccessKeyId")));
    site.try_restore("").await.fails(1, "check the credentials");
    site.set("AWS_ENDPOINT_URL", &format!("http://{}", address()));
    site.try_restore("").await.fails(1, "check the endpoint");
    assert!(began.elapsed() < Duration::from_mins(2));
}

#[tokio::test]
async fn a_range_with_the_status_of_a_whole_file_is_accepted() {
    let (mut site, bucket, broker) = saved_shop().await;
    broker.publish("orders", (0..5).map(noise).collect()).await;
    follow_once(&site, &broker).await;
    let address = serve(None, move |head, body| {
        let mut answer = bucket.answer(&head, body);
        if answer.status() == StatusCode::PARTIAL_CONTENT {
            *answer.status_mut() = StatusCode::OK;
        }
        answer
    });
    site.set("AWS_ENDPOINT_URL", &format!("http://{}", address.await));
    site.assert_restores(&broker).await;
}

/// Four partitions with ten offsets, of which a compaction has removed so many after the first.
async fn compacted(removed: u64) -> Released {
    let records = std::iter::once(0)
        .chain(1 + removed..10)
        .map(noise)
        .collect();
    let broker = Released::with(&[("orders", vec![records; 4])]).await;
    broker.set_compacted("orders").await;
    broker
}

#[tokio::test]
async fn an_interrupted_fresh_copy_is_continued_or_deleted_unless_it_may_be_the_only_one() {
    let ((site, bucket), broker) = (Site::with_bucket().await, compacted(1).await);
    site.create(&compacted(0).await, "").await;
    bucket.set_rule(|asked, _| {
        (asked.kind == "PUT" && asked.name.contains("orders/3/")).then_some((400, "Killed"))
    });
    site.try_create(&broker, "").await.fails(1, "Killed");
    let interrupted = bucket.edit(|files| files.clone());
    let leave_room = |room: usize| {
        let used = |files: &Files| files.values().map(|it| it.0.len()).sum::<usize>();
        let quota = used(&interrupted) + room;
        bucket.edit(|files| files.clone_from(&interrupted));
        bucket.set_rule(move |asked, files| {
            (asked.kind == "PUT" && used(files) + asked.body.len() > quota)
                .then_some((403, "QuotaExceeded"))
        });
    };
    leave_room(200_000);
    site.try_create(&broker, "")
        .await
        .prints("36 records, 9 of them new");

    // The next compaction outdates the copy, and the store has no room for an announcement.
    leave_room(0);
    let broker = compacted(5).await;
    let shortened = Released::with(&[("orders", vec![vec![noise(0)]; 4])]).await;
    for (broker, options) in [(&broker, "--broker-damaged"), (&shortened, "")] {
        site.try_create(broker, &format!("--keep-last 9 {options}"))
            .await
            .fails(1, "the store is full");
        assert!(bucket.edit(|files| *files == interrupted));
    }
    site.create(&broker, "--keep-last 9").await;
    site.assert_restores(&broker).await;
    site.read("verify").await.ok();
}

#[tokio::test]
async fn a_full_store_keeps_an_interrupted_copy_whose_records_the_broker_has_lost_since() {
    for is_rebuilt in [false, true] {
        let (site, bucket) = Site::with_bucket().await;
        let first = Released::with(&[("orders", vec![(0..6).map(noise).collect(); 4])]).await;
        first.set_compacted("orders").await;
        site.create(&first, "").await;
        bucket.set_rule(|asked, _| {
            (asked.kind == "PUT" && asked.name.contains("orders/3/")).then_some((400, "Killed"))
        });
        let broker = compacted(1).await;
        site.try_create(&broker, "").await.fails(1, "Killed");
        bucket.set_rule(|_, _| None);
        let copies = bucket.below("data/");
        let broker = if is_rebuilt {
            site.rebuild(broker, "").await.0
        } else {
            // The successor of a deleted topic begins after its offsets.
            Released::with(&[("orders", vec![vec![noise(10)]; 4])]).await
        };
        broker.set_compacted("orders").await;
        broker.publish("orders", vec![noise(11)]).await;
        bucket.set_rule(|asked, _| (asked.kind == "PUT").then_some((403, "QuotaExceeded")));
        site.try_create(&broker, "--keep-last 9")
            .await
            .fails(1, "the store is full");
        assert_eq!(bucket.below("data/"), copies, "rebuilt: {is_rebuilt}");
    }
}

#[tokio::test]
async fn a_full_store_deletes_an_outdated_copy_that_was_interrupted_after_a_rebuild() {
    let ((site, bucket), first) = (Site::with_bucket().await, compacted(0).await);
    site.create(&first, "").await;
    let (_, rebuilt) = site.rebuild(first, "").await;
    let after_gap = rebuilt["lost"][0]["to"].as_u64().unwrap();
    let rebuilt_without = async |removed: u64| {
        let offsets = (0..10).filter(|it| !(1..=removed).contains(it));
        let records = offsets.chain([after_gap]).map(noise).collect();
        let broker = Released::with(&[("orders", vec![records; 4])]).await;
        broker.set_compacted("orders").await;
        broker
    };
    bucket.set_rule(|asked, _| {
        (asked.kind == "PUT" && asked.name.contains("orders/3/")).then_some((400, "Killed"))
    });
    site.try_create(&rebuilt_without(1).await, "")
        .await
        .fails(1, "Killed");

    let used = |files: &Files| files.values().map(|it| it.0.len()).sum::<usize>();
    let quota = bucket.edit(|files| used(files));
    bucket.set_rule(move |asked, files| {
        (asked.kind == "PUT" && used(files) + asked.body.len() > quota)
            .then_some((403, "QuotaExceeded"))
    });
    let broker = rebuilt_without(5).await;
    site.create(&broker, "--keep-last 9").await;
    site.assert_restores(&broker).await;
}
