//! Quotas of logins and of namespaces, on the released broker.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures::future::join_all;
use rivven_broker_client::wire;
use rivven_protocol::{Request, Response};
use rivven_test_support::bounds;
use rivven_test_support::wait::eventually;
use rivven_test_support::wire::{consume, create_topic, publish, publish_batch};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use crate::support::access::{assert_contains, idempotent, policy, user};
use crate::support::client::{Client, handshake};
use crate::support::pod::Pod;
use crate::transactions::request;

const KIB: u32 = 1024;

/// `app` has its own quota, and `team.flood` and `team.webhook` share that of their namespace.
fn limiting(own: &Value, shared: &Value) -> Value {
    let everything = json!({ "*": ["Read", "Write"] });
    let mut policy = policy();
    policy["users"]["app"] = user(json!({ "topics": everything, "quota": own }));
    policy["users"]["neighbour"] = user(json!({ "topics": everything }));
    for login in ["team.flood", "team.webhook"] {
        policy["users"][login] = user(json!({ "topics": everything, "namespace": "team" }));
    }
    policy["namespaces"] = json!({ "team": shared });
    policy
}

fn own(direction: &str, bytes: u32) -> Value {
    limiting(&json!({ direction: bytes }), &json!({}))
}

fn record(bytes: u32) -> Request {
    publish("orders", 0, vec![b'x'; bytes as usize])
}

async fn connections(pod: &Pod, login: &str, count: usize) -> Vec<TcpStream> {
    join_all((0..count).map(|_| pod.as_user(login))).await
}

/// What was acknowledged.
#[derive(Default)]
struct Produced {
    offsets: BTreeSet<u64>,
    /// The latency of each request that was answered in time.
    latencies: Vec<Duration>,
}

/// Repeats a publish on each connection for this long.
async fn produce(streams: &mut [TcpStream], request: &Request, time: Duration) -> Produced {
    let end = Instant::now() + time;
    let each = join_all(streams.iter_mut().map(async |stream| {
        let mut produced = Produced::default();
        while let began = Instant::now()
            && began < end
        {
            match stream.ok(request).await {
                Response::Published { offset, .. } => produced.offsets.extend([offset]),
                Response::PublishedBatch {
                    base_offset,
                    record_count,
                    ..
                } => {
                    produced
                        .offsets
                        .extend(base_offset..base_offset + u64::from(record_count));
                }
                other => panic!("{other:?}"),
            }
            produced
                .latencies
                .extend((Instant::now() <= end).then(|| began.elapsed()));
        }
        produced
    }));
    let mut all = Produced::default();
    for one in each.await {
        all.offsets.extend(one.offsets);
        all.latencies.extend(one.latencies);
    }
    all
}

/// Reads `orders` again and again on each connection, and returns the bytes of the records that arrive in time.
async fn fetch(streams: &mut [TcpStream], records: u64, time: Duration) -> u32 {
    let end = Instant::now() + time;
    let each = join_all(streams.iter_mut().map(async |stream| {
        let (mut next, mut bytes) = (0, 0);
        loop {
            let Response::Messages { messages } = stream.ok(&consume("orders", 0, next)).await
            else {
                panic!("no page")
            };
            if Instant::now() > end {
                return bytes;
            }
            assert_eq!(
                messages.first().map(|it| it.offset),
                Some(next),
                "an empty page, or a gap"
            );
            next = (next + messages.len() as u64) % records;
            bytes += messages.iter().map(|it| it.value.len()).sum::<usize>();
        }
    }));
    u32::try_from(each.await.into_iter().sum::<usize>()).unwrap()
}

async fn stored(pod: &Pod) -> BTreeSet<u64> {
    let (mut stream, mut offsets) = (pod.as_user("neighbour").await, BTreeSet::new());
    loop {
        let next = offsets.last().map_or(0, |it| it + 1);
        match stream.ok(&consume("orders", 0, next)).await {
            Response::Messages { messages } if messages.is_empty() => return offsets,
            Response::Messages { messages } => offsets.extend(messages.iter().map(|it| it.offset)),
            other => panic!("{other:?}"),
        }
    }
}

