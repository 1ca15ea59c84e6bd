//! The signatures, tokens and challenges of real senders.

use chrono::Utc;
use hmac::{Hmac, Mac};
use serde_json::{Value, json};
use sha2::Sha256;
use tokio::io::AsyncReadExt;

use super::{BODY, TOKEN, answer, counted, head, post, start, values};
use crate::support::broker::Broker;
use crate::support::process::client;

/// The example of Slack's documentation.
const SLACK_SECRET: &str = "8f742231b10e8888abcd99yyyzzz85a5";
const SLACK_HEADERS: &str = "X-Slack-Request-Timestamp: 1531420618\r\n\
    X-Slack-Signature: v0=a2114d57b48eac39b9ad189dd8316235a7b4a8d21a10bd27519666489c69b503\r\n";
const SLACK_BODY: &str = "token=xyzz0WbapA4vBCDEFasx0q6G&team_id=T1DC2JH3J&team_domain=testteamnow\
    &channel_id=G8PSS9T3V&channel_name=foobar&user_id=U2CERLKJA&user_name=roadrunner\
    &command=%2Fwebhook-collect&text=&response_url=https%3A%2F%2Fhooks.slack.com%2Fcommands\
    %2FT1DC2JH3J%2F397700885554%2F96rGlfmibIGlgcZRskXaIFfN\
    &trigger_id=398738663015.47445629121.803a0bc887a14d10d2c447fce8b6703c";
/// The test vector of Standard Webhooks.
const STANDARD_SECRET: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
const STANDARD_HEADERS: &str = "webhook-id: msg_p5jXN8AQM9LWM0D4loKWxJek\r\n\
    webhook-timestamp: 1614265330\r\n\
    webhook-signature: v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=\r\n";
const STANDARD_BODY: &str = r#"{"test": 2432232314}"#;

fn sign(secret: &str, text: &str) -> String {
    let key = Hmac::<Sha256>::new_from_slice(secret.as_bytes()).unwrap();
    format!("{:x}", key.chain_update(text).finalize().into_bytes())
}

fn signed_by(scheme: &str, secret: &str) -> Value {
    json!({ "token": null, "secret": secret, "signature": { "scheme": scheme } })
}

#[tokio::test]
async fn published_test_vectors_pass_unless_they_are_changed_or_too_old() {
    let broker = Broker::start().await;
    for (scheme, secret, headers, body) in [
        ("slack", SLACK_SECRET, SLACK_HEADERS, SLACK_BODY),
        ("standard", STANDARD_SECRET, STANDARD_HEADERS, STANDARD_BODY),
    ] {
        let mut ageless = signed_by(scheme, secret);
        ageless["signature"]["max_age_secs"] = json!(u32::MAX);
        let sources = [(scheme, ageless), ("strict", signed_by(scheme, secret))];
        let (worker, [at, strict]) = start(&broker, sources).await;
        assert_eq!(post(at, headers, body).await.0, 200);
        assert_eq!(post(at, headers, &body[1..]).await.0, 401);
        let later = headers.replace("stamp: 1", "stamp: 2");
        assert_eq!(post(at, &later, body).await.0, 401);
        assert_eq!(values(&broker, scheme).await, [body]);
        assert_eq!(post(strict, headers, body).await.0, 401);
        counted(&worker, "strict", "expired", 1).await;
        if scheme == "standard" {
            let several = format!("v1a,AAAA v1,{} v1,", super::BASE64);
            for (from, to, status) in [
                ("webhook-", "svix-", 200),
                ("v1,", &several, 200),
                ("v1,", "v2,", 401),
                ("msg_", "other_", 401),
            ] {
                assert_eq!(post(at, &headers.replace(from, to), body).await.0, status);
            }
        }
    }
}

#[tokio::test]
async fn stripe_and_gitlab_pass_with_either_secret_of_a_rotation() {
    let broker = Broker::start().await;
    let mut stripe = signed_by("stripe", "whsec_new");
    stripe["previous_secret"] = json!("whsec_old");
    let gitlab = json!({ "token_header": "X-Gitlab-Token", "previous_token": "old one" });
    let (_worker, [stripe, gitlab]) =
        start(&broker, [("stripe", stripe), ("gitlab", gitlab)]).await;
    for (secret, age, version, status) in [
        ("whsec_new", 0, "v1", 200),
        ("whsec_old", 200, "v1", 200),
        ("whsec_other", 0, "v1", 401),
        ("whsec_new", 0, "v0", 401),
        ("whsec_new", 301, "v1", 401),
        ("whsec_new", -400, "v1", 401),
    ] {
        let time = Utc::now().timestamp() - age;
        let [other, own] = ["unknown", secret].map(|key| sign(key, &format!("{time}.{BODY}")));
        let header = format!("Stripe-Signature: t={time},v1={other},{version}={own}\r\n");
        assert_eq!(post(stripe, &header, BODY).await.0, status, "{header}");
    }
    for (token, status) in [
        ("open-sesame", 200),
        ("old one", 200),
        ("old", 401),
        ("", 401),
    ] {
        let headers = format!("{TOKEN}X-Gitlab-Token: {token}\r\n");
        assert_eq!(post(gitlab, &headers, BODY).await.0, status, "{token}");
    }
}

