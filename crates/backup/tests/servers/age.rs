//! The work of a command does not grow with the age of the archive.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use bytes::Bytes;
use chrono::{TimeDelta, Utc};
use futures::future::join_all;
use rivven_backup::format::point::{self, File, sha256};
use rivven_test_support::bounds;
use serde_json::{Value, json};

use crate::broker::Released;
use crate::bucket::{Asked, Bucket};
use crate::cli::{Site, publish, shop, until_now};
use crate::made::records;

/// Imitates hourly runs before the newest restore point. Each has its own file in each partition of `orders`.
fn add_history(bucket: &Bucket, hours: i64) {
    let newest = bucket.below("points/").pop().unwrap();
    bucket.edit(|files| {
        let template = serde_json::from_slice::<Value>(&files[&newest].0).unwrap()["point"].take();
        for hour in 1..=hours {
            let (mut point, time) = (template.clone(), Utc::now() - TimeDelta::hours(hour));
            (point["time"], point["notes"]["began"]) = (json!(time), json!(time));
            point["notes"]["journal"] = json!(time.timestamp_micros());
            let mut topic = point["topics"]["orders"].take();
            for (number, partition) in topic["partitions"]
                .as_array_mut()
                .unwrap()
                .iter_mut()
                .enumerate()
            {
                let mut file: File = partition["files"][0].as_str().unwrap().parse().unwrap();
                let content = files[&format!("orders/data/orders/{number}/0/{file}")]
                    .0
                    .clone();
                file.timestamp -= hour;
                files.insert(
                    format!("orders/data/earlier/{number}/0/{file}"),
                    (content, time),
                );
                partition["files"] = json!([file]);
            }
            point["topics"] = json!({ "earlier": topic });
            let text = point.to_string();
            let sealed = format!(
                r#"{{"format":1,"sha256":"{}","point":{text}}}"#,
                sha256(text.as_bytes())
            );
            files.insert(
                format!("orders/points/{}.json", point::name(time)),
                (Bytes::from(sealed), time),
            );
        }
    });
}

/// How often each restore point was read.
fn reads_of_points(log: &[Asked]) -> Vec<usize> {
    let mut reads = BTreeMap::new();
    for asked in log
        .iter()
        .filter(|it| it.kind == "GET" && it.name.contains("/points/"))
    {
        *reads.entry(&asked.name).or_default() += 1;
    }
    reads.into_values().collect()
}

#[tokio::test]
async fn commands_read_only_the_restore_points_that_they_need_and_each_once() {
    for topics in ["", "--exclude payments"] {
        let ((site, bucket), broker) = (Site::with_bucket().await, shop().await);
        site.create(&broker, topics).await;
        add_history(&bucket, 200);
        bucket.take_log();
        site.create(&broker, &format!("{topics} --keep-last 190"))
            .await;
        assert_eq!(reads_of_points(&bucket.take_log()), [1; 202], "{topics}");
        assert_eq!(bucket.below("data/earlier").len(), 188);

        site.create(&broker, &format!("{topics} --read-back-mib-per-day 0"))
            .await;
        assert_eq!(reads_of_points(&bucket.take_log()), [1], "{topics}");
        site.restore("").await;
        assert_eq!(reads_of_points(&bucket.take_log()), [1], "{topics}");
    }
}

#[tokio::test]
async fn runs_and_restores_pass_few_of_the_delete_markers_of_a_journal() {
    const DAYS: i64 = 90;
    let ((site, bucket), broker) = (Site::with_bucket().await, shop().await);
    let follow = async || {
        publish(&broker, "orders", 1).await;
        site.follow(&broker.address, 1).await.has_saved().await;
    };
    site.create(&broker, "").await;
    follow().await;
    site.create(&broker, "--keep-last 1").await;
    add_history(&bucket, 240);
    let stamps =
        (0..DAYS * 24).map(|hour| (Utc::now() - TimeDelta::hours(hour + 1)).timestamp_micros());
    bucket.add_delete_markers(stamps.map(|it| format!("orders/journal/nightly/{it}-{it}")));

    follow().await;
    site.assert_restores(&broker).await;
    assert_eq!(bucket.passed_markers(), 0);
    site.create(&broker, "--keep-days 30").await;
    assert!(bucket.passed_markers() < 48, "{}", bucket.passed_markers());
    site.restore("--rebuild").await;
    assert!(
        bucket.passed_markers() >= DAYS as usize * 24,
        "a rebuild lists the whole journal"
    );
}

