//! Behaviour of the released broker that retention relies on, tested with the operator's own requests. A
//! release that fails one of these tests needs its own row in the capability table.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use rivven_client::Client;
use rivven_conformance::process::{Node, TOKEN};
use rivven_fsm::retention::{
    Kept, KeptTopics, Listed, Log, Rules, Schedule, Scope, Unread, Weighed,
};
use rivven_operator::broker::{Access, BrokerAddress, Brokers, Token};
use rivven_protocol::{MessageData, Response};
use rivven_test_support::servers::released_broker;
use rivven_test_support::wire::{append_in_transaction, publish};
use tokio::time::Instant;

/// The sizes of a segment and of a record: ten records fill a segment.
const SEGMENT: usize = 50_000;
const RECORD: usize = 5_000;

/// A released broker with small segments, and the operator's client for it.
struct Broker {
    node: Node,
    brokers: Brokers,
    address: BrokerAddress,
    starts: u32,
}

impl Broker {
    async fn start() -> Self {
        Self::with_segments(SEGMENT).await
    }

    async fn with_segments(bytes: usize) -> Self {
        let mut node = Node::new(released_broker(), "retention-0").unwrap();
        node.set("RIVVEN_MAX_SEGMENT_SIZE", bytes.to_string());
        node.start().await.unwrap();
        let port = |address: String| address.rsplit_once(':').unwrap().1.parse().unwrap();
        let address = BrokerAddress {
            namespace: "default".to_owned(),
            pod: "retention-0".to_owned(),
            host: node.address().rsplit_once(':').unwrap().0.to_owned(),
            client_port: port(node.address()),
            api_port: port(node.api_address()),
            tls: None,
            logins: Vec::new(),
        };
        Self {
            node,
            brokers: Brokers::new(Access::Direct),
            address,
            starts: 1,
        }
    }

    /// The number of the broker's current run.
    fn incarnation(&self) -> String {
        self.starts.to_string()
    }

    async fn restart(&mut self) {
        self.node.restart().await.unwrap();
        self.starts += 1;
    }

    async fn client(&self) -> Client {
        self.node.client().await.unwrap()
    }

    async fn create(&self, topic: &str) {
        let mut client = self.client().await;
        client.create_topic(topic, Some(1)).await.unwrap();
    }

    async fn publish(&self, topic: &str, count: u32) {
        self.publish_of(topic, count, RECORD).await;
    }

    async fn publish_of(&self, topic: &str, count: u32, bytes: usize) {
        let mut wire = self.node.wire().await.unwrap();
        let request = publish(topic, 0, vec![b'x'; bytes]);
        for _ in 0..count {
            let response = wire.ask(&request).await.unwrap();
            assert!(matches!(response, Response::Published { .. }));
        }
    }

    /// Reads all records, in pages, because a response ends at a segment boundary.
    async fn read(&self, topic: &str) -> Vec<MessageData> {
        let mut client = self.client().await;
        let (mut at, next) = client.get_offset_bounds(topic, 0).await.unwrap();
        let mut all = Vec::new();
        while at < next {
            let page = client.consume(topic, 0, at, 1000).await.unwrap();
            at = page.last().expect("a record before the next offset").offset + 1;
            all.extend(page);
        }
        all
    }

    /// The offset below which all records are older than `before`, found by the operator's queries.
    async fn until(&self, topic: &str, before: i64) -> Option<u64> {
        let aged = self
            .brokers
            .expired_offset(&self.address, &self.incarnation(), (topic, 0), before)
            .await
            .unwrap();
        aged.until(before)
    }

    /// The partition's first and next offset.
    async fn log(&self, topic: &str) -> Log {
        let (token, topics) = (
            Token::new(TOKEN).unwrap(),
            BTreeSet::from([topic.to_owned()]),
        );
        self.brokers
            .logs(&self.address, &token, &topics)
            .await
            .unwrap()[topic][0]
    }

    /// The sizes of up to `records` records, from an offset on.
    async fn weighed(&self, topic: &str, from: u64, records: u32) -> Vec<Weighed> {
        let unread = Unread {
            topic: topic.to_owned(),
            partition: 0,
            from,
            records,
        };
        self.brokers
            .weigh(&self.address, &self.incarnation(), &unread)
            .await
            .unwrap()
    }

    async fn delete(&self, topic: &str, before: u64) {
        let offsets = [(0, before)];
        self.brokers
            .delete_records(&self.address, &self.incarnation(), topic, &offsets)
            .await
            .unwrap();
    }