#[tokio::test]
async fn challenges_and_health_checks_are_answered_but_not_published() {
    let broker = Broker::start().await;
    let meta = json!({ "challenge": "meta", "verify_token": "a&b" });
    let sources = [("slack", signed_by("slack", "right")), ("meta", meta)];
    let (_worker, [slack, meta]) = start(&broker, sources).await;
    let event = |kind: &str| json!({ "type": kind, "challenge": "c4711" }).to_string();
    let of_slack = |secret, kind| {
        let (time, body) = (Utc::now().timestamp(), event(kind));
        let signature = sign(secret, &format!("v0:{time}:{body}"));
        client()
            .post(format!("http://{slack}/"))
            .header("X-Slack-Request-Timestamp", time)
            .header("X-Slack-Signature", format!("v0={signature}"))
            .body(body)
    };
    let query = "hub.mode=subscribe&hub.challenge=c4711&hub.verify_token";
    let of_meta = |at, token| client().get(format!("http://{at}/in?{query}={token}"));
    let root = format!("http://{meta}/");
    for (request, status, is_returned) in [
        (of_slack("right", "url_verification"), 200, true),
        (of_slack("wrong", "url_verification"), 401, false),
        (of_slack("right", "event_callback"), 200, false),
        (of_meta(meta, "a%26b"), 200, true),
        (of_meta(meta, "a"), 401, false),
        (of_meta(slack, "a%26b"), 405, false),
        (client().get(&root), 200, false),
        (client().head(&root), 200, false),
        (client().get(&root).body(BODY), 405, false),
    ] {
        let response = request.send().await.unwrap();
        assert_eq!(response.status(), status, "{response:?}");
        assert_eq!(response.text().await.unwrap() == "c4711", is_returned);
    }
    let published = of_slack("right", "view_submission").send().await.unwrap();
    assert_eq!(published.text().await.unwrap(), "");
    let events = ["event_callback", "view_submission"].map(event);
    assert_eq!(values(&broker, "slack").await, events);
    assert_eq!(values(&broker, "meta").await, [""; 0]);
}

#[tokio::test]
async fn a_source_warns_once_while_it_refuses_every_request() {
    let broker = Broker::start().await;
    let (worker, [at]) = start(&broker, [("in", json!({}))]).await;
    let warnings = async || worker.reports("in", |_| true).await["warnings"].take();
    for round in 1..=2 {
        for _ in 0..5 {
            assert_eq!(warnings().await, Value::Null);
            client().get(format!("http://{at}/")).send().await.unwrap();
            assert_eq!(post(at, "", BODY).await.0, 401);
        }
        let first = warnings().await;
        assert!(first[0]["message"].to_string().contains("missing or wrong"));
        let line = "_source_warning{source=\"in\",reason=\"RequestsRefused\"} 1\n";
        assert!(worker.get("/metrics").await.1.contains(line));
        assert_eq!(post(at, TOKEN, "").await.0, 400);
        assert_eq!(warnings().await, first);
        assert_eq!(worker.process.log().matches("is refused").count(), round);
        assert_eq!(post(at, TOKEN, BODY).await.0, 200);
    }
}

#[tokio::test]
async fn one_refused_body_of_the_sender_warns_and_none_of_a_stranger() {
    let broker = Broker::start().await;
    let signed = json!({ "token": null, "secret": "right", "max_body_bytes": 20 });
    let open = json!({ "token": null, "allow_unauthenticated": true, "max_body_bytes": 20 });
    let sources = [
        ("length", signed.clone()),
        ("chunks", signed),
        ("token", json!({ "max_body_bytes": 20 })),
        ("encoding", json!({ "decompress": true })),
        ("open", open),
    ];
    let (worker, [length, chunks, token, encoding, open]) = start(&broker, sources).await;
    let warning = async |source| {
        let report = worker.reports(source, |_| true).await;
        report["warnings"][0]["reason"].clone()
    };
    let large = "x".repeat(200_000);
    let by = |secret, body| format!("X-Hub-Signature-256: sha256={}\r\n", sign(secret, body));
    let in_chunks = async |headers: &str| {
        let (first, rest) = large.split_at(15);
        let request = format!(
            "POST / HTTP/1.1\r\n{headers}Transfer-Encoding: chunked\r\n\r\n\
             f\r\n{first}\r\n{:x}\r\n{rest}\r\n0\r\n\r\n",
            rest.len()
        );
        answer(super::open(chunks, &request).await).await.0
    };

    assert_eq!(post(length, &by("wrong", &large), &large).await.0, 413);
    // Above 25 MiB, the answer does not wait for the body.
    let huge = head(&by("right", ""), (25 << 20) + 1);
    let mut stream = super::open(length, &huge).await;
    let mut status = [0; 12];
    stream.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 413");
    assert_eq!(in_chunks(&by("wrong", &large)).await, 413);
    assert_eq!(post(token, "", &large).await.0, 401);
    assert_eq!(post(open, "", &large).await.0, 413);
    for source in ["length", "chunks", "token", "open"] {
        assert_eq!(warning(source).await, Value::Null, "{source}");
    }

    assert_eq!(post(length, &by("right", &large), &large).await.0, 413);
    assert_eq!(post(length, &by("right", BODY), BODY).await.0, 200);
    assert_eq!(in_chunks(&by("right", &large)).await, 413);
    assert_eq!(post(token, TOKEN, &large).await.0, 413);
    let brotli = format!("{TOKEN}Content-Encoding: br\r\n");
    assert_eq!(post(encoding, &brotli, BODY).await.0, 415);
    for source in ["length", "chunks", "token", "encoding"] {
        assert_eq!(warning(source).await, "BodiesRefused", "{source}");
    }
}
