//! The pauses between retries. The tests read them from the log, so that none measures time.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::support::broker::Broker;
use crate::support::postgres::Postgres;
use crate::support::process::until;
use crate::support::stand_in::{serve, status};
use crate::support::worker::{Worker, sink};

/// Waits for the first pauses of a connector, in milliseconds. They start at 100 and end at 500.
async fn pauses(worker: &Worker, name: &str, count: usize) -> Vec<u64> {
    let start = format!(" {name} retries in ");
    until(&format!("{count} retries of {name}"), async || {
        let log = worker.process.log();
        let pause = |line: &str| line.split_once(&start)?.1.strip_suffix(" ms")?.parse().ok();
        let pauses: Vec<u64> = log.lines().filter_map(pause).take(count).collect();
        (pauses.len() == count).then_some(pauses)
    })
    .await
}

/// Answers 503 to every `period`th request.
async fn unreliable(period: usize) -> String {
    let mut requests = 0;
    serve(move |_| {
        requests += 1;
        status(if requests % period == 0 { 503 } else { 200 }).map(|_| "{}".to_owned())
    })
    .await
}

fn poller(url: &str) -> Value {
    let config = json!({ "url": url, "poll_interval_ms": 1 });
    json!({ "connector": "http", "topic": "polled", "config": config })
}

#[tokio::test]
async fn the_retry_backoff_grows_only_while_there_is_no_progress() {
    let broker = Broker::start().await;
    broker.publish("t", 0, ["1"; 20]).await;
    let webhook = |group, url| sink("http", group, "t", &json!({ "url": url }));
    let config = json!({
        "sources": {
            "slow-in": poller(&unreliable(3).await), "stuck-in": poller(&unreliable(1).await),
        },
        "sinks": {
            "slow-out": webhook("a", unreliable(3).await),
            "stuck-out": webhook("b", unreliable(1).await),
        },
    });
    let worker = Worker::start(&broker, config);
    for name in ["slow-in", "slow-out"] {
        let pauses = pauses(&worker, name, 8).await;
        assert!(pauses.iter().all(|pause| *pause <= 100), "{pauses:?}");
        assert!(pauses.iter().any(|pause| *pause != pauses[0]), "no jitter");
    }
    for name in ["stuck-in", "stuck-out"] {
        let pauses = pauses(&worker, name, 5).await;
        for (pause, longest) in pauses.iter().zip([100, 200, 400, 500, 500]) {
            assert!((longest * 3 / 4..=longest).contains(pause), "{pauses:?}");
        }
    }
}

#[tokio::test]
async fn a_checkpoint_with_new_records_resets_the_backoff_of_a_source() {
    let broker = Broker::start().await;
    let postgres = Postgres::start("CREATE TABLE t (id int PRIMARY KEY)").await;
    let mut source = postgres.source(&json!(["public.t"]));
    source["config"]["replay_window_secs"] = json!(0);
    let worker = Worker::source(&broker, &source);
    let is_copied = |report: &Value| report["log_position"].is_string() && report["copy"].is_null();
    worker.reports("in", is_copied).await;
    for id in 1..=3 {
        let before = postgres.sql(&format!(
            "INSERT INTO t VALUES ({id}) RETURNING pg_current_wal_insert_lsn()"
        ));
        let is_saved =
            format!("bool_and(confirmed_flush_lsn > '{before}') FROM pg_replication_slots");
        postgres.wait_for(&is_saved).await;
        let earlier = worker.process.log().matches(" in retries in ").count();
        postgres.sql("SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots");
        assert!(pauses(&worker, "in", earlier + 1).await[earlier] <= 100);
    }
    // The source connects and runs, but publishes nothing new.
    postgres
        .wait_for("bool_or(active) FROM pg_replication_slots")
        .await;
    worker.running("in").await;
    let earlier = worker.process.log().matches(" in retries in ").count();
    postgres.sql("SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots");
    assert!(pauses(&worker, "in", earlier + 1).await[earlier] > 100);
}