    /// The number of a topic's segments, and their total size.
    fn segments(&self, topic: &str) -> (usize, u64) {
        let folder = self.node.data().join(topic).join("partition-0");
        let files = fs::read_dir(folder).unwrap().map(|file| file.unwrap());
        let logs: Vec<_> = files
            .filter(|file| file.path().extension().is_some_and(|kind| kind == "log"))
            .collect();
        (
            logs.len(),
            logs.iter().map(|log| log.metadata().unwrap().len()).sum(),
        )
    }
}

fn offsets(records: &[MessageData]) -> Vec<u64> {
    records.iter().map(|record| record.offset).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_by_time_deletes_only_older_records_and_frees_disk() {
    let mut broker = Broker::start().await;
    broker.create("orders").await;
    broker.publish("orders", 100).await;
    let all = broker.read("orders").await;
    assert_eq!(all.len(), 100);
    let before = broker.segments("orders");
    // Records with the same timestamp are kept or deleted together.
    let time = all[77].timestamp;
    let first_left = all
        .iter()
        .find(|record| record.timestamp >= time)
        .unwrap()
        .offset;
    assert_eq!(
        broker.until("orders", all[0].timestamp).await,
        None,
        "none is older than the first"
    );
    assert_eq!(broker.until("orders", time).await, Some(first_left));

    broker.delete("orders", first_left).await;
    let after = broker.segments("orders");
    println!(
        "of {before:?} segments and bytes, {after:?} are left after the first {first_left} of 100 records"
    );
    assert!(
        after.0 <= 4 && after.1 < before.1 * 4 / 10,
        "{before:?}, {after:?}"
    );
    assert_eq!(
        offsets(&broker.read("orders").await),
        (first_left..100).collect::<Vec<_>>(),
        "none younger"
    );

    // After a restart, deleted records of a partly deleted segment reappear, and expire again.
    broker.restart().await;
    let again = offsets(&broker.read("orders").await);
    assert!(
        again[0] <= first_left && first_left - again[0] <= 10,
        "whole segments stay away: {again:?}"
    );
    assert_eq!(
        broker.until("orders", time).await,
        Some(first_left).filter(|left| *left > again[0])
    );
    // A cutoff in the future expires all records, except a record published after the query.
    assert_eq!(broker.until("orders", i64::MAX).await, Some(100));
    broker.publish("orders", 1).await;
    broker.delete("orders", 100).await;
    assert_eq!(offsets(&broker.read("orders").await), [100]);
}

#[tokio::test(flavor = "multi_thread")]
async fn record_size_estimates_are_at_most_slightly_below_disk_usage() {
    let broker = Broker::with_segments(1 << 30).await;
    let mut client = broker.client().await;
    for (topic, size) in [("empty", 0), ("small", 100), ("large", 100_000)] {
        client.create_topic(topic, Some(1)).await.unwrap();
        broker.publish_of(topic, 50, size).await;
        let (key, value) = (Some(b"key".to_vec()), vec![b'x'; size]);
        client
            .publish_to_partition(topic, 0, key, value)
            .await
            .unwrap();
        assert_eq!(broker.log(topic).await, Log { first: 0, next: 51 });
        let mut weighed = Vec::new();
        while let from @ 0..51 = weighed.last().map_or(0, |last: &Weighed| last.offset + 1) {
            weighed.extend(broker.weighed(topic, from, 256).await);
        }
        let (sum, disk) = (
            weighed.iter().map(|record| record.bytes).sum::<u64>(),
            broker.segments(topic).1,
        );
        println!(
            "{topic}: {} records weigh {sum} of {disk} bytes",
            weighed.len()
        );
        assert_eq!(weighed.len(), 51);
        assert!(
            sum <= disk && sum >= disk * 6 / 10,
            "{topic}: {sum} of {disk}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_is_bounded_and_an_oversized_one_is_retried_smaller() {
    let broker = Broker::with_segments(1 << 30).await;
    broker.create("orders").await;
    broker.publish_of("orders", 20, 100_000).await;
    assert_eq!(
        broker.weighed("orders", 0, 100).await.len(),
        5,
        "up to 4 KiB for each record, and one more"
    );
    broker.publish_of("orders", 4, 4_000_000).await;
    // Three such records exceed the protocol's message size.
    let alone = broker.weighed("orders", 20, 2000).await;
    assert_eq!(
        alone.iter().map(|record| record.offset).collect::<Vec<_>>(),
        [20]
    );
}

/// The offset before which the operator would delete records to meet a size limit.
async fn beyond(broker: &Broker, schedule: &mut Schedule, bytes: i64) -> Option<u64> {
    let named = BTreeMap::from([("orders".to_owned(), Kept { bytes, ..Kept::ALL })]);
    let rules = Rules {
        scope: Scope::Managed,
        default: Kept::ALL,
        named,
        released: KeptTopics::default(),
        all_read: true,
    };
    assert!(schedule.is_due(&broker.incarnation(), &rules, 0));
    schedule.begin(
        &rules,
        vec![Listed {
            name: "orders".to_owned(),
            shown: None,
        }],
        0,
        0,
    );
    schedule.see(BTreeMap::from([(
        "orders".to_owned(),
        vec![broker.log("orders").await],
    )]));
    while let Some(unread) = schedule.unread() {
        let page = broker.weighed("orders", unread.from, unread.records).await;
        schedule.weigh(unread, &page);
    }
    schedule.answered().map(|expired| expired.offsets[0].1)
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_by_size_keeps_the_limit_plus_at_most_a_segment() {
    const KEPT: u32 = 200_000;
    let mut broker = Broker::start().await;
    broker.create("orders").await;
    broker.publish("orders", 200).await;
    let mut schedule = Schedule::default();
    for start in ["at first", "after a restart"] {
        let first = beyond(&broker, &mut schedule, KEPT.into())
            .await
            .expect("it is too large");
        broker.delete("orders", first).await;
        let (segments, disk) = broker.segments("orders");
        let left = broker.read("orders").await.len();
        println!(
            "{start}: {left} records are left, and {disk} bytes in {segments} segments, of {KEPT} to keep"
        );
        assert!((40..=42).contains(&left), "{left}");
        assert!((u64::from(KEPT)..270_000).contains(&disk), "{disk}");
        // After a restart, the deleted records of the first segment reappear.
        broker.publish("orders", 3).await;
        broker.restart().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_skips_an_empty_fetch_at_a_transaction_marker() {
    // A record and its transaction marker fill a segment.
    let broker = Broker::with_segments(90).await;
    broker.create("orders").await;
    let mut client = broker.client().await;
    let mut producer = client.init_producer_id(None).await.unwrap();
    for number in 0..10 {
        let id = format!("t-{number}");
        append_in_transaction(&mut client, &mut producer, &id, "orders").await;
    }
    assert_eq!(broker.log("orders").await, Log { first: 0, next: 20 });
    assert_eq!(
        broker.weighed("orders", 1, 100).await,
        [],
        "a release that returns what follows fails here"
    );
    let first = beyond(&broker, &mut Schedule::default(), 100)
        .await
        .expect("it is too large");
    println!(
        "the last {} of 20 offsets are kept for 100 bytes",
        20 - first
    );
    assert!((10..18).contains(&first), "{first}");
}

#[tokio::test(flavor = "multi_thread")]
async fn old_records_in_a_recreated_topic_are_identified_by_their_timestamps() {
    let mut broker = Broker::start().await;
    let token = Token::new(TOKEN).unwrap();
    let make = async |broker: &Broker, topic: &str| {
        let (address, incarnation) = (&broker.address, broker.incarnation());
        let began = Instant::now();
        broker
            .brokers
            .create_topic(address, &incarnation, topic, 1)
            .await
            .unwrap();
        broker
            .brokers
            .creation_time(address, &incarnation, (topic, 1), &token, began)
            .await
    };
    assert_eq!(make(&broker, "new").await, None, "it is empty");
    make(&broker, "orders").await;
    broker.publish("orders", 25).await;
    broker
        .brokers
        .delete_topic(&broker.address, "1", "orders")
        .await
        .unwrap();
    let made_at = make(&broker, "orders")
        .await
        .expect("it is not empty, and the broker reports the time");
    broker.publish("orders", 3).await;
    assert_eq!(
        offsets(&broker.read("orders").await),
        (0..28).collect::<Vec<_>>(),
        "a release that deletes them fails here"
    );

    for start in ["after its creation", "after a restart"] {
        let left = async || {
            let start = broker.incarnation();
            broker
                .brokers
                .leftover_records(&broker.address, &start, ("orders", 0..1), made_at)
                .await
                .unwrap()
        };
        assert_eq!(left().await, [(0, 25)], "{start}");
        broker.delete("orders", 25).await;
        assert_eq!(
            offsets(&broker.read("orders").await),
            [25, 26, 27],
            "{start}"
        );
        assert_eq!(left().await, [], "{start}");
        broker.restart().await;
    }
}
