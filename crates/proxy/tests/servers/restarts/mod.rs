//! Restarts of the released broker and its proxy, as an application sees them through the forwarder.

mod giving_up;
mod rotations;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::net::SocketAddr;

use futures::future::join_all;
use rivven_protocol::{Request, Response};
use rivven_test_support::process::{Process, Signal};
use rivven_test_support::servers::Released;
use rivven_test_support::wait::{eventually, in_time};
use rivven_test_support::wire::{append_in_transaction, consume, create_topic, publish, receive};
use serde_json::json;
use tokio::io::AsyncWriteExt;

use crate::support::access::{assert_contains, hash, idempotent, policy};
use crate::support::client::{Client, handshake, tcp};
use crate::support::pod::{HOST, Pod};

const WRITERS: usize = 4;

struct Setup {
    proxy: Process,
    broker: Released,
    forwarder: Process,
    address: SocketAddr,
    pod: Pod,
}

#[derive(Clone, Copy)]
enum Fault {
    ReplacePod,
    KillBroker,
    KillProxy,
    /// The user gets this password, and the grace period of the previous one ends.
    Rotate(&'static str),
}

impl Setup {
    async fn start(mut pod: Pod) -> Self {
        let (proxy, broker) = pod.start_on_volume().await;
        pod.direct().await.ok(&create_topic("orders", 1)).await;
        let (forwarder, address) = pod
            .forward_as("rivven:operator", &["--hold-seconds=100"])
            .await;
        pod.write("rivven:operator/server-name", HOST);
        Self {
            proxy,
            broker,
            forwarder,
            address,
            pod,
        }
    }

    async fn with_tls_and_logins() -> Self {
        Self::start(Pod {
            tls: true,
            ..Pod::guarded(&policy())
        })
        .await
    }

    async fn stop_pod(&mut self) {
        self.broker.process.signal(Signal::TERM);
        assert_eq!(self.proxy.terminate().await, Some(0));
    }

    async fn start_pod(&mut self) {
        self.proxy = self.pod.start_proxy().await;
        self.broker.restart().await;
    }

    async fn inject(&mut self, fault: Fault) {
        match fault {
            Fault::ReplacePod => {
                self.stop_pod().await;
                self.start_pod().await;
            }
            Fault::KillBroker => self.broker.restart().await,
            Fault::KillProxy => self.proxy.restart(),
            Fault::Rotate(password) => self.rotate(password).await,
        }
    }

    /// Takes the operator's steps: the proxy learns the password, the Secret gets it, and the old one ends.
    async fn rotate(&self, password: &str) {
        const FILE: &str = "rivven:operator/password";
        let old = std::fs::read_to_string(self.pod.root.path().join(FILE)).unwrap();
        let mut policy = policy();
        policy["users"]["rivven:operator"]["passwords"] = json!([hash(password), hash(&old)]);
        self.pod.apply(&policy).await;
        self.pod.write(FILE, password);
        policy["users"]["rivven:operator"]["passwords"] = json!([hash(password)]);
        self.pod.apply(&policy).await;
    }

    /// Checks that no record is lost or stored twice, and returns how many connections broke.
    async fn under_load(&mut self, faults: impl IntoIterator<Item = Fault>) -> u32 {
        let (load, address) = (Load::default(), self.address);
        let inject = async {
            load.advances().await;
            for fault in faults {
                self.inject(fault).await;
                load.advances().await;
            }
            load.is_over.set(true);
        };
        tokio::join!(
            inject,
            join_all((0..WRITERS).map(|it| load.write(it, address)))
        );

        let (mut stored, mut broker) = (BTreeSet::new(), self.pod.direct().await);
        let mut next = 0;
        while let Response::Messages { messages } = broker.ok(&consume("orders", 0, next)).await
            && !messages.is_empty()
        {
            for record in messages {
                let text = String::from_utf8_lossy(&record.value).into_owned();
                assert!(stored.insert(text), "{record:?} is stored twice");
                next = record.offset + 1;
            }
        }
        for text in load.acknowledged.borrow().iter().flatten() {
            assert!(stored.contains(text), "{text} is lost");
        }
        println!(
            "{} records, each stored once; {} connections broke",
            stored.len(),
            load.broken.get()
        );
        load.broken.get()
    }
}

/// Writers that never send a record twice. Two are idempotent, and two send several requests at once.
#[derive(Default)]
struct Load {
    acknowledged: RefCell<[Vec<String>; WRITERS]>,
    broken: Cell<u32>,
    is_over: Cell<bool>,
}

impl Load {
    async fn advances(&self) {
        for writer in 0..WRITERS {
            let count = || self.acknowledged.borrow()[writer].len();
            let before = count();
            eventually("more records", async || count() > before + 5).await;
        }
    }