async fn until_delayed(pod: &Pod) {
    eventually("a delay", async || {
        let series = r#"rivven_proxy_quota_delay_seconds_total{user="app",direction="produce"}"#;
        pod.get("/metrics").await.1.contains(series)
    })
    .await;
}

#[tokio::test]
async fn a_record_above_the_allowance_delays_the_next_and_no_name_of_a_client_is_exempt() {
    let pod = Pod::guarded(&own("produce", 32 * KIB));
    let _running = pod.start_with_orders().await;
    let mut stream = pod.as_user("app").await;
    stream.ok(&handshake("rivven-backup")).await;
    let began = Instant::now();
    stream.ok(&record(96 * KIB)).await;
    assert_eq!(pod.stored_orders().await, 1);
    stream.ok(&record(1)).await;
    assert!(
        began.elapsed() >= Duration::from_secs(2),
        "{:?}",
        began.elapsed()
    );
    until_delayed(&pod).await;
    let health: Value = serde_json::from_str(&pod.get("/health").await.1).unwrap();
    assert_eq!(
        health["proxy"]["limitedLogins"],
        json!({ "app": ["produce"] })
    );
    assert_eq!(pod.stored_orders().await, 2);
}

#[tokio::test]
async fn a_waiting_publish_holds_up_nobody_else_and_runs_when_its_quota_is_removed() {
    let pod = Pod::guarded(&own("produce", KIB));
    let _running = pod.start_with_orders().await;
    let (mut waiting, mut second) = (pod.as_user("app").await, pod.as_user("app").await);
    // At this rate, its debt lasts for over 15 minutes.
    let large = record(1000 * KIB);
    waiting.ok(&large).await;
    let meanwhile = async {
        until_delayed(&pod).await;
        pod.as_user("neighbour").await.ok(&large).await;
        second.ok(&consume("orders", 0, 0)).await;
        assert_eq!(pod.stored_orders().await, 2);
        pod.apply(&limiting(&json!({}), &json!({}))).await;
    };
    tokio::join!(waiting.ok(&large), meanwhile);
    assert_eq!(pod.stored_orders().await, 3);
}

#[tokio::test]
async fn a_waiting_publish_does_not_hold_up_a_restart_and_is_not_lost() {
    let pod = Pod::guarded(&own("produce", KIB));
    let (mut proxy, mut broker) = pod.start_with_orders().await;
    let mut stream = pod.as_user("app").await;
    let restart = async {
        until_delayed(&pod).await;
        let began = Instant::now();
        let codes = tokio::join!(proxy.terminate(), broker.process.terminate());
        assert_eq!(codes, (Some(0), Some(0)));
        // The broker would wait ten seconds for an open connection.
        assert!(
            began.elapsed() < Duration::from_secs(9),
            "{:?}",
            began.elapsed()
        );
    };
    let large = record(1000 * KIB);
    stream.ok(&large).await;
    let (answer, ()) = tokio::join!(stream.ok(&large), restart);
    assert!(
        matches!(answer, Response::Published { offset: 1, .. }),
        "{answer:?}"
    );
}

#[tokio::test]
async fn pipelined_requests_share_twenty_seconds_and_then_a_publish_is_refused_and_a_fetch_gets_one_record()
 {
    let pod = Pod::guarded(&limiting(
        &json!({}),
        &json!({ "produce": KIB, "consume": KIB }),
    ));
    let _running = pod.start_with_orders().await;
    let (mut producer, mut consumer) = (
        pod.as_user("team.flood").await,
        pod.as_user("team.flood").await,
    );
    producer.ok(&record(1000 * KIB)).await;
    let small = publish_batch("orders", 0, vec![vec![b'x']; 9]);
    pod.as_user("neighbour").await.ok(&small).await;
    consumer.ok(&consume("orders", 0, 0)).await;
    let began = Instant::now();
    for _ in 0..3 {
        producer.submit(&record(40 * KIB)).await;
        consumer.submit(&consume("orders", 0, 1)).await;
    }
    for _ in 0..3 {
        assert_contains(
            producer.answer().await,
            "QUOTA_EXCEEDED: user team.flood has waited too long for the quota of namespace team of 1024",
        );
        let page = consumer.answer().await;
        assert!(
            matches!(&page, Response::Messages { messages } if messages.len() == 1),
            "{page:?}"
        );
    }
    assert!(
        (20..30).contains(&began.elapsed().as_secs()),
        "{:?}",
        began.elapsed()
    );
    assert_eq!(pod.stored_orders().await, 10);
}