#[tokio::test]
async fn retry_after_is_obeyed_up_to_a_limit() {
    let broker = Broker::start().await;
    broker.publish("t", 0, ["{}"]).await;
    let cases = [
        ("200", 200_000..=220_000),
        ("Sun, 06 Nov 1994 08:52:57 GMT", 200_000..=220_000),
        ("Sunday, 06-Nov-94 08:52:57 GMT", 200_000..=220_000),
        ("Sun Nov  6 08:52:57 1994", 200_000..=220_000),
        ("99999999999999999999999", 300_000..=330_000),
        ("Sun, 06 Nov 1994 08:00:00 GMT", 75..=100),
        ("soon", 75..=100),
    ];
    let throttling = async |value: &'static str| {
        serve(move |_| {
            let response = hyper::Response::builder().status(429);
            let response = response.header("date", "Sun, 06 Nov 1994 08:49:37 GMT");
            response
                .header("retry-after", value)
                .body(String::new())
                .unwrap()
        })
        .await
    };
    let (url, mut times) = (throttling("200").await, Vec::new());
    let (sender, mut gap) = tokio::sync::mpsc::unbounded_channel();
    let patient = serve(move |_| {
        times.push(Instant::now());
        if let [first, second] = times[..] {
            sender.send(second - first).unwrap();
        }
        let response = hyper::Response::builder().status(503);
        response
            .header("retry-after", 1)
            .body(String::new())
            .unwrap()
    })
    .await;
    let mut sinks = json!({
        "search": sink("elasticsearch", "search", "t", &json!({ "urls": [url], "index": "t" })),
        "patient": sink("http", "patient", "t", &json!({ "url": patient })),
    });
    let s3 = json!({ "endpoint": url, "access_key_id": "id", "secret_access_key": "key" });
    let azure = json!({ "endpoint": url, "account": "shop", "sas_token": "sig=1" });
    for (name, settings) in [("s3", s3), ("azure", azure)] {
        let config = json!({ "bucket": "lake", "batch_size": 1, name: settings });
        sinks[name] = sink(name, name, "t", &config);
    }
    for (number, (value, _)) in cases.iter().enumerate() {
        let (name, url) = (format!("case-{number}"), throttling(value).await);
        sinks[&name] = sink("http", &name, "t", &json!({ "url": url }));
    }
    let config = json!({ "sources": { "in": poller(&url) }, "sinks": sinks });
    let mut worker = Worker::start(&broker, config);
    for (number, (value, range)) in cases.iter().enumerate() {
        let pause = pauses(&worker, &format!("case-{number}"), 1).await[0];
        assert!(range.contains(&pause), "{value}: {pause}");
    }
    for name in ["in", "search", "s3", "azure"] {
        assert!(pauses(&worker, name, 1).await[0] >= 200_000);
        worker
            .assert_error(name, "unhealthy", "a pause of 200 s")
            .await;
    }
    assert!(gap.recv().await.unwrap() >= Duration::from_secs(1));
    assert_eq!(worker.process.terminate().await, Some(0));
    assert!(worker.process.log().contains("sink search is stopped"));
    assert_eq!(broker.committed("search", "t", 0).await, Some(0));
}

