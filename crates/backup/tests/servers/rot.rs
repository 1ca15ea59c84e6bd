//! A store with checksums fails the read of a corrupt file, as it fails all reads in an outage.

use std::collections::BTreeMap;
use std::fs;

use chrono::{TimeDelta, Utc};
use futures::future::join_all;
use rivven_test_support::process::address;
use rivven_test_support::servers::minio;
use rivven_test_support::wait::eventually;
use tempfile::tempdir;

use crate::broker::Released;
use crate::bucket::{self, Bucket, KEY, SECRET};
use crate::cli::{OUTAGE_SECONDS, Site, confirmation, publish, shop};
use crate::made::{add, files, noise, orders, records};

const WAITS: &str = "it is retried for";
/// The requests of one read with its retries.
const READ: u32 = 11;
const BUSY: (u16, &str) = (503, "SlowDown");

/// Fails so many reads of each of these files. A locked store also refuses to delete.
fn fail_reads(bucket: &Bucket, files: &[String], reads: u32, is_locked: bool) {
    let mut left: BTreeMap<_, _> = files.iter().map(|it| (it.clone(), reads * READ)).collect();
    bucket.set_rule(move |asked, _| match asked.kind.as_str() {
        "GET" => {
            let left = left.get_mut(&asked.name)?;
            *left = left.checked_sub(1)?;
            Some(BUSY)
        }
        "DELETE" if is_locked => Some((403, "RetentionPolicyNotMet")),
        _ => None,
    });
}

/// An archive with the only copy of three records, which are in the returned file.
async fn with_expired_records(is_in_journal: bool) -> (Site, Bucket, Released, [String; 1]) {
    let ((mut site, bucket), broker) = (Site::with_bucket().await, shop().await);
    site.set(OUTAGE_SECONDS, "1");
    site.create(&broker, "").await;
    let mut files = bucket.below("data/orders");
    if is_in_journal {
        publish(&broker, "orders", 3).await;
        site.follow(&broker.address, 1).await.has_saved().await;
        files = bucket.below("journal/");
    }
    broker
        .expire("orders", if is_in_journal { 6 } else { 3 })
        .await;
    (site, bucket, broker, [files.remove(0)])
}

