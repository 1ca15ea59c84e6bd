//! Sources with `pack_changes`, and the readers of their records.

use std::process::Command;

use rivven_protocol::{MessageData, Request, TopicConfigEntry};
use rivven_test_support::manual;
use rivven_test_support::servers::python;
use serde_json::{Value, json};

use crate::support::broker::Broker;
use crate::support::cdc::warns;
use crate::support::minio::Minio;
use crate::support::packs::pack;
use crate::support::postgres::Postgres;
use crate::support::process::output;
use crate::support::receiver::{Receiver, accept};
use crate::support::worker::{Worker, sink};

const LIMIT: usize = 3000;
const CHANGES: &str = r#"
    INSERT INTO t SELECT n, E'"}]\\\n' || n FROM generate_series(1, 60) n;
    UPDATE t SET v = repeat('x', 2600) WHERE id = 7;
    INSERT INTO keyless SELECT generate_series(1, 20);
    TRUNCATE keyless;
    DELETE FROM t WHERE id % 3 = 0"#;

async fn create(broker: &Broker, topic: &str, key: &str, value: &str) {
    broker.create(topic, 2).await;
    let configs = vec![TopicConfigEntry {
        key: key.to_owned(),
        value: Some(value.to_owned()),
    }];
    let topic = topic.to_owned();
    broker
        .request(Request::AlterTopicConfig { topic, configs })
        .await;
}

fn parse(text: &[u8]) -> Value {
    serde_json::from_slice(text).unwrap()
}

/// The keys and values that the consumer of the reference finds in these records.
fn consume(records: &[MessageData]) -> Value {
    let example = &manual::blocks(
        include_str!("../../../../docs/reference/worker-cdc.md"),
        "python",
    )[0];
    let program = format!(
        "{example}\nimport sys\nprint(json.dumps([it for key, value in json.loads(sys.argv[1]) for it in changes(key and key.encode(), value.encode())]))"
    );
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let pair = |it: &MessageData| json!([it.key.as_deref().map(text), text(&it.value)]);
    let input = records.iter().map(pair).collect::<Value>().to_string();
    parse(output(Command::new(python()).args(["-c", &program, &input])).as_bytes())
}

