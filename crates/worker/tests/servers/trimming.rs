//! Settings of sinks and of the source `http` that come from a file, with white space around them.

use serde_json::{Value, json};

use crate::support::broker::Broker;
use crate::support::lake::Lake;
use crate::support::receiver::{Receiver, accept};
use crate::support::worker::{Worker, sink};

pub(crate) fn from_file(text: &str) -> String {
    format!("\u{feff}{text}\r\n")
}

#[tokio::test]
async fn urls_names_and_tokens_are_trimmed_and_a_refused_password_is_explained() {
    let broker = Broker::start().await;
    broker.publish("t", 0, ["{}"]).await;
    let basic = json!({ "type": "basic", "username": from_file("ada"), "password": "abcd\n" });
    let cases = [
        (
            "http",
            json!({ "auth": { "type": "bearer", "token": from_file("abcd") } }),
            "Bearer abcd",
        ),
        (
            "http",
            json!({ "auth": { "type": "api_key", "header_name": from_file("Authorization"), "key": from_file("abcd") } }),
            "abcd",
        ),
        (
            "http",
            json!({ "headers": { "authorization": from_file("abcd") } }),
            "abcd",
        ),
        (
            "elasticsearch",
            json!({ "api_key": from_file("abcd") }),
            "ApiKey abcd",
        ),
        // The password keeps its line break.
        ("http", json!({ "auth": basic }), "Basic YWRhOmFiY2QK"),
    ];
    for (number, (connector, mut config, header)) in cases.into_iter().enumerate() {
        let receiver =
            Receiver::start(|_| (200, r#"{"items":[{"create":{"status":201}}]}"#.into())).await;
        let url = from_file(&receiver.url());
        if connector == "http" {
            config["url"] = json!(url);
        } else {
            config["urls"] = json!([url]);
            config["index"] = json!("orders");
        }
        let sink = sink(connector, &format!("g{number}"), "t", &config);
        Worker::sink(&broker, &sink).processed("out", 1).await;
        assert_eq!(receiver.accepted()[0].headers()["authorization"], header);
    }

    let receiver = Receiver::start(|_| (401, String::new())).await;
    let config = json!({ "url": from_file(&receiver.url()), "auth": basic });
    let source = json!({ "connector": "http", "topic": "polled", "config": config });
    let connectors =
        json!({ "sources": { "in": source }, "sinks": { "out": sink("http", "g", "t", &config) } });
    let worker = Worker::start(&broker, connectors);
    for name in ["in", "out"] {
        let error = "the password ends with a line break";
        worker.assert_error(name, "unhealthy", error).await;
    }
    receiver.answer(accept);
    worker.running("in").await;
}

#[tokio::test]
async fn a_prefix_is_trimmed_unless_it_has_objects() {
    let broker = Broker::start().await;
    let lake = Lake::start().await;
    let file = tempfile::NamedTempFile::new().unwrap();
    lake.upload("\u{feff}used /t/old", file.path()).await;
    broker.publish("t", 0, ["{}"]).await;
    for (group, prefix, folder, warning) in [
        ("a", "\u{feff}new ", "new/t/0-", Value::Null),
        ("b", "line\n", "line/t/0-", Value::Null),
        (
            "c",
            "\u{feff}used ",
            "\u{feff}used /t/0-",
            json!("NameUntrimmed"),
        ),
    ] {
        let mut sink = lake.minio.sink(group, "t");
        sink["config"]["prefix"] = json!(prefix);
        sink["config"]["bucket"] = json!(from_file("lake"));
        let worker = Worker::sink(&broker, &sink);
        let report = worker
            .reports("out", |it| it["events_processed"] == 1)
            .await;
        assert_eq!(report["warnings"][0]["reason"], warning);
        let names = lake.minio.names().await;
        assert!(names.iter().any(|it| it.starts_with(folder)), "{names:?}");
    }
}