/// The receiver fails so often that a search for the bad records would never end if it began again.
#[tokio::test]
async fn retrying_a_split_batch_does_not_repeat_delivered_records() {
    let broker = Broker::start().await;
    let mut values: Vec<_> = (0..30).map(|n| n.to_string()).collect();
    values.splice(9..9, [r#""poison""#.to_owned(), "1".repeat(500)]);
    broker.publish("t", 0, values).await;
    let (received, mut requests) = (Arc::new(Mutex::new(Vec::new())), 0);
    let numbers = received.clone();
    let url = serve(move |request| {
        requests += 1;
        status(match request.body() {
            _ if requests % 3 == 0 => 503,
            body if body.len() > 300 => 413,
            body if body.contains("poison") => 422,
            body => {
                let new: Vec<u64> = serde_json::from_str(body).unwrap();
                numbers.lock().unwrap().extend(new);
                204
            }
        })
    })
    .await;
    let config = json!({ "url": url, "batch_size": 32, "include_metadata": false });
    let mut sink = sink("http", "g", "t", &config);
    sink["dead_letter_topic"] = json!("dead");
    let _worker = Worker::sink(&broker, &sink);
    broker.drained("g", "t").await;
    assert_eq!(*received.lock().unwrap(), (0..30).collect::<Vec<_>>());
    assert_eq!(broker.records("dead").await.len(), 2);
}

#[tokio::test]
async fn an_object_sink_waits_for_a_short_retry_after_without_an_error() {
    let broker = Broker::start().await;
    broker.publish("t", 0, ["1"]).await;
    let mut first = None;
    let url = serve(move |_| {
        let is_early = first.get_or_insert_with(Instant::now).elapsed() < Duration::from_secs(1);
        let response = hyper::Response::builder().status(if is_early { 503 } else { 200 });
        let response = response.header("retry-after", 1).header("etag", "1");
        response.body(String::new()).unwrap()
    })
    .await;
    let s3 = json!({ "endpoint": url, "access_key_id": "id", "secret_access_key": "key" });
    let config = json!({ "bucket": "lake", "batch_size": 1, "s3": s3 });
    let worker = Worker::sink(&broker, &sink("s3", "g", "t", &config));
    let report = worker
        .reports("out", |it| it["events_processed"] == 1)
        .await;
    assert_eq!(report["errors_count"], 0);
}

/// Each pause would last for an hour, so only the broker's return can end it.
#[tokio::test]
async fn connectors_go_on_when_the_broker_is_back_and_use_up_no_retries_meanwhile() {
    /// Attempts that were counted every second would use up two retries in this time.
    const OUTAGE: Duration = Duration::from_secs(3);
    let mut broker = Broker::start().await;
    broker.create("t", 1).await;
    let (working, failing) = (unreliable(usize::MAX).await, unreliable(1).await);
    let start = |broker: &Broker, group: &str, max_retries: u32| {
        let retry = json!({ "max_retries": max_retries, "initial_backoff_ms": 3_600_000, "max_backoff_ms": 3_600_000 });
        let source =
            json!({ "connector": "datagen", "topic": "t", "config": { "events_per_second": 10 } });
        let config = json!({
            "settings": { "retry": retry },
            "sources": { "in": source, "stuck": poller(&failing) },
            "sinks": { "out": sink("http", group, "t", &json!({ "url": working })) },
        });
        Worker::start(broker, config)
    };
    let (patient, restarting) = (start(&broker, "a", 2), start(&broker, "b", 0));
    for worker in [&patient, &restarting] {
        pauses(worker, "stuck", 1).await;
        worker.processed("in", 10).await;
        worker.processed("out", 1).await;
    }

    broker.process.kill();
    let late = start(&broker, "c", 2);
    let mut waiting = Vec::new();
    for worker in [&patient, &restarting, &late] {
        for name in ["in", "out"] {
            let report = worker.reports(name, |it| it["errors_count"] != 0).await;
            waiting.push((worker, name, report["events_processed"].as_u64().unwrap()));
        }
    }
    tokio::time::sleep(OUTAGE).await;
    broker.restart().await;
    for (worker, name, before) in waiting {
        worker.processed(name, before + 5).await;
    }

    let restarts = |worker: &Worker, name: &str| {
        worker
            .process
            .log()
            .matches(&format!(" {name} retries in "))
            .count()
    };
    assert_eq!(restarts(&restarting, "in"), 1);
    assert_eq!(restarts(&patient, "in"), 0);
    assert_eq!(restarts(&late, "in") + restarts(&late, "out"), 0);
    // This source did not fail because of the broker, so its first pause goes on.
    assert_eq!(restarts(&patient, "stuck"), 1);
}