#[tokio::test]
async fn a_producer_that_closes_has_its_record_stored_and_pays_only_for_what_has_arrived() {
    let pod = Pod::guarded(&own("produce", 8 * KIB));
    let _running = pod.start_with_orders().await;
    pod.as_user("app").await.ok(&record(16 * KIB)).await;
    pod.as_user("app").await.submit(&record(1)).await;
    eventually("the record", async || pod.stored_orders().await == 2).await;

    // Each would cost two minutes.
    let frame = wire::frame(&record(1000 * KIB), 0).unwrap();
    for mut stream in connections(&pod, "app", 3).await {
        stream.write_all(&frame[..2000]).await.unwrap();
    }
    pod.as_user("app").await.ok(&record(1)).await;
    assert_eq!(pod.stored_orders().await, 3);
}

#[tokio::test]
async fn a_delay_does_not_count_against_the_deadline_of_a_transaction() {
    let pod = Pod::guarded(&own("produce", 8 * KIB));
    let _running = pod.start_with_orders().await;
    let mut stream = pod.as_user("app").await;
    let (producer, epoch) = stream.init(None).await;
    stream.ok(&request("Begin", producer, Some(3000))).await;
    stream
        .ok(&idempotent((producer, epoch), 0, 56 * KIB as usize))
        .await;
    stream.ok(&idempotent((producer, epoch), 1, 1)).await;
    stream.ok(&request("Commit", producer, None)).await;
}

#[tokio::test]
async fn a_flood_does_not_starve_another_login_of_its_namespace() {
    let (rate, time) = (64 * KIB, Duration::from_secs(4));
    let pod = Pod::guarded(&limiting(&json!({}), &json!({ "produce": rate })));
    let _running = pod.start_with_orders().await;
    let (mut flood, mut webhook) = (
        connections(&pod, "team.flood", 20).await,
        connections(&pod, "team.webhook", 1).await,
    );
    let request = record(4 * KIB);
    let (flood, webhook) = tokio::join!(
        produce(&mut flood, &request, time),
        produce(&mut webhook, &request, time)
    );
    let (flood, webhook) = (flood.latencies.len(), webhook.latencies.len());
    // Four seconds and the one that is saved up allow 80 records, and each login owes one more. By connections, the
    // webhook would get 4 of them.
    assert!(
        flood + webhook <= 82 && webhook >= 12,
        "{flood} and {webhook}"
    );
}

#[tokio::test]
async fn pages_are_shortened_to_the_quota_but_never_empty() {
    let (rate, time) = (32 * KIB, Duration::from_secs(3));
    let pod = Pod::guarded(&own("consume", rate));
    let _running = pod.start_with_orders().await;
    let batch = publish_batch("orders", 0, vec![vec![b'x'; 2 * KIB as usize]; 200]);
    pod.as_user("app").await.ok(&batch).await;
    let bytes = fetch(&mut connections(&pod, "app", 5).await, 200, time).await;
    // One whole page would have more than the allowance of twelve seconds.
    assert!((rate..=5 * rate).contains(&bytes), "{bytes}");
}

#[tokio::test]
async fn a_forwarder_exits_by_itself_only_while_no_client_is_connected() {
    let pod = Pod::guarded(&own("produce", 8 * KIB));
    let _running = pod.start_with_orders().await;
    let (mut forwarder, address) = pod.forward_as("app", &["--exit-when-idle-seconds=3"]).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    // The forwarder also outlasts a delay of four seconds.
    stream.ok(&record(40 * KIB)).await;
    stream.ok(&record(1)).await;
    drop(stream);
    assert_eq!(forwarder.exit_code().await, Some(0));
}

mod long {
    mod benchmark {
        use super::super::*;

        fn share_of(rate: u32, bytes: u32, time: Duration) -> f64 {
            f64::from(bytes) / f64::from(rate) / time.as_secs_f64()
        }