mod long {
    use super::*;

    const PARTITIONS: u32 = 100;

    async fn saved_partitions() -> (Site, Bucket, Released) {
        let (site, bucket) = Site::with_bucket().await;
        let broker = Released::with(&[("orders", vec![records(0..3); PARTITIONS as usize])]).await;
        site.create(&broker, "").await;
        (site, bucket, broker)
    }

    /// Runs a command, and returns the most MiB that it had resident.
    async fn peak_mib(site: &Site, words: &str) -> u64 {
        let (mut process, mut kib) = (site.spawn(words), 0);
        let status = format!("/proc/{}/status", process.pid().as_raw_nonzero());
        let mut ticks = tokio::time::interval(Duration::from_millis(10));
        while process.is_running() {
            let text = fs::read_to_string(&status).unwrap_or_default();
            let peak = text
                .split("VmHWM:")
                .nth(1)
                .and_then(|it| it.split_whitespace().next()?.parse().ok());
            kib = peak.unwrap_or(kib);
            ticks.tick().await;
        }
        assert_eq!(process.exit_code().await, Some(0), "{}", process.log());
        kib >> 10
    }

    /// The numbers of listings and of other requests.
    fn requests(log: &[Asked]) -> (usize, usize) {
        let listings = log.iter().filter(|it| it.kind == "LIST").count();
        (listings, log.len() - listings)
    }

    mod benchmark {
        use super::*;

        #[tokio::test(flavor = "multi_thread")]
        async fn ten_times_the_age_needs_little_memory_and_the_same_reads_for_a_restore() {
            let mut restores = Vec::new();
            for days in [9, 90] {
                let (site, bucket, broker) = saved_partitions().await;
                add_history(&bucket, days * 24);
                bucket.take_log();
                let mib = peak_mib(
                    &site,
                    &format!(
                        "{} --keep-last {}",
                        site.creation(&broker.address),
                        days * 24 + 1
                    ),
                )
                .await;
                let log = bucket.take_log();
                assert_eq!(bucket.below("points/").len() as i64, days * 24 + 1);
                assert_eq!(reads_of_points(&log).into_iter().max(), Some(1));
                site.restore("").await;
                let (run, restore) = (requests(&log), requests(&bucket.take_log()));
                println!(
                    "{days} days: a run needs {mib} MiB, {} listings and {} other requests; a restore {} listings and {} other requests",
                    run.0, run.1, restore.0, restore.1
                );
                assert!(mib < 64);
                restores.push(restore.1);
            }
            assert_eq!(restores, [1 + PARTITIONS as usize; 2]);
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn a_rebuild_to_a_time_does_not_wait_for_each_round_of_each_partition() {
            const ROUNDS: u32 = 30;
            const LATENCY: Duration = Duration::from_millis(50);
            let (site, bucket, broker) = saved_partitions().await;
            for _ in 0..ROUNDS {
                join_all((0..10).map(async |first| {
                    let mut client = broker.connect().await;
                    for partition in (first..PARTITIONS).step_by(10) {
                        client
                            .publish("orders", partition, records(1..2))
                            .await
                            .unwrap();
                    }
                }))
                .await;
                site.follow(&broker.address, 1).await.has_saved().await;
            }
            let options = format!("--rebuild {}", until_now().await);
            bucket.set_latency(LATENCY);
            let began = Instant::now();
            assert_eq!(
                site.restore(&options).await["records"],
                (3 + ROUNDS) * PARTITIONS
            );
            let seconds = began.elapsed().as_secs_f64();
            let serial = (LATENCY * ROUNDS * PARTITIONS).as_secs_f64();
            println!(
                "a rebuild to a time takes {seconds:.1} s, and one read for each round and partition {serial:.1} s: ratio {:.1}",
                serial / seconds
            );
            assert!(serial / seconds >= bounds::limit(10.0, 3.0));
        }
    }
}
