//! Kept headers, compressed bodies, and the key on its way to a receiver.

use std::io::Write;
use std::net::SocketAddr;

use base64::prelude::{BASE64_STANDARD, Engine};
use flate2::Compression;
use flate2::write::GzEncoder;
use hyper::header::HeaderValue;
use serde_json::{Value, json};

use super::{TOKEN, post, start, values};
use crate::support::broker::Broker;
use crate::support::process::client;
use crate::support::receiver::{Receiver, accept};
use crate::support::worker::{Worker, sink};

fn gzip(text: &str) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(text.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

fn request(at: SocketAddr, body: &[u8]) -> reqwest::RequestBuilder {
    let request = client().post(format!("http://{at}/"));
    request.bearer_auth("open-sesame").body(body.to_vec())
}

#[tokio::test]
async fn chosen_headers_are_kept_beside_the_body() {
    let broker = Broker::start().await;
    let settings = json!({ "keep_headers": ["X-Event", "X-Absent"] });
    let (_worker, [at]) = start(&broker, [("t", settings)]).await;
    let headers = format!("{TOKEN}X-Event: a\r\nX-Other: c\r\nX-Event: b\r\n");
    for body in [
        "[12345678901234567890.10]",
        "\u{feff}[1]\r\n",
        "a=\"b\"",
        "\0",
        "",
    ] {
        assert_eq!(post(at, &headers, body).await.0, 200);
    }
    let expected = [
        r#""body":[12345678901234567890.10]"#,
        r#""body":[1]"#,
        r#""body_text":"a=\"b\"""#,
        r#""body_base64":"AA==""#,
        // A CloudEvent without data has only headers.
        r#""body_text":"""#,
    ];
    let expected = expected.map(|body| format!(r#"{{"headers":{{"x-event":"a, b"}},{body}}}"#));
    assert_eq!(values(&broker, "t").await, expected);
}

#[tokio::test]
async fn a_gzip_body_is_unpacked_by_default_and_other_encodings_are_kept() {
    let broker = Broker::start().await;
    let sources = [
        (
            "unpacked",
            json!({ "decompress": true, "max_body_bytes": 100, "keep_headers": ["X"] }),
        ),
        ("bare", json!({ "decompress": true })),
        (
            "marked",
            json!({ "keep_headers": ["X"], "decompress": false }),
        ),
        ("expected", json!({ "decompress": false })),
        ("default", json!({})),
    ];
    let (worker, [unpacked, bare, marked, expected, default]) = start(&broker, sources).await;
    let text = "x".repeat(100);
    let body = gzip(&text);
    for (at, encoding, body, status) in [
        (unpacked, "gzip", &body[..], 200),
        (unpacked, "gzip", &[body.clone(), gzip("x")].concat(), 413),
        (unpacked, "gzip", &body[..body.len() - 1], 415),
        (bare, "gzip", &gzip(""), 400),
        (unpacked, "br", &body, 415),
        (marked, "gzip", &body, 200),
        (expected, "gzip", &body, 200),
        (default, "gzip", &body, 200),
        (default, "br", b"other", 200),
    ] {
        let request = request(at, body).header("Content-Encoding", encoding);
        assert_eq!(request.send().await.unwrap().status(), status);
    }
    let record = json!({ "headers": {}, "body_text": text });
    assert_eq!(broker.events("unpacked", 1).await, [record]);
    let record = json!({ "headers": { "content-encoding": "gzip" }, "body_base64": BASE64_STANDARD.encode(&body) });
    assert_eq!(broker.events("marked", 1).await, [record]);
    assert_eq!(broker.records("expected").await[0].value, body);
    assert_eq!(values(&broker, "default").await, [&text, "other"]);
    for (name, warning) in [
        ("unpacked", Some("BodiesRefused")),
        ("marked", None),
        ("expected", None),
        ("default", None),
    ] {
        let report = worker.reports(name, |_| true).await;
        assert_eq!(
            report["warnings"][0]["reason"].as_str(),
            warning,
            "{report}"
        );
    }
}

#[tokio::test]
async fn the_largest_record_is_taken_by_default_and_a_refusal_advises_only_what_helps() {
    const LARGEST: usize = 8 << 20;
    let broker = Broker::start().await;
    let sources = [
        ("default", json!({})),
        ("low", json!({ "max_body_bytes": 4 })),
        ("wrapped", json!({ "keep_headers": ["X"] })),
    ];
    let (worker, [default, low, wrapped]) = start(&broker, sources).await;
    let published = request(default, &vec![0; LARGEST]).send().await.unwrap();
    assert_eq!(published.status(), 200);
    assert_eq!(published.text().await.unwrap(), "");
    for (name, at, size, advice) in [
        ("default", default, LARGEST + 1, "a record holds: send less"),
        ("low", low, 5, "raise that setting"),
        ("low", low, LARGEST + 1, "a record holds: send less"),
        // In base64, the record would be too large.
        ("wrapped", wrapped, 7 << 20, "remove keep_headers"),
    ] {
        let refused = request(at, &vec![0; size]).send().await.unwrap();
        assert_eq!(refused.status(), 413);
        let warning = worker.reports(name, |_| true).await["warnings"].to_string();
        for text in [refused.text().await.unwrap(), warning] {
            assert!(text.contains(advice), "{text}");
            assert_eq!(text.contains("raise"), advice.contains("raise"), "{text}");
        }
    }
}

#[tokio::test]
async fn the_http_sink_can_send_the_key() {
    let broker = Broker::start().await;
    let (_source, [at]) = start(&broker, [("t", json!({ "key_header": "X-Id" }))]).await;
    for key in [&b"d\"1"[..], b"\xff"] {
        let request = request(at, b"{}").header("X-Id", HeaderValue::from_bytes(key).unwrap());
        assert_eq!(request.send().await.unwrap().status(), 200);
    }
    broker.publish("t", 0, ["{}"]).await;
    let receiver = Receiver::start(accept).await;
    let config = json!({ "url": receiver.url(), "include_key": true, "batch_size": 3 });
    let worker = Worker::sink(&broker, &sink("http", "g", "t", &config));
    worker.processed("out", 3).await;
    let parse = |body: &String| serde_json::from_str::<Vec<Value>>(body).unwrap();
    let records: Vec<_> = receiver.bodies().iter().flat_map(parse).collect();
    assert_eq!(records[0]["key"], "d\"1");
    assert_eq!(records[1]["key_base64"], "/w==");
    assert_eq!(records[2].get("key"), Some(&Value::Null));
}