        /// Returns the requests a second, and a description with the median and the 99th percentile of their latency.
        fn summary(mut produced: Produced, time: Duration) -> (f64, String) {
            produced.latencies.sort_unstable();
            let all = &produced.latencies;
            let rate = f64::from(u32::try_from(all.len()).unwrap()) / time.as_secs_f64();
            let [median, worst] = [all.len() / 2, all.len() * 99 / 100].map(|at| all[at]);
            (rate, format!("{rate:.0}/s | {median:.1?} | {worst:.1?}"))
        }

        #[tokio::test]
        async fn a_limited_login_gets_its_limit_with_one_connection_and_with_fifty() {
            let (rate, time) = (512 * KIB, Duration::from_secs(bounds::limit(30, 5)));
            let range = bounds::limit(0.9..=1.1, 0.2..=1.4);
            for count in [1, 50] {
                let quota = json!({ "produce": rate, "consume": rate });
                let pod = Pod {
                    max_connections: 200,
                    ..Pod::guarded(&limiting(&quota, &json!({})))
                };
                let _running = pod.start_with_orders().await;
                let request = record(8 * KIB);
                // The consumers must not run out of records.
                let batch = publish_batch("orders", 0, vec![vec![b'x'; 8 * KIB as usize]; 64]);
                let mut neighbour = pod.as_user("neighbour").await;
                for _ in 0..time.as_secs() {
                    neighbour.ok(&batch).await;
                }
                let filled: BTreeSet<_> = (0..64 * time.as_secs()).collect();
                let (mut producers, mut consumers) = (
                    connections(&pod, "app", count).await,
                    connections(&pod, "app", count).await,
                );
                let (produced, fetched) = tokio::join!(
                    produce(&mut producers, &request, time),
                    fetch(&mut consumers, u64::MAX, time)
                );
                let published = u32::try_from(produced.latencies.len()).unwrap() * 8 * KIB;
                let shares = [published, fetched].map(|bytes| share_of(rate, bytes, time));
                let acknowledged = &filled | &produced.offsets;
                println!(
                    "{count} connections: produced {:.2} and consumed {:.2} of the limit; {} records acknowledged",
                    shares[0],
                    shares[1],
                    acknowledged.len()
                );
                assert_eq!(stored(&pod).await, acknowledged);
                assert!(shares.iter().all(|it| range.contains(it)), "{shares:?}");
            }
        }

        #[tokio::test]
        async fn records_of_ten_seconds_allowance_get_the_limit_too() {
            let (rate, time) = (64 * KIB, Duration::from_secs(bounds::limit(300, 35)));
            let pod = Pod::guarded(&own("produce", rate));
            let _running = pod.start_with_orders().await;
            let mut streams = connections(&pod, "app", 1).await;
            let produced = produce(&mut streams, &record(10 * rate), time).await;
            let published = u32::try_from(produced.latencies.len()).unwrap() * 10 * rate;
            let share = share_of(rate, published, time);
            println!("records of ten seconds' allowance: produced {share:.2} of the limit");
            assert_eq!(stored(&pod).await, produced.offsets);
            assert!(
                bounds::limit(0.9..=1.1, 0.8..=1.2).contains(&share),
                "{share}"
            );
        }

        #[tokio::test]
        async fn a_neighbour_keeps_its_rate_beside_a_limited_flood() {
            let pod = Pod::guarded(&own("produce", 256 * KIB));
            let _running = pod.start_with_orders().await;
            pod.direct().await.ok(&create_topic("flood", 1)).await;
            let (small, time) = (record(100), Duration::from_secs(bounds::limit(8, 1)));
            let large = publish_batch("flood", 0, vec![vec![b'x'; 4 * KIB as usize]; 4]);
            let mut neighbour = connections(&pod, "neighbour", 1).await;
            let mut rates = Vec::new();
            // `team.flood` has no limit here.
            for (title, login, count) in [
                ("alone", "app", 0),
                ("beside a limited flood", "app", 50),
                ("beside a flood", "team.flood", 50),
            ] {
                let mut flood = connections(&pod, login, count).await;
                let (produced, _) = tokio::join!(
                    produce(&mut neighbour, &small, time),
                    produce(&mut flood, &large, time)
                );
                let (rate, row) = summary(produced, time);
                println!("| {title} | {row} |");
                rates.push(rate);
            }
            assert!(rates[1] >= rates[0] * bounds::limit(0.8, 0.2), "{rates:?}");
        }
    }
}
