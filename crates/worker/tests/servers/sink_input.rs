//! Unusual records and settings that sinks must handle.

use serde_json::{Value, json};

use crate::sinks::webhook;
use crate::support::broker::Broker;
use crate::support::certificate::Certificate;
use crate::support::receiver::{Receiver, accept};
use crate::support::worker::{Worker, sink};

#[tokio::test]
async fn stdout_prints_records_without_rounding_numbers_or_inflating_their_size() {
    let broker = Broker::start().await;
    let small = r#"{"id":12345678901234567890123, "a":[19.90,{},[],"\"],\ud83d"]}"#;
    let wide = format!(
        "{}{}0{}",
        "[".repeat(100),
        "0,".repeat(500_000),
        "]".repeat(100)
    );
    broker
        .publish("t", 0, [small.to_owned(), wide.clone()])
        .await;
    let config = json!({ "include_metadata": false });
    let worker = Worker::sink(&broker, &sink("stdout", "g", "t", &config));
    worker.processed("out", 2).await;
    let indented = r#"{
  "id": 12345678901234567890123,
  "a": [
    19.90,
    {},
    [],
    "\"],\ud83d"
  ]
}
"#;
    let log = worker.process.log();
    assert!(log.contains(indented));
    assert!(log.contains(&wide));
}

#[tokio::test]
async fn a_value_that_would_break_a_json_parser_is_wrapped() {
    let broker = Broker::start().await;
    let receiver = Receiver::start(accept).await;
    let deep = "[".repeat(501) + &"]".repeat(501);
    let values = [deep.clone(), "\0".repeat(300_000), "\0".to_owned()];
    broker.publish("t", 0, values).await;
    let worker = Worker::sink(&broker, &webhook(&receiver, "t"));
    worker.processed("out", 3).await;
    let wrapped = [
        json!({ "raw": deep }),
        json!({ "raw_base64": "A".repeat(400_000) }),
        json!({ "raw": "\0" }),
    ];
    assert!(receiver.bodies() == wrapped.map(|value| value.to_string()));
}

#[tokio::test]
async fn json_with_a_byte_order_mark_is_delivered_as_json() {
    let broker = Broker::start().await;
    let receiver = Receiver::start(accept).await;
    let values = ["\u{feff}{\"order\":7}\r\n", "\u{feff}text"];
    broker.publish("t", 0, values).await;
    let worker = Worker::sink(&broker, &webhook(&receiver, "t"));
    worker.processed("out", 2).await;
    let delivered = [json!({ "order": 7 }), json!({ "raw": values[1] })];
    assert_eq!(receiver.bodies(), delivered.map(|it| it.to_string()));
}

#[tokio::test]
async fn dead_letters_neither_block_a_sink_nor_hide_a_broken_receiver() {
    let broker = Broker::start().await;
    let receiver = Receiver::start(|_| (400, String::new())).await;
    // This record fits into a request for its own topic, but not with the longer dead letter topic name.
    let (large, dead) = (vec![b'x'; 10_485_600], "d".repeat(200));
    broker.publish("t", 0, [large]).await;
    broker.publish("t", 0, ["1"; 19]).await;
    let mut sink = webhook(&receiver, "t");
    sink["dead_letter_topic"] = json!(dead);
    let worker = Worker::sink(&broker, &sink);
    let error = "the last 20 records were all rejected (400";
    worker.assert_error("out", "unhealthy", error).await;
    assert_eq!(broker.events(&dead, 20).await[0]["error"], "too large");
    receiver.answer(accept);
    broker.publish("t", 0, ["2"]).await;
    worker.running("out").await;
}

#[tokio::test]
async fn misleading_sink_settings_cause_a_warning_or_an_error() {
    let broker = Broker::start().await;
    let receiver = Receiver::start(accept).await;
    let search = |index: &str, id: &str| json!({ "urls": [receiver.url()], "index": index, "document_id": id });
    let http = |more: Value| {
        let mut config = more;
        config["url"] = json!(receiver.url());
        config
    };
    let ca = Certificate::new().pem();
    let cases = [
        (
            "burst",
            "stdout",
            json!({}),
            "running",
            "burst_capacity has no effect",
        ),
        (
            "regex",
            "stdout",
            json!({}),
            "starting",
            "not a regular expression",
        ),
        (
            "first",
            "stdout",
            json!({}),
            "running",
            "the sink second commits",
        ),
        (
            "second",
            "stdout",
            json!({}),
            "running",
            "the sink first commits",
        ),
        ("apart", "stdout", json!({}), "running", ""),
        (
            "batch",
            "http",
            http(json!({ "batch_size": 0 })),
            "running",
            "acts as 1",
        ),
        (
            "plain",
            "http",
            http(json!({ "tls": { "ca_cert": ca } })),
            "running",
            "not encrypted",
        ),
        (
            "timeout",
            "http",
            http(json!({ "timeout_secs": 0 })),
            "failed",
            "timeout_secs",
        ),
        (
            "unknown",
            "elasticsearch",
            search("a-{day}", "offset"),
            "running",
            "taken literally",
        ),
        (
            "math",
            "elasticsearch",
            search("<a-{now/d}>", "offset"),
            "running",
            "",
        ),
        (
            "dated",
            "elasticsearch",
            search("a-{date}", "key"),
            "failed",
            "remove the date",
        ),
        (
            "pattern",
            "elasticsearch",
            search("a*", "key"),
            "failed",
            "index is invalid",
        ),
    ];
    let mut sinks = json!({});
    for (name, connector, config, ..) in &cases {
        sinks[name] = sink(connector, name, "t.a", config);
    }
    sinks["burst"]["rate_limit"] = json!({ "burst_capacity": 5 });
    sinks["regex"]["topics"] = json!(["t.(a|b)"]);
    for (name, topic) in [("first", "t.*"), ("second", "t*a"), ("apart", "u*")] {
        sinks[name]["consumer_group"] = json!("shared");
        sinks[name]["topics"] = json!([topic]);
    }
    broker.create("t.a", 1).await;
    broker.create("u", 1).await;
    let worker = Worker::start(&broker, json!({ "sinks": sinks }));
    for (name, _, _, state, text) in cases {
        let report = worker
            .reports(name, |report| report["status"] == state)
            .await;
        let error = report["last_error"].as_str().unwrap_or_default();
        assert!(
            error.contains(text) && error.is_empty() == text.is_empty(),
            "{report}"
        );
    }
}