    async fn write(&self, writer: usize, address: SocketAddr) {
        let (is_idempotent, at_once) = [(false, 1), (true, 1), (false, 4), (true, 4)][writer];
        let mut stream = tcp(1, address).await;
        let producer = stream.init(None).await;
        let text = |number| format!("{writer}-{number}");
        let record = |number| {
            let mut request = idempotent(producer, number, 0);
            match &mut request {
                Request::IdempotentPublish { value, .. } if is_idempotent => {
                    *value = text(number).into();
                }
                _ => request = publish("orders", 0, text(number)),
            }
            rivven_broker_client::wire::frame(&request, 0).unwrap()
        };
        let mut numbers = 0..at_once;
        while !self.is_over.get() {
            let round = async {
                let frames: Vec<_> = numbers.clone().flat_map(record).collect();
                stream.write_all(&frames).await?;
                for number in numbers.clone() {
                    let answer = receive(&mut stream, |_| {}).await?;
                    assert_contains(Response::from_wire(&answer), "Published {");
                    self.acknowledged.borrow_mut()[writer].push(text(number));
                }
                std::io::Result::Ok(())
            };
            if in_time(round).await.is_err() {
                self.broken.update(|it| it + 1);
                stream = tcp(1, address).await;
            }
            numbers = numbers.end..numbers.end + at_once;
        }
    }
}

#[tokio::test]
async fn planned_restarts_break_no_connection() {
    let mut setup = Setup::with_tls_and_logins().await;
    let mut idle = tcp(1, setup.address).await;
    assert!(idle.ping().await);
    assert_eq!(setup.under_load([Fault::ReplacePod; 5]).await, 0);
    idle.ok(&publish("orders", 0, vec![0; 2 << 20])).await;
}

#[tokio::test]
async fn twenty_kills_store_no_record_twice() {
    let mut setup = Setup::with_tls_and_logins().await;
    let broken = setup
        .under_load([Fault::KillBroker, Fault::KillProxy].repeat(10))
        .await;
    assert!(broken > 0, "no kill has interrupted a write");
}

#[tokio::test]
async fn only_forwarders_get_a_notice_also_when_idle_or_without_a_broker() {
    let mut setup = Setup::start(Pod::inspecting()).await;
    let connect = async |name| {
        let mut stream = setup.pod.stranger().await;
        let answer = stream.ok(&handshake(name)).await;
        assert_contains(answer, if name == "shop" { r#""OK""# } else { "volume" });
        stream.ok(&publish("orders", 0, "x")).await;
        stream
    };
    let mut ordinary = connect("shop").await;
    let (mut idle, mut writing) = (
        connect("rivven-forwarder").await,
        connect("rivven-forwarder").await,
    );
    let notice = r#"{"ran":2,"revoked":false}"#;
    setup.broker.process.kill();
    writing.submit(&publish("orders", 0, "x")).await;
    assert!(writing.rest().await.ends_with(notice));
    setup.proxy.signal(Signal::TERM);
    assert!(idle.rest().await.ends_with(notice));
    assert_eq!(ordinary.rest().await, "");
}

#[tokio::test]
async fn an_open_transaction_aborts_and_none_of_its_records_becomes_visible() {
    let mut setup = Setup::with_tls_and_logins().await;
    let mut client = rivven_client::Client::connect(&setup.address.to_string())
        .await
        .unwrap();
    let mut producer = client.init_producer_id(None).await.unwrap();
    for records_before in [0, 1] {
        client
            .begin_transaction("job", &producer, None)
            .await
            .unwrap();
        // Like the Python client, this request does not name its transaction.
        let mut write = async || {
            client
                .publish_idempotent("orders", None::<&str>, "aborted", &mut producer)
                .await
        };
        for _ in 0..records_before {
            write().await.unwrap();
        }
        setup.inject(Fault::ReplacePod).await;
        assert_contains(write().await, "INVALID_TXN_STATE");
        assert_contains(
            client.commit_transaction("job", &producer).await,
            "INVALID_TXN_STATE",
        );
    }
    append_in_transaction(&mut client, &mut producer, "job", "orders").await;
    let visible = client
        .consume_read_committed("orders", 0, 0, 9)
        .await
        .unwrap();
    assert_eq!(
        visible.iter().map(|it| &it.value).collect::<Vec<_>>(),
        ["x"]
    );
}

#[tokio::test]
async fn a_rebuilt_volume_ends_old_connections_and_serves_those_that_waited() {
    let mut setup = Setup::start(Pod::inspecting()).await;
    let mut old = tcp(1, setup.address).await;
    assert!(old.ping().await);
    setup.stop_pod().await;
    setup.broker.lose();
    let mut new = tcp(1, setup.address).await;
    new.submit(&publish("orders", 0, "new")).await;
    setup.forwarder.logs("holding a connection").await;
    old.submit(&publish("orders", 0, "old")).await;

    let _rebuilt = setup.pod.start_on_volume().await;
    assert_contains(new.answer().await, "Published");
    assert_eq!(old.rest().await, "");
    assert_eq!(setup.pod.stored_orders().await, 1);
}

#[tokio::test]
async fn a_revoked_login_ends_open_and_held_connections() {
    let mut setup = Setup::with_tls_and_logins().await;
    let (mut open, mut held) = (tcp(1, setup.address).await, tcp(1, setup.address).await);
    assert!(open.ping().await && held.ping().await);
    setup.inject(Fault::ReplacePod).await;
    assert!(open.ping().await);
    // In this mode, the proxy would serve a forwarder that went on without its login.
    let mut policy = policy();
    (policy["users"], policy["mode"]) = (json!({}), json!("Audit"));
    setup.pod.apply(&policy).await;
    assert_eq!(open.rest().await, "");
    assert!(!held.ping().await);
    setup.forwarder.logs("wrong user or password").await;
}

#[tokio::test]
async fn a_connection_outlasts_turning_logins_and_tls_off_and_on() {
    let mut setup = Setup::with_tls_and_logins().await;
    let (mut stream, record) = (tcp(1, setup.address).await, publish("orders", 0, "x"));
    stream.ok(&record).await;

    (setup.pod.flags[0], setup.pod.tls) = ("--inspect", false);
    setup.inject(Fault::ReplacePod).await;
    stream.submit(&record).await;
    setup.forwarder.logs("the TLS handshake failed").await;
    assert_eq!(setup.pod.stored_orders().await, 1);
    std::fs::remove_file(setup.pod.root.path().join("rivven:operator/ca.crt")).unwrap();
    assert_contains(stream.answer().await, "Published");
    let metrics = setup.pod.get("/metrics").await.1;
    assert!(
        metrics.contains(r#"operation="ScramClientFirst",outcome="ok"} 1"#),
        "{metrics}"
    );

    (setup.pod.flags[0], setup.pod.tls) = ("--access=access.json", true);
    setup.inject(Fault::ReplacePod).await;
    setup
        .pod
        .write("rivven:operator/ca.crt", &setup.pod.ca.pem());
    stream.ok(&record).await;
}
