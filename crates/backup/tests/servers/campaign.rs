//! Random losses under load, and measurements.

use std::collections::HashMap;
use std::sync::{LazyLock, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use chrono::{DateTime, TimeDelta, Utc};
use futures::future::join_all;
use rivven_backup::broker::Broker;
use rivven_backup::format::Record;
use rivven_test_support::bounds;
use rivven_test_support::depth;
use rivven_test_support::seed::seed;
use tokio::time::sleep;

use crate::broker::Released;
use crate::cli::{Site, time};
use crate::made::{add, noise, orders, records};

const PARTITIONS: u32 = 12;

fn random(below: u64) -> u64 {
    static RANDOM: LazyLock<Mutex<fastrand::Rng>> =
        LazyLock::new(|| Mutex::new(fastrand::Rng::with_seed(seed(1))));
    RANDOM.lock().unwrap().u64(..below)
}

async fn saved_empty_broker() -> (Site, Released) {
    let (site, broker) = (Site::new(), Released::empty().await);
    broker.create_topic("orders", PARTITIONS).await;
    site.create(&broker, "").await;
    (site, broker)
}

struct Acknowledged {
    /// Partition and offset.
    place: (u32, u64),
    value: Bytes,
    at: DateTime<Utc>,
}

/// Publishes one record of 1 KB after the other, until the time is up or the broker is gone.
async fn produce(mut client: Broker, limit: Duration) -> Vec<Acknowledged> {
    let (began, mut all) = (Instant::now(), Vec::new());
    while began.elapsed() < limit {
        let partition = random(PARTITIONS.into()) as u32;
        let value = Bytes::from(format!("{:1000}", random(u64::MAX)));
        let record = Record {
            value: value.clone(),
            ..Record::default()
        };
        let Ok(offset) = client.publish("orders", partition, vec![record]).await else {
            break;
        };
        all.push(Acknowledged {
            place: (partition, offset),
            value,
            at: Utc::now(),
        });
    }
    all
}

#[tokio::test]
async fn a_restore_into_a_running_broker_beside_the_published_client() {
    let (site, broker) = (Site::new(), Released::empty().await);
    let each = depth::size(40, 200, 1000);
    let topics = [
        ("many", vec![records(0..each); PARTITIONS as usize]),
        ("one", vec![records(0..each * 3)]),
    ];
    add(&site.archive(), &topics, TimeDelta::zero()).await;
    let rate =
        |count: u64, began: Instant| u128::from(count) * 1000 / began.elapsed().as_millis().max(1);
    for (topic, partitions) in &topics {
        let (began, count) = (Instant::now(), partitions.concat().len() as u64);
        let restore = format!("restore --target {} --topics {topic}", broker.address);
        let result = site.read(&restore).await.ok();
        assert_eq!(result["written"], count);
        println!(
            "restore of {} partitions: {} records/s",
            partitions.len(),
            rate(count, began)
        );
    }
    broker.create_topic("direct", PARTITIONS).await;
    let clients = join_all((0..64).map(|_| broker.client())).await;
    let began = Instant::now();
    let producers = (0..).zip(clients).map(async |(number, mut client)| {
        for record in records(0..each / 5) {
            client
                .publish_to_partition("direct", number % PARTITIONS, record.key, record.value)
                .await
                .unwrap();
        }
    });
    join_all(producers).await;
    println!(
        "64 published clients: {} records/s",
        rate(64 * each / 5, began)
    );
}

mod benchmark {
    use super::*;

    #[tokio::test]
    async fn a_lone_producer_with_and_without_a_follower() {
        let (site, broker) = saved_empty_broker().await;
        let run = async || {
            let limit = Duration::from_secs(bounds::limit(6, 1));
            f64::from(produce(broker.connect().await, limit).await.len() as u32)
        };
        let mut ratios = Vec::new();
        for _ in 0..bounds::limit(5, 1) {
            let alone = run().await;
            let follower = site.follow(&broker.address, 1).await;
            follower.caught_up().await;
            let beside = run().await;
            follower.kill();
            println!("{alone} records alone, {beside} with a follower");
            ratios.push(beside / alone);
        }
        ratios.sort_by(f64::total_cmp);
        let median = ratios[ratios.len() / 2];
        println!("median {median:.2} of the rate");
        assert!(!bounds::are_exact() || median >= 0.9);
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_follower_that_is_far_behind_has_bounded_memory() {
        let (site, mut backlog) = (Site::new(), (0..4000).map(noise).collect::<Vec<_>>());
        backlog[2000].value = (0..420).flat_map(|seed| noise(seed).value).collect();
        add(&site.archive(), &orders([]), TimeDelta::zero()).await;
        let broker = Released::with(&orders(backlog)).await;
        let follower = site.follow(&broker.address, 1).await;
        follower.caught_up().await;
        let kib = follower.process.peak_kib();
        println!("88 MB behind, with one record of 8 MiB: follower {kib} KiB");
        assert!(kib < 64 << 10);
        let copy = site.restored("").await;
        let compared = site.compare(&broker.address, &copy).await.ok();
        assert_eq!(compared["records"], 4000);
        site.create(&broker, "").await;
        assert_eq!(
            site.read("verify").await.ok()["records"],
            4000,
            "compaction leaves one copy"
        );
    }

    mod benchmark {
        use super::*;

        #[tokio::test]
        async fn random_losses_cost_only_the_last_interval() {
            let (site, mut broker) = saved_empty_broker().await;
            let (mut kept, mut ends) = (Vec::<Acknowledged>::new(), HashMap::new());
            let (losses, mut missing, mut worst, mut kib) = (depth::size(3, 6, 20), 0, 0, 0);
            for loss in 0..losses {
                let follower = site.follow(&broker.address, 1).await;
                let mut producers = Vec::new();
                for _ in 0..4 {
                    producers.push(tokio::spawn(produce(broker.connect().await, Duration::MAX)));
                }
                let saved_before = Utc::now();
                follower.caught_up().await;
                if loss % 3 == 1 {
                    let result = site.create(&broker, "--keep-last 1").await;
                    assert!(
                        result["gaps"] == 0 && result["protected"].is_null(),
                        "{result}"
                    );
                }
                sleep(Duration::from_millis(random(1500))).await;
                let (status, lost_at) = (follower.status().await, Utc::now());
                assert!(status["diverged"].is_null(), "{status}");
                kib = kib.max(follower.process.peak_kib());
                follower.kill();
                let addresses = broker.lose();
                let new: Vec<_> = join_all(producers)
                    .await
                    .into_iter()
                    .flat_map(Result::unwrap)
                    .collect();
                assert!(
                    new.iter()
                        .all(|record| Some(&record.place.1) > ends.get(&record.place.0)),
                    "an offset was given out again"
                );

                let (volume, outcome) = site.volume("--rebuild").await;
                let until = time(&outcome.ok()["until"]).unwrap();
                assert!(Some(until) >= time(&status["recoverableUntil"]));
                broker = Released::start_at(volume, addresses).await;
                let mut there = HashMap::new();
                for ((_, partition), (_, records)) in broker.everything().await {
                    there.extend(
                        records
                            .into_iter()
                            .map(|record| ((partition, record.offset), record.value)),
                    );
                }
                for record in new {
                    let end = ends.entry(record.place.0).or_default();
                    *end = record.place.1.max(*end);
                    if record.at < until.max(saved_before) || there.contains_key(&record.place) {
                        kept.push(record);
                    } else {
                        missing += 1;
                        worst = worst.max((lost_at - record.at).num_milliseconds());
                    }
                }
                assert!(
                    kept.iter()
                        .all(|record| there.get(&record.place) == Some(&record.value)),
                    "loss {loss}"
                );
            }
            let all = kept.len() + missing;
            println!(
                "{losses} losses: {all} records acknowledged, {missing} missing, the oldest {worst} ms before its loss; follower {kib} KiB"
            );
            assert!(kib < 64 << 10);
            // One interval, and two seconds for a round. On a busy machine, `saved_before` bounds the loss.
            assert!(worst <= 3000 || !bounds::are_exact(), "{worst} ms");
        }
    }
}
