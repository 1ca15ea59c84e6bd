//! What the forwarder sends again. The test plays the proxy, so it also pins the messages between the two.

use std::net::SocketAddr;
use std::time::Duration;

use rivven_protocol::{PROTOCOL_VERSION, Request, Response, WireFormat};
use rivven_test_support::process::Process;
use rivven_test_support::wait::{in_time, until};
use rivven_test_support::wire::{consume, publish, receive, send};
use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use crate::support::access::{PASSWORD, assert_contains};
use crate::support::client::{Client, handshake, tcp};
use crate::support::pod::Pod;

const OFFER: &str = r#"{"workarounds": true, "volume": "first", "ofALaterRelease": 1}"#;
const UNSUPPORTED: &str = "UNSUPPORTED: Use authenticated endpoint for authentication";
/// So that a busy machine does not reach the limit.
const PATIENT: &str = "--hold-seconds=600";

struct Forwarder {
    process: Process,
    address: SocketAddr,
    proxy: TcpListener,
    pod: Pod,
}

/// The proxy's end of a connection.
struct Link(TcpStream);

impl Forwarder {
    async fn start(flags: &[&str]) -> Self {
        let pod = Pod::inspecting();
        let broker = format!("--broker={}", pod.listen);
        let (process, address) = pod.start_forwarder(&[&[&broker[..]], flags].concat()).await;
        let proxy = TcpListener::bind(pod.listen).await.unwrap();
        Self {
            process,
            address,
            proxy,
            pod,
        }
    }

    async fn accept(&self) -> Link {
        in_time(async {
            loop {
                // A slow forwarder dials twice, and closes one of the two connections.
                let (stream, _) = self.proxy.accept().await.unwrap();
                if matches!(stream.peek(&mut [0]).await, Ok(1)) {
                    return Link(stream);
                }
            }
        })
        .await
    }

    /// Accepts a connection, and answers the announcement and the application's handshake.
    async fn greet(&self, offer: &str) -> Link {
        let mut link = self.accept().await;
        link.shake_hands("rivven-forwarder", offer).await;
        link.shake_hands("shop", "OK").await;
        link
    }

    /// Returns both ends of a connection on which two requests have run.
    async fn connect(&self, offer: &str) -> (TcpStream, Link) {
        let mut application = tcp(1, self.address).await;
        application.submit(&handshake("shop")).await;
        let link = self.greet(offer).await;
        assert_contains(application.answer().await, r#""OK""#);
        (application, link)
    }
}

impl Link {
    async fn next(&mut self) -> Request {
        let frame = in_time(receive(&mut self.0, |_| {})).await.unwrap();
        Request::from_wire(&frame).unwrap().0
    }

    async fn gets(&mut self, expected: &Request) {
        assert_eq!(format!("{:?}", self.next().await), format!("{expected:?}"));
    }

    async fn reply(&mut self, answer: &Response) {
        let body = answer.to_wire(WireFormat::Postcard, 0).unwrap();
        send(&mut self.0, &body).await.unwrap();
    }

    async fn shake_hands(&mut self, client: &str, message: &str) {
        self.gets(&handshake(client)).await;
        self.reply(&Response::HandshakeResult {
            server_version: PROTOCOL_VERSION,
            compatible: true,
            message: message.to_owned(),
        })
        .await;
    }