#[tokio::test]
async fn packs_hold_the_changes_of_a_plain_topic_in_their_partitions_and_order() {
    let schema = "CREATE TABLE t (id int PRIMARY KEY, v text);
        CREATE TABLE keyless (n int); ALTER TABLE keyless REPLICA IDENTITY FULL";
    let (broker, database) = tokio::join!(Broker::start(), Postgres::start(schema));
    broker.create("plain", 2).await;
    create(&broker, "packed", "max.message.bytes", &LIMIT.to_string()).await;
    create(&broker, "compacted", "cleanup.policy", "compact").await;
    let workers = ["plain", "packed", "compacted"].map(|name| {
        let mut source = database.source(&json!(["t", "keyless"]));
        source["topic"] = json!(name);
        source["config"]["slot_name"] = json!(name);
        source["config"]["publication_name"] = json!(name);
        source["config"]["pack_changes"] = json!(name != "plain");
        // The end marker of an empty table has the time of its copy, which differs between the sources.
        source["config"]["include_types"] = json!(false);
        Worker::source(&broker, &source)
    });
    for worker in &workers {
        worker.running("in").await;
        assert_eq!(worker.exec(&["verify", "in"]).await.0, 0);
    }
    database.sql(CHANGES);
    for count in [103, 104] {
        for worker in &workers {
            worker.processed("in", count).await;
        }
        database.sql("INSERT INTO t VALUES (0) ON CONFLICT DO NOTHING");
    }

    let (plain, packed) = (broker.stored("plain").await, broker.stored("packed").await);
    assert!(packed.len() < plain.len() / 3, "{}", packed.len());
    assert!(packed.iter().all(|it| it.value.len() <= LIMIT));
    let lone = |it: &MessageData| it.key.as_deref() == Some(br#"["public.t",["0"]]"#);
    assert!(packed.iter().any(lone));
    let content = |it: MessageData| (it.partition, it.key, it.value);
    let expected: Vec<_> = plain.iter().cloned().map(content).collect();
    for found in [
        broker.records("packed").await,
        broker.stored("compacted").await,
    ] {
        assert_eq!(found.into_iter().map(content).collect::<Vec<_>>(), expected);
    }
    let pair = |it: &MessageData| json!([it.key.as_deref().map(parse), parse(&it.value)]);
    assert_eq!(consume(&packed), plain.iter().map(pair).collect::<Value>());
    assert_eq!(workers[1].exec(&["verify", "in"]).await.0, 0);
    warns(&workers[2], "TopicCompacted").await;
}

fn numbers(range: std::ops::Range<u32>) -> impl Iterator<Item = Value> {
    range.map(|n| json!({ "n": n }))
}

#[tokio::test]
async fn a_sink_delivers_limits_and_rejects_the_changes_of_a_pack_one_by_one() {
    fn answer(body: &str, status: u16) -> (u16, String) {
        let is_refused = body.contains(r#"{"n":5}"#);
        (if is_refused { status } else { 200 }, String::new())
    }
    let broker = Broker::start().await;
    let receiver = Receiver::start(|body| answer(body, 503)).await;
    broker.create("t", 1).await;
    let damaged = pack(numbers(0..2)).replace("value", "other");
    let records = [pack(numbers(0..1)), pack(numbers(1..8)), damaged.clone()];
    broker.publish("t", 0, records).await;
    let config = json!({ "url": receiver.url(), "batch_size": 100, "batch_timeout_ms": 0 });
    let mut entry = sink("http", "g", "t", &config);
    entry["rate_limit"] = json!({ "events_per_second": 1000, "burst_capacity": 2 });
    entry["dead_letter_topic"] = json!("dead");
    let mut worker = Worker::sink(&broker, &entry);
    worker.processed("out", 4).await;
    assert_eq!(broker.committed("g", "t", 0).await, Some(1));

    worker.process.kill();
    receiver.answer(|body| answer(body, 400));
    worker.process.restart();
    broker.drained("g", "t").await;
    let mut delivered = Vec::new();
    for body in receiver.bodies() {
        let batch: Vec<Value> = serde_json::from_str(&body).unwrap();
        assert!(batch.len() <= 2, "{body}");
        delivered.extend(batch);
    }
    assert_eq!(delivered.pop().unwrap()["data"], parse(damaged.as_bytes()));
    let all = |path| -> Value {
        delivered
            .iter()
            .map(|it| it.pointer(path).cloned())
            .collect()
    };
    assert_eq!(all("/data/n"), json!([0, 1, 2, 3, 1, 2, 3, 4, 6, 7]));
    assert_eq!(
        all("/metadata/index"),
        json!([0, 0, 1, 2, 0, 1, 2, 3, 5, 6])
    );
    let [letter] = &broker.stored("dead").await[..] else {
        panic!("not one dead letter")
    };
    assert_eq!(letter.key.as_deref(), Some(&b"[4]"[..]));
    assert_eq!(letter.value, r#"{"n":5}"#);
}

#[tokio::test]
async fn objects_that_share_a_pack_have_each_change_once() {
    let (broker, minio) = tokio::join!(Broker::start(), Minio::start());
    broker.create("t", 1).await;
    let records = [
        pack(numbers(0..8)),
        r#"{"n":8}"#.into(),
        pack(numbers(9..13)),
    ];
    broker.publish("t", 0, records).await;
    let mut entry = minio.sink("g", "t");
    entry["config"]["batch_size"] = json!(3);
    let _worker = Worker::sink(&broker, &entry);
    broker.drained("g", "t").await;
    let query = "SELECT list((value->>'n')::INT ORDER BY (value->>'n')::INT),
        count(DISTINCT (\"offset\", headers)) FROM 'g/t/*.parquet'";
    let expected = json!([(0..13).collect::<Vec<_>>(), 13]);
    assert_eq!(minio.query(query).await, [expected]);
}

#[tokio::test]
async fn full_batches_of_a_pack_do_not_wait_and_an_orderly_stop_finishes_the_pack() {
    let broker = Broker::start().await;
    let receiver = Receiver::start(accept).await;
    broker.create("t", 1).await;
    broker
        .publish("t", 0, [pack(numbers(0..42)), pack(numbers(42..45))])
        .await;
    let config = json!({ "url": receiver.url(), "batch_size": 5, "batch_timeout_ms": 3_600_000, "include_metadata": false });
    let mut entry = sink("http", "g", "t", &config);
    entry["rate_limit"] = json!({ "events_per_second": 25 });
    let mut worker = Worker::sink(&broker, &entry);
    worker.processed("out", 5).await;
    assert_eq!(worker.process.terminate().await, Some(0));

    entry["config"]["batch_timeout_ms"] = json!(0);
    let _worker = Worker::sink(&broker, &entry);
    broker.drained("g", "t").await;
    let batch = |body: &String| serde_json::from_str::<Vec<Value>>(body).unwrap();
    let delivered: Vec<_> = receiver.bodies().iter().flat_map(batch).collect();
    assert_eq!(delivered, numbers(0..45).collect::<Vec<_>>());
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_probe_repeats_the_last_change_of_the_pack_before() {
        let broker = Broker::start().await;
        let answer = |body: &str| {
            let status = if body.contains(r#"{"n":3}"#) {
                500
            } else {
                200
            };
            (status, String::new())
        };
        let receiver = Receiver::start(answer).await;
        broker.create("t", 1).await;
        let records = [pack(numbers(0..3)), pack(numbers(3..5))];
        broker.publish("t", 0, records).await;
        let (consumer_group, topic) = ("g".to_owned(), "t".to_owned());
        let commit = Request::CommitOffset {
            consumer_group,
            topic,
            partition: 0,
            offset: 1,
        };
        broker.request(commit).await;
        let config = json!({ "url": receiver.url(), "batch_size": 1, "include_metadata": false });
        let mut entry = sink("http", "g", "t", &config);
        entry["dead_letter_topic"] = json!("dead");
        let _worker = Worker::impatient_sink(&broker, &entry);
        broker.drained("g", "t").await;
        let mut bodies = receiver.bodies();
        bodies.dedup();
        assert_eq!(bodies, [r#"{"n":2}"#, r#"{"n":4}"#]);
    }
}
