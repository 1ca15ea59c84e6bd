//! Tests the source `webhook`: its checks, its limits and the guarantees of its responses.

mod records;
mod senders;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::net::SocketAddr;

use futures::future::join_all;
use rivven_test_support::depth;
use rustix::process::Signal;
use serde_json::{Map, Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::broker::Broker;
use crate::support::certificate::Certificate;
use crate::support::process::{address, client, until};
use crate::support::worker::Worker;

const TOKEN: &str = "Authorization: Bearer open-sesame\r\n";
/// The example of GitHub's documentation.
const SECRET: &str = "It's a Secret to Everybody";
const BODY: &str = "Hello, World!";
const HEX: &str = "757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17";
const BASE64: &str = "dXEH6g6yUJ/CESIczphLijdXC211hsIsRvQ3nIsEPhc=";

/// A source with the token, whose timeouts never end a test's request on a slow machine.
fn source(topic: &str, at: SocketAddr, settings: &Value) -> Value {
    let mut config = json!({
        "address": at.ip(), "port": at.port(), "token": "\u{feff}open-sesame\n",
        "read_timeout_ms": 600_000, "publish_timeout_ms": 600_000,
    });
    for (name, value) in settings.as_object().unwrap() {
        config[name] = value.clone();
    }
    json!({ "connector": "webhook", "topic": topic, "config": config })
}

/// Starts a worker whose sources each have the topic of their name.
async fn start<const N: usize>(
    broker: &Broker,
    sources: [(&str, Value); N],
) -> (Worker, [SocketAddr; N]) {
    let addresses = [(); N].map(|()| address());
    let entries = sources.iter().zip(addresses);
    let entries: Map<_, _> = entries
        .map(|((name, settings), at)| ((*name).to_owned(), source(name, at, settings)))
        .collect();
    let worker = Worker::start(broker, json!({ "sources": entries }));
    for (name, _) in sources {
        worker.running(name).await;
    }
    (worker, addresses)
}

fn head(headers: &str, length: usize) -> String {
    format!("POST /any HTTP/1.1\r\nHost: x\r\n{headers}Content-Length: {length}\r\n\r\n")
}

async fn open(at: SocketAddr, text: &str) -> TcpStream {
    let mut stream = TcpStream::connect(at).await.unwrap();
    stream.write_all(text.as_bytes()).await.unwrap();
    stream
}

/// Sends the headers, and returns when the worker waits for the body.
async fn begin(at: SocketAddr, length: usize) -> TcpStream {
    let headers = format!("{TOKEN}Expect: 100-continue\r\n");
    let mut stream = open(at, &head(&headers, length)).await;
    let mut answer = [0; 25];
    stream.read_exact(&mut answer).await.unwrap();
    assert_eq!(&answer, b"HTTP/1.1 100 Continue\r\n\r\n");
    stream
}

/// Returns the status (0 if the worker closed the connection), and whether there is a `Retry-After`.
async fn answer(mut stream: TcpStream) -> (u16, bool) {
    let mut text = String::new();
    let _ = stream.read_to_string(&mut text).await;
    let status = text.get(9..12).map_or(0, |code| code.parse().unwrap());
    (status, text.contains("\r\nretry-after: "))
}

async fn finish(mut stream: TcpStream, body: &str) -> (u16, bool) {
    stream.write_all(body.as_bytes()).await.unwrap();
    answer(stream).await
}

async fn post(at: SocketAddr, headers: &str, body: &str) -> (u16, bool) {
    answer(open(at, &(head(headers, body.len()) + body)).await).await
}

async fn values(broker: &Broker, topic: &str) -> Vec<String> {
    let records = broker.records(topic).await.into_iter();
    records
        .map(|record| String::from_utf8(record.value.to_vec()).unwrap())
        .collect()
}

async fn counted(worker: &Worker, source: &str, outcome: &str, count: usize) {
    let line = format!(
        "rivven_connect_source_requests_total{{source=\"{source}\",outcome=\"{outcome}\"}} {count}\n"
    );
    until(&line, async || {
        worker.get("/metrics").await.1.contains(&line).then_some(())
    })
    .await;
}

#[tokio::test]
async fn only_requests_with_the_token_or_the_signature_are_published() {
    let broker = Broker::start().await;
    let certificate = Certificate::new();
    let folder = tempfile::tempdir().unwrap();
    let [crt, key] = certificate.write(folder.path());
    let tls = json!({ "crt_path": crt, "key": std::fs::read_to_string(key).unwrap() });
    let shop = json!({ "header": "X-Signature", "prefix": "", "encoding": "base64" });
    let sources = [
        ("token", json!({})),
        (
            "github",
            json!({ "token": null, "secret": format!("{SECRET}\n"), "key_header": "X-GitHub-Delivery" }),
        ),
        ("both", json!({ "secret": SECRET, "signature": shop })),
        (
            "open",
            json!({ "token": null, "allow_unauthenticated": true }),
        ),
        ("tls", json!({ "tls": tls })),
    ];
    let (worker, [token, github, both, anybody, tls]) = start(&broker, sources).await;
    let signed = |text: &str| format!("X-Hub-Signature-256: {text}\r\nX-GitHub-Delivery: d1\r\n");
    let (right, other) = (
        format!("sha256={HEX}"),
        format!("X-Signature: {BASE64}\r\n"),
    );
    for (at, headers, body, status) in [
        (token, String::new(), BODY, 401),
        (token, TOKEN.replace("sesame", "sesam"), BODY, 401),
        (token, TOKEN.replace("sesame", "sesame1"), BODY, 401),
        (token, TOKEN.replace("Bearer", "Basic"), BODY, 401),
        (token, TOKEN.to_owned(), "", 400),
        (token, TOKEN.replace("Bearer", "bearer"), BODY, 200),
        (github, TOKEN.to_owned(), BODY, 401),
        (github, signed(&right), "Hello, World?", 401),
        (github, signed(HEX), BODY, 401),
        (github, signed("sha256="), BODY, 401),
        (github, signed(&right[..right.len() - 2]), BODY, 401),
        (github, signed(&format!("{right}0")), BODY, 401),
        (github, signed(&right).replace("Delivery", "D"), BODY, 400),
        (github, signed(&right), BODY, 200),
        (both, TOKEN.to_owned(), BODY, 401),
        (both, other.clone(), BODY, 401),
        (both, other + TOKEN, BODY, 200),
        (anybody, String::new(), BODY, 200),
    ] {
        assert_eq!(post(at, &headers, body).await.0, status, "{headers}{body}");
    }
    let get = open(token, &format!("GET /any HTTP/1.1\r\n{TOKEN}\r\n")).await;
    assert_eq!(answer(get).await.0, 405);

    let url = format!("https://{tls}/");
    for _ in 0..5 {
        let plain = client().post(url.replace("https", "http")).body(BODY);
        assert!(plain.bearer_auth("open-sesame").send().await.is_err());
    }
    let warns = |report: &Value| report["warnings"].to_string().contains("TLS handshake");
    worker.reports("tls", warns).await;
    let root = reqwest::Certificate::from_pem(certificate.pem().as_bytes()).unwrap();
    let https = reqwest::Client::builder().no_proxy().tls_certs_only([root]);
    let request = https.build().unwrap().post(url).bearer_auth("open-sesame");
    assert_eq!(request.body(BODY).send().await.unwrap().status(), 200);

    for topic in ["token", "github", "both", "open", "tls"] {
        assert_eq!(values(&broker, topic).await, [BODY], "{topic}");
    }
    let key = broker.records("github").await[0].key.clone();
    assert_eq!(key.unwrap(), "d1");
    for (outcome, count) in [("published", 1), ("unauthorized", 4), ("too_large", 0)] {
        counted(&worker, "token", outcome, count).await;
    }
    let metrics = worker.get("/metrics").await.1;
    for name in ["copy_tables_left", "stale_tables"] {
        assert!(metrics.contains(&format!("_source_{name}{{source=\"token\"}} 0\n")));
    }
    assert!(!worker.process.log().contains("sesame"));
}

#[tokio::test]
async fn settings_that_would_not_protect_the_port_are_refused() {
    let broker = Broker::start().await;
    let cases = [
        (json!({ "token": null }), "anybody could publish"),
        (json!({ "token": " \n" }), "token is empty"),
        (json!({ "secret": "\n" }), "secret is empty"),
        (json!({ "allow_unauthenticated": true }), "contradicts"),
        (json!({ "signature": {} }), "no effect without secret"),
        (json!({ "key_header": "a b" }), "not the name of a header"),
        (json!({ "max_body_bytes": 9 << 20 }), "out of range"),
        (json!({ "max_connections": 0 }), "out of range"),
        (json!({ "read_timeout_ms": 0 }), "read_timeout_ms is 0"),
        (
            json!({ "previous_secret": "old" }),
            "no effect without secret",
        ),
        (json!({ "previous_token": "" }), "previous_token is empty"),
        (
            json!({ "secret": "new", "previous_secret": "" }),
            "previous_secret is empty",
        ),
        (
            json!({ "secret": "whsec_", "signature": { "scheme": "standard" } }),
            "secret is empty",
        ),
        (
            json!({ "secret": "a b", "signature": { "scheme": "standard" } }),
            "not base64",
        ),
        (
            json!({ "secret": "new", "signature": { "max_age_secs": 9 } }),
            "has no age",
        ),
        (json!({ "challenge": "meta" }), "set verify_token"),
        (
            json!({ "keep_headers": ["Authorization"] }),
            "to every reader",
        ),
        (
            json!({ "token_header": "X-T", "keep_headers": ["x-t"] }),
            "to every reader",
        ),
        (
            json!({ "token_header": "X-T\n", "keep_headers": ["x-t"] }),
            "to every reader",
        ),
        (json!({ "tls": {} }), "needs a certificate"),
    ];
    let (at, mut sources) = (address(), Map::new());
    for (index, (settings, _)) in cases.iter().enumerate() {
        sources.insert(format!("s{index}"), source("t", at, settings));
    }
    sources.insert("taken".into(), source("t", broker.address, &json!({})));
    let worker = Worker::start(&broker, json!({ "sources": sources }));
    for (index, (_, error)) in cases.iter().enumerate() {
        let name = format!("s{index}");
        worker.assert_error(&name, "failed", error).await;
    }
    let taken = worker.assert_error("taken", "unhealthy", "cannot listen on port");
    taken.await;
    assert!(TcpStream::connect(at).await.is_err());
}

#[tokio::test]
async fn size_rate_time_connections_and_memory_are_limited() {
    const LARGE: usize = 8 << 20;
    let broker = Broker::start().await;
    let sources = [
        ("size", json!({ "max_body_bytes": 4 })),
        ("rate", json!({ "requests_per_second": 1 })),
        ("time", json!({ "read_timeout_ms": 200 })),
        ("slots", json!({ "max_connections": 2 })),
        ("memory", json!({ "max_body_bytes": LARGE })),
    ];
    let (worker, [size, rate, time, slots, memory]) = start(&broker, sources).await;

    assert_eq!(post(size, TOKEN, "1234").await.0, 200);
    assert_eq!(answer(open(size, &head(TOKEN, 5)).await).await.0, 413);
    // A client that sends everything before it reads gets the answer too.
    assert_eq!(post(size, TOKEN, &"x".repeat(LARGE)).await.0, 413);
    let chunked = format!("POST / HTTP/1.1\r\n{TOKEN}Transfer-Encoding: chunked\r\n\r\n");
    for (last, status) in [("1\r\nd", 200), ("2\r\nde", 413)] {
        let chunks = format!("3\r\nabc\r\n{last}\r\n0\r\n\r\n");
        assert_eq!(finish(open(size, &chunked).await, &chunks).await.0, status);
    }
    let padding = format!("{TOKEN}X: {}\r\n", "x".repeat(100_000));
    assert_eq!(post(size, &padding, "1").await.0, 431);
    let mut cut = open(size, &(head(TOKEN, 4) + "12")).await;
    cut.shutdown().await.unwrap();
    assert_eq!(answer(cut).await.0, 400);
    assert_eq!(values(&broker, "size").await, ["1234", "abcd"]);

    assert_eq!(post(rate, "", "stranger").await.0, 401);
    assert_eq!(post(rate, TOKEN, "first").await.0, 200);
    for wanted in [(429, true), (200, false)] {
        until("the rate to change the answer", async || {
            let answers = join_all([(); 2].map(|()| post(rate, TOKEN, "next"))).await;
            answers.contains(&wanted).then_some(())
        })
        .await;
    }

    assert_eq!(answer(open(time, "POST / HT").await).await.0, 0);
    counted(&worker, "time", "too_slow", 1).await;
    // On a slow machine, the time can end before the headers are read.
    until("the timeout of a body", async || {
        let mut stream = TcpStream::connect(time).await.unwrap();
        let _ = stream.write_all(head(TOKEN, 2).as_bytes()).await;
        (answer(stream).await.0 == 408).then_some(())
    })
    .await;

    let (oldest, newer) = (begin(slots, 1).await, begin(slots, 1).await);
    assert_eq!(post(slots, TOKEN, "1").await.0, 200);
    assert_eq!(answer(oldest).await.0, 0);
    assert_eq!(finish(newer, "2").await.0, 200);
    counted(&worker, "slots", "displaced", 1).await;

    // Three of these bodies fit in memory. Announcing a length must reserve nothing, or `begin` would
    // fail.
    let mut stalled = join_all([(); 4].map(|()| begin(memory, LARGE))).await;
    for stream in &mut stalled {
        stream.write_all(&vec![b'x'; LARGE - 1]).await.unwrap();
    }
    let answers = stalled.into_iter().map(|stream| Box::pin(answer(stream)));
    let (first, _, others) = futures::future::select_all(answers).await;
    assert_eq!(first, (503, true));
    drop(others);
    let large = "x".repeat(LARGE);
    until("free memory", async || {
        (post(memory, TOKEN, &large).await.0 == 200).then_some(())
    })
    .await;
}

#[tokio::test]
async fn the_webhook_responds_with_503_while_it_cannot_publish() {
    let mut broker = Broker::start().await;
    let sources = [
        ("patient", json!({ "max_connections": 1 })),
        ("hasty", json!({ "publish_timeout_ms": 2000 })),
    ];
    let (mut worker, [patient, hasty]) = start(&broker, sources).await;

    broker.process.signal(Signal::STOP);
    let mut waiting = begin(patient, 1).await;
    waiting.write_all(b"1").await.unwrap();
    assert_eq!(post(hasty, TOKEN, "x").await, (503, true));
    // A request that waits for the broker is neither answered early, nor displaced.
    assert_eq!(post(patient, "", "stranger").await.0, 401);
    assert!(waiting.try_read(&mut [0]).is_err());
    broker.process.signal(Signal::CONT);
    assert_eq!(answer(waiting).await.0, 200);

    // The timeout of this source is longer than that of the test.
    broker.process.kill();
    assert_eq!(post(patient, TOKEN, "x").await, (503, true));
    worker.assert_error("patient", "unhealthy", "broker").await;
    worker.process.restart();
    worker.assert_error("patient", "unhealthy", "broker").await;
    assert_eq!(post(patient, TOKEN, "x").await, (503, true));
    broker.restart().await;
    worker.running("patient").await;
    assert_eq!(post(patient, TOKEN, "2").await.0, 200);

    let late = begin(patient, 1).await;
    worker.process.signal(Signal::TERM);
    until("the worker to stop", async || {
        let log = worker.process.log();
        log.contains("patient accepts no more").then_some(())
    })
    .await;
    assert_eq!(finish(late, "x").await, (503, true));
    assert_eq!(worker.process.exit_code().await, Some(0));
    assert_eq!(values(&broker, "patient").await, ["1", "2"]);
}

#[tokio::test]
async fn every_acknowledged_request_survives_kills_of_worker_and_broker() {
    let (total, kills) = depth::size((600, 4), (3000, 8), (10_000, 20));
    let mut broker = Broker::start().await;
    broker.create("t", 3).await;
    let settings = json!({ "key_header": "X-Id", "requests_per_second": 0 });
    let (mut worker, [at]) = start(&broker, [("t", settings)]).await;
    let (next, acknowledged) = (Cell::new(0), RefCell::new(BTreeSet::new()));
    let (client, refused, is_done) = (client(), Cell::new(0), Cell::new(false));
    // A refused request is not repeated, so that a repeat cannot hide a loss.
    let send = async || {
        while !is_done.get() {
            let id = next.replace(next.get() + 1).to_string();
            let request = client.post(format!("http://{at}")).header("X-Id", &id);
            let request = request.bearer_auth("open-sesame").body(id.clone());
            match request.send().await.map(|answer| answer.status().as_u16()) {
                Ok(200) => drop(acknowledged.borrow_mut().insert(id)),
                Ok(503) | Err(_) => {
                    refused.set(refused.get() + 1);
                    tokio::time::sleep(std::time::Duration::from_millis(100)).await;
                }
                Ok(status) => panic!("{status}"),
            }
        }
    };
    let kill = async {
        for round in 0..=kills {
            let due = acknowledged.borrow().len() + usize::div_ceil(total, kills + 1);
            until("more acknowledgements", async || {
                (acknowledged.borrow().len() >= due).then_some(())
            })
            .await;
            if round == kills {
                is_done.set(true);
            } else if round % 2 == 0 {
                worker.process.restart();
            } else {
                broker.restart().await;
            }
        }
    };
    tokio::join!(join_all([(); 32].map(|()| send())), kill);

    worker.running("t").await;
    let mut missing = acknowledged.take();
    let (count, records) = (missing.len(), broker.records("t").await);
    for record in &records {
        assert_eq!(record.key.as_ref(), Some(&record.value));
        missing.remove(str::from_utf8(&record.value).unwrap());
    }
    assert_eq!(missing, BTreeSet::new());
    println!(
        "{count} acknowledged, {} refused, {kills} kills, {} records",
        refused.get(),
        records.len()
    );
}