    /// Ends the connection, with a notice if the number of requests that ran is given.
    async fn end(mut self, ran: Option<u64>) {
        if let Some(ran) = ran {
            let notice = json!({"ran": ran, "revoked": false}).to_string();
            send(&mut self.0, &[&[0xff], notice.as_bytes()].concat())
                .await
                .unwrap();
        }
        self.0.shutdown().await.unwrap();
        self.0.rest().await;
    }
}

fn write() -> Request {
    publish("orders", 0, "x")
}

/// Every pipeline of three requests, with every number of answers and every notice.
#[tokio::test]
async fn requests_are_sent_again_unless_a_write_may_have_run() {
    let forwarder = Forwarder::start(&[PATIENT]).await;
    for writes in 0..8 {
        let is_write = |number: u32| writes & (1 << number) != 0;
        let request = |number| {
            if is_write(number) {
                publish("orders", number, "x")
            } else {
                consume("orders", number, 0)
            }
        };
        for answered in 0..3 {
            for ran in [None, Some(answered), Some(answered + 1)] {
                let (mut application, mut link) = forwarder.connect(OFFER).await;
                for number in 0..3 {
                    application.submit(&request(number)).await;
                    link.gets(&request(number)).await;
                }
                for _ in 0..answered {
                    link.reply(&Response::Pong).await;
                    application.answer().await;
                }
                link.end(ran.map(|it| 2 + u64::from(it))).await;
                if (answered..ran.unwrap_or(3)).any(is_write) {
                    assert_eq!(application.rest().await, "");
                    continue;
                }
                let mut link = forwarder.greet(OFFER).await;
                for number in answered..3 {
                    link.gets(&request(number)).await;
                    link.reply(&Response::Pong).await;
                    assert_contains(application.answer().await, "Pong");
                }
            }
        }
    }
}

#[tokio::test]
async fn a_partly_delivered_answer_ends_the_connection() {
    let forwarder = Forwarder::start(&[PATIENT]).await;
    let (mut application, mut link) = forwarder.connect(OFFER).await;
    application.submit(&consume("orders", 0, 0)).await;
    link.next().await;
    link.0.write_u32(1 << 16).await.unwrap();
    link.0.write_all(&vec![0; 40_000]).await.unwrap();
    let delivered = tokio::join!(application.rest(), link.end(None)).0;
    assert_eq!(delivered.len(), 40_004);
}

#[tokio::test]
async fn it_holds_only_with_workarounds_and_for_the_same_volume() {
    let forwarder = Forwarder::start(&[PATIENT]).await;
    let no_offers = ["OK", r#"{"workarounds": false, "volume": "first"}"#];
    for answer in no_offers {
        let (mut application, link) = forwarder.connect(answer).await;
        drop(link);
        assert_eq!(application.rest().await, "");
    }
    for answer in no_offers
        .into_iter()
        .chain([r#"{"workarounds": true, "volume": "second"}"#])
    {
        let (mut application, link) = forwarder.connect(OFFER).await;
        link.end(Some(2)).await;
        application.submit(&write()).await;
        assert_eq!(forwarder.greet(answer).await.0.rest().await, "");
        assert_eq!(application.rest().await, "");
    }
}

#[tokio::test]
async fn own_programs_own_logins_and_unknown_requests_are_not_held() {
    let forwarder = Forwarder::start(&[PATIENT]).await;
    let login = Request::ScramClientFirst {
        message: "n,,n=shop,r=1".into(),
    };
    let known = [
        handshake("rivven-worker"),
        handshake("rivven-operator"),
        login,
    ];
    let known = known.map(|it| it.to_wire(WireFormat::Postcard, 0).unwrap());
    let unknown = [vec![], vec![1; 9], vec![0, 0, 0, 0, 0, 99]];
    for body in known.into_iter().chain(unknown) {
        let (mut application, mut link) = forwarder.connect(OFFER).await;
        send(&mut application, &body).await.unwrap();
        application.submit(&write()).await;
        assert_eq!(receive(&mut link.0, |_| {}).await.unwrap(), body);
        link.gets(&write()).await;
        link.reply(&Response::Pong).await;
        link.end(Some(3)).await;
        assert_contains(application.answer().await, "Pong");
        assert_eq!(application.rest().await, "");
    }
}

#[tokio::test]
async fn held_requests_are_dropped_when_the_application_closes() {
    let forwarder = Forwarder::start(&[PATIENT]).await;
    // The larger record uses up the connection's budget, so that its end is not read.
    for bytes in [1, 1 << 20] {
        let (mut application, link) = forwarder.connect(OFFER).await;
        link.end(Some(2)).await;
        application
            .submit(&publish("orders", 0, vec![0; bytes]))
            .await;
        application.submit(&write()).await;
        drop(forwarder.accept().await);
        let mut link = forwarder.accept().await;
        drop(application);
        link.shake_hands("rivven-forwarder", OFFER).await;
        link.shake_hands("shop", "OK").await;
        assert_eq!(link.0.rest().await, "");
    }
}

#[tokio::test]
async fn a_slow_first_attempt_does_not_deliver_an_abandoned_write() {
    let forwarder = Forwarder::start(&[PATIENT]).await;
    let mut application = tcp(1, forwarder.address).await;
    let mut link = forwarder.accept().await;
    application.ok(&handshake("shop")).await;
    let own_timeout = Duration::from_secs(3);
    timeout(own_timeout, application.request(&write()))
        .await
        .unwrap_err();
    drop(application);
    link.shake_hands("rivven-forwarder", OFFER).await;
    link.shake_hands("shop", "OK").await;
    assert_eq!(link.0.rest().await, "");
}

#[tokio::test]
async fn a_producer_that_closes_at_once_loses_nothing_while_the_broker_is_there() {
    let forwarder = Forwarder::start(&[PATIENT]).await;
    for had_link in [false, true] {
        // On a busy machine, the test's own answers can be so late that the broker counts as away.
        let delivered = until("a login within a second", async || {
            let mut application = if had_link {
                let (application, link) = forwarder.connect(OFFER).await;
                link.end(Some(2)).await;
                application
            } else {
                tcp(1, forwarder.address).await
            };
            let began = std::time::Instant::now();
            application.submit(&write()).await;
            drop(application);
            let mut link = forwarder.accept().await;
            link.shake_hands("rivven-forwarder", OFFER).await;
            if had_link {
                link.shake_hands("shop", "OK").await;
            }
            Some(link.0.rest().await).filter(|_| began.elapsed() < Duration::from_secs(1))
        });
        assert_contains(delivered.await, "orders");
    }
}

#[tokio::test]
async fn only_an_ordinary_handshake_is_answered_without_the_broker() {
    let of_later_client = Request::Handshake {
        protocol_version: PROTOCOL_VERSION + 1,
        client_id: "shop".into(),
    };
    for (flag, request, is_answered) in [
        (PATIENT, handshake("shop"), true),
        (PATIENT, handshake("rivven-worker"), false),
        ("--hold-seconds=1", of_later_client, false),
        ("--hold-seconds=0", handshake("shop"), false),
    ] {
        let forwarder = Forwarder::start(&[flag]).await;
        drop(forwarder.proxy);
        let answer = tcp(1, forwarder.address).await.request(&request).await;
        assert_eq!(answer.is_ok(), is_answered, "{flag} {request:?}");
    }
}

#[tokio::test]
async fn a_connection_that_has_waited_for_an_older_proxy_ends_with_it() {
    let forwarder = Forwarder::start(&[PATIENT]).await;
    let mut application = tcp(1, forwarder.address).await;
    drop(forwarder.accept().await);
    application.ok(&handshake("shop")).await;
    application.submit(&Request::Ping).await;
    forwarder.greet("OK").await.gets(&Request::Ping).await;
    assert_eq!(application.rest().await, "");
}

#[tokio::test]
async fn an_application_that_has_closed_its_side_gets_the_answer() {
    let forwarder = Forwarder::start(&[PATIENT]).await;
    let (mut application, mut link) = forwarder.connect(OFFER).await;
    application.submit(&write()).await;
    application.shutdown().await.unwrap();
    assert_contains(link.0.rest().await, "orders");
    link.reply(&Response::Pong).await;
    assert_contains(application.answer().await, "Pong");
}

#[tokio::test]
async fn requests_have_a_limit_and_idle_connections_have_none() {
    let mut forwarder = Forwarder::start(&["--hold-seconds=3"]).await;
    let (mut idle, link) = forwarder.connect(OFFER).await;
    link.end(None).await;
    let (mut waiting, link) = forwarder.connect(OFFER).await;
    link.end(None).await;
    drop(forwarder.proxy);

    let began = std::time::Instant::now();
    waiting.submit(&write()).await;
    let mut new = tcp(1, forwarder.address).await;
    new.ok(&handshake("shop")).await;
    new.submit(&write()).await;
    let closes = async |mut application: TcpStream| {
        assert_eq!(application.rest().await, "");
        assert!(began.elapsed() >= Duration::from_secs(3));
    };
    tokio::join!(closes(waiting), closes(new));
    forwarder.process.logs("longer than --hold-seconds=3").await;

    forwarder.proxy = TcpListener::bind(forwarder.pod.listen).await.unwrap();
    idle.submit(&write()).await;
    forwarder.greet(OFFER).await.gets(&write()).await;
}

#[tokio::test]
async fn with_a_limit_of_zero_it_only_copies_bytes() {
    let forwarder = Forwarder::start(&["--hold-seconds=0"]).await;
    let mut application = tcp(1, forwarder.address).await;
    application.submit(&Request::Ping).await;
    forwarder.accept().await.gets(&Request::Ping).await;
    assert_eq!(application.rest().await, "");
}

#[tokio::test]
async fn a_long_poll_waits_only_for_the_rest_of_its_time() {
    let forwarder = Forwarder::start(&[PATIENT]).await;
    let (mut application, mut link) = forwarder.connect(OFFER).await;
    let mut poll = consume("orders", 0, 7);
    if let Request::Consume { max_wait_ms, .. } = &mut poll {
        *max_wait_ms = Some(60_000);
    }
    application.submit(&poll).await;
    link.gets(&poll).await;
    link.end(None).await;
    let again = forwarder.greet(OFFER).await.next().await;
    assert!(
        matches!(
            again,
            Request::Consume {
                offset: 7,
                max_wait_ms: Some(1..60_000),
                ..
            }
        ),
        "{again:?}"
    );
}

#[tokio::test]
async fn unanswered_requests_take_bounded_memory() {
    let forwarder = Forwarder::start(&[PATIENT]).await;
    let mut applications = Vec::new();
    for bytes in [1, 30_000].into_iter().chain([8 << 20; 8]) {
        let (application, mut link) = forwarder.connect(OFFER).await;
        tokio::spawn(async move { tokio::io::copy(&mut link.0, &mut tokio::io::sink()).await });
        let frame =
            rivven_broker_client::wire::frame(&publish("orders", 0, vec![0; bytes]), 0).unwrap();
        applications.push((
            application,
            frame.repeat((8_usize << 20).div_ceil(frame.len())),
        ));
    }
    let floods = applications.iter_mut().map(async |(application, frames)| {
        let mut rounds = 0;
        while let Ok(written) = timeout(Duration::from_secs(1), application.write_all(frames)).await
        {
            written.unwrap();
            rounds += 1;
            assert!(rounds < 10, "the forwarder does not stop reading");
        }
    });
    futures::future::join_all(floods).await;
    // Its container beside a worker has 64 MiB.
    #[cfg(target_os = "linux")]
    assert!(forwarder.process.peak_mib() < 48);
}

#[tokio::test]
async fn it_goes_on_without_a_login_only_with_a_secret_and_only_if_the_broker_has_none() {
    let named = ["--username=shop", "--password-file=password"];
    for (flags, answer, goes_on) in [
        (&["--user-dir=."][..], UNSUPPORTED, true),
        (
            &["--user-dir=."],
            "UNSUPPORTED_MECHANISM: Only PLAIN is supported",
            false,
        ),
        (
            &["--user-dir=."],
            "Authentication failed: wrong user or password",
            false,
        ),
        (&named, UNSUPPORTED, false),
    ] {
        let forwarder = Forwarder::start(flags).await;
        forwarder.pod.write("username", "shop");
        forwarder.pod.write("password", PASSWORD);
        let mut application = tcp(1, forwarder.address).await;
        application.submit(&write()).await;
        let mut link = forwarder.accept().await;
        assert_contains(link.next().await, "ScramClientFirst");
        link.reply(&Response::Error {
            message: answer.into(),
        })
        .await;
        if goes_on {
            link.shake_hands("rivven-forwarder", "OK").await;
            link.gets(&write()).await;
        } else {
            assert_eq!(link.0.rest().await, "");
            assert_contains(application.answer().await, answer);
        }
    }
}