fn age_marks(bucket: &Bucket, minutes: i64) {
    bucket.edit(|files| {
        let marks = files
            .iter_mut()
            .filter(|(name, _)| name.contains("/damage/"));
        marks.for_each(|(_, file)| file.1 -= TimeDelta::minutes(minutes));
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_and_a_check_wait_for_files_that_fail_for_a_while() {
    let cases = [
        ("data/", "restore"),
        ("journal/", "restore"),
        ("data/", "verify"),
    ];
    join_all(cases.map(async |(folder, command)| {
        let (mut site, bucket, ..) = with_expired_records(true).await;
        site.set(OUTAGE_SECONDS, "300");
        fail_reads(&bucket, &bucket.below(folder)[..1], 4, false);
        let outcome = match command {
            "restore" => site.try_restore("--rebuild").await,
            _ => site.read(command).await,
        };
        outcome.prints(WAITS);
        assert_eq!(outcome.ok()["records"], 8, "{outcome:?}");
        assert!(!outcome.stderr.contains("DAMAGED"), "{outcome:?}");
    }))
    .await;
}

#[tokio::test]
async fn a_run_reports_an_unreadable_file_only_when_its_mark_is_five_minutes_old() {
    let (site, bucket, broker, file) = with_expired_records(false).await;
    let run = async |minutes, reads| {
        age_marks(&bucket, minutes);
        fail_reads(&bucket, &file, reads, false);
        site.create(&broker, "").await
    };
    let result = run(0, 99).await;
    assert!(result["missed"].is_null(), "{result}");
    let error = result["readBack"]["error"].to_string();
    assert!(error.contains("the store cannot read"), "{result}");
    // The file is back, so its old mark must not count against it at the next outage.
    assert!(run(60, 0).await["missed"].is_null() && bucket.below("damage/").is_empty());
    assert!(run(60, 99).await["missed"].is_null());
    assert!(run(1, 99).await["missed"].is_null());
    assert_eq!(run(5, 99).await["missed"]["records"], 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn marks_that_a_locked_store_keeps_neither_raise_a_report_nor_hide_one() {
    join_all([false, true].map(async |is_in_journal| {
        let (site, bucket, broker, mut file) = with_expired_records(is_in_journal).await;
        site.create(&broker, "").await;
        if is_in_journal {
            file = [bucket.below("journal/").remove(0)];
        }
        let mark = file[0].replacen("orders/", "orders/damage/", 1) + ".found";
        let long_ago = Utc::now() - TimeDelta::hours(1);
        bucket.edit(|files| files.insert(mark, ("\n".into(), long_ago)));
        for (reads, is_reported) in [(0, false), (2, false), (99, true)] {
            fail_reads(&bucket, &file, reads, true);
            if is_reported && is_in_journal {
                fail_reads(&bucket, &file, 0, true);
                bucket.damage(&file[0]);
            }
            let result = site.create(&broker, "").await;
            assert_eq!(
                result["missed"].is_object(),
                is_reported,
                "{reads}: {result}"
            );
        }
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_in_a_file_of_the_journal_that_fails_for_a_while_are_not_missed() {
    join_all([(false, 4), (true, 2)].map(async |(follows, reads)| {
        let (site, bucket, broker, file) = with_expired_records(true).await;
        fail_reads(&bucket, &file, reads, false);
        if follows {
            site.follow(&broker.address, 1).await.has_saved().await;
        }
        let result = site.create(&broker, "").await;
        assert!(result["missed"].is_null(), "{result}");
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bit_that_flips_on_the_disk_of_minio_is_passed_and_repaired() {
    let (home, address) = (tempdir().unwrap(), address());
    let drive = home.path().join("drive/backups");
    fs::create_dir_all(&drive).unwrap();
    let _minio = minio(address, home.path(), [KEY, SECRET], None);
    let topics = [
        ("logs", vec![(0..90).map(noise).collect()]),
        ("orders", vec![records(0..3)]),
    ];
    let broker = Released::with(&topics).await;
    // MinIO answers 503 for damage in the first MiB, and otherwise cuts the body short.
    join_all([900, 1_500_000].map(async |at: usize| {
        let mut site = Site::new().in_bucket(
            &format!("{}/{at}", bucket::URL),
            Bucket::default().variables(),
        );
        site.set("AWS_ENDPOINT_URL", &format!("http://{address}"));
        site.set(OUTAGE_SECONDS, "1");
        eventually("MinIO", async || site.archive().points().await.is_ok()).await;
        site.create(&broker, "--compress 0").await;
        let part = files(&drive.join(format!("orders/{at}/data/logs")), "part.1").remove(0);
        let mut content = fs::read(&part).unwrap();
        content[at] ^= 1;
        fs::write(&part, content).unwrap();

        let confirmed = confirmation(site.try_restore("").await);
        let passed = site.try_restore(&confirmed).await;
        assert_eq!(passed.ok()["records"], 3);
        assert!(!passed.stderr.contains(WAITS), "{passed:?}");
        let result = site.create(&broker, "--keep-last 7").await;
        let repaired = result["readBack"]["repaired"].to_string();
        assert!(
            repaired.contains("cannot be read by the store") && result["missed"].is_null(),
            "{result}"
        );
        assert!(part.exists());
        let rebuilt = site.try_restore("--rebuild").await;
        assert_eq!(rebuilt.ok()["records"], 93);
        assert!(!rebuilt.stderr.contains(WAITS), "{rebuilt:?}");
    }))
    .await;
}

#[tokio::test]
async fn an_outage_of_all_records_and_refused_credentials_are_no_damage() {
    for refusal in [BUSY, (403, "AccessDenied")] {
        let (site, bucket) = Site::with_bucket().await;
        add(
            &site.archive(),
            &orders(records(0..1200)),
            TimeDelta::days(1),
        )
        .await;
        let broker = site.restored("").await;
        bucket.set_rule(move |asked, _| {
            (asked.kind == "GET" && asked.name.contains("/data/")).then_some(refusal)
        });
        publish(&broker, "orders", 1).await;
        let result = site.create(&broker, "").await;
        assert!(
            result["readBack"]["error"].to_string().contains(refusal.1),
            "{result}"
        );
        assert!(
            result["missed"].is_null() && bucket.below("damage/").is_empty(),
            "{result}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn files_that_all_fail_are_saved_again_if_new_ones_can_be_read() {
    // Two files, more than a check reads before it gives up, and two of which the broker lacks one.
    join_all([(2, 0), (50, 0), (2, 1)].map(async |(count, expired)| {
        let (site, bucket) = Site::with_bucket().await;
        let broker = Released::with(&[("orders", vec![records(0..3); count])]).await;
        site.create(&broker, "").await;
        broker.expire("orders", expired).await;
        fail_reads(&bucket, &bucket.below("data/"), 99, false);
        let result = site.create(&broker, "").await;
        assert!(
            result["readBack"]["repaired"].is_string() && result["missed"].is_null(),
            "{result}"
        );
        assert_eq!(bucket.below("damage/").len(), count - expired as usize);
        if expired == 0 {
            site.assert_restores(&broker).await;
        }
    }))
    .await;
}

#[tokio::test]
async fn a_restore_point_that_cannot_be_read_is_named_and_never_pruned() {
    let ((site, bucket), broker) = (
        Site::with_bucket().await,
        Released::with(&orders(records(0..3))).await,
    );
    let name = site.create(&broker, "").await["point"]
        .as_str()
        .unwrap()
        .to_owned();
    site.create(&broker, "").await;
    let point = bucket.below("points/").remove(0);
    bucket.set_rule(move |asked, _| {
        (asked.kind == "GET" && asked.name == point).then_some((503, "SlowDownRead"))
    });
    let error = site.create(&broker, "--keep-last 1").await["notPruned"].to_string();
    assert!(
        error.contains(&name) && error.contains("or delete it"),
        "{error}"
    );
    assert!(site.points().await.contains(&name) && bucket.below("damage/").is_empty());
}

#[tokio::test]
async fn an_unreadable_file_of_an_earlier_rebuild_fails_no_run() {
    let (site, bucket) = Site::with_bucket().await;
    // A run looks for the gaps of rebuilds when the broker lacks offsets, as after a compaction.
    let mut broker = Released::with(&orders(records([0, 2, 3]))).await;
    broker.set_compacted("orders").await;
    for _ in 0..2 {
        site.create(&broker, "").await;
        broker = site.rebuild(broker, "").await.0;
    }
    site.create(&broker, "").await;
    bucket.set_rule(|asked, _| {
        (asked.kind == "GET" && asked.name.ends_with("1.generation"))
            .then_some((503, "SlowDownRead"))
    });
    publish(&broker, "orders", 1).await;
    site.try_create(&broker, "")
        .await
        .prints("what rebuild 1 has left out");
    site.assert_restores(&broker).await;
}
