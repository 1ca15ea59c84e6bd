//! Access policies, logins and the forwarder.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::LazyLock;

use rivven_broker_client::access::{self, Refusal};
use rivven_broker_client::scram::{self, ClientFirst, Key, Verifier};
use rivven_protocol::{Request, Response};
use rivven_test_support::process::{Process, Signal, address};
use rivven_test_support::servers::Released;
use rivven_test_support::wait::eventually;
use rivven_test_support::wire::{bounds, create_topic};
use serde_json::{Value, json};
use tokio::net::TcpStream;

use super::client::{Client, tcp};
use super::pod::{Pod, TOKEN};

pub(crate) const PASSWORD: &str = "password-of-the-test";
const SALT: &[u8; 16] = b"salt of the test";
static HASH: LazyLock<Value> = LazyLock::new(|| hash(PASSWORD));
static SALTED: LazyLock<Key> = LazyLock::new(|| scram::salted_password(PASSWORD, SALT, 4096));

pub(crate) fn hash(password: &str) -> Value {
    json!(Verifier::new(password, SALT, 4096))
}

/// A user with [`PASSWORD`] and these fields.
pub(crate) fn user(mut fields: Value) -> Value {
    fields["passwords"] = json!([*HASH]);
    fields
}

/// `order-service` writes to `orders`, and `analytics` reads from it.
pub(crate) fn policy() -> Value {
    json!({
        "mode": "Enforce", "rules": true, "certificates": false, "key": "key-of-the-test",
        "users": {
            "rivven:operator": user(json!({"admin": true})),
            "order-service": user(json!({})),
            "analytics": user(json!({"groups": {"analytics": ["Read"]}})),
        },
        "topics": {"orders": {"order-service": ["Write"], "analytics": ["Read"]}},
    })
}

pub(crate) async fn log_in(
    stream: &mut impl Client,
    user: &str,
    password: &str,
) -> Result<(), String> {
    let mut step = async |request| match stream.request(&request).await.unwrap() {
        Response::ScramServerFirst { message } | Response::ScramServerFinal { message, .. } => {
            Ok(message)
        }
        other => Err(format!("{other:?}")),
    };
    let first = ClientFirst::new(user).unwrap();
    let message = first.message().into();
    let challenge = first
        .challenge(&step(Request::ScramClientFirst { message }).await?)
        .unwrap();
    let salted = if password == PASSWORD {
        *SALTED
    } else {
        scram::salted_password(password, SALT, 4096)
    };
    let message = challenge.message(&salted).into();
    let answer = step(Request::ScramClientFinal { message }).await?;
    challenge
        .finish(&salted, &answer)
        .map_err(|error| error.to_string())
}

/// One record of an idempotent producer, for `orders`.
pub(crate) fn idempotent(
    (producer_id, producer_epoch): (u64, u16),
    sequence: i32,
    bytes: usize,
) -> Request {
    Request::IdempotentPublish {
        topic: "orders".into(),
        partition: Some(0),
        key: None,
        value: vec![b'x'; bytes].into(),
        producer_id,
        producer_epoch,
        sequence,
        leader_epoch: None,
    }
}

#[track_caller]
pub(crate) fn assert_contains(text: impl std::fmt::Debug, part: &str) {
    let text = format!("{text:?}");
    assert!(text.contains(part), "{part} is not in {text}");
}

impl Pod {
    /// Without TLS and without logins.
    pub(crate) fn inspecting() -> Self {
        Self {
            tls: false,
            mutual: false,
            flags: vec!["--inspect"],
            ..Self::new()
        }
    }

    /// Without TLS.
    pub(crate) fn guarded(policy: &Value) -> Self {
        let pod = Self {
            flags: vec!["--access=access.json"],
            ..Self::inspecting()
        };
        pod.write("access.json", &policy.to_string());
        pod
    }

    pub(crate) fn with_mutual_tls(self) -> Self {
        Self {
            tls: true,
            mutual: true,
            ..self
        }
    }

    pub(crate) fn write(&self, name: &str, content: &str) {
        let root = self.root.path();
        fs::write(root.join("next"), content).unwrap();
        fs::rename(root.join("next"), root.join(name)).unwrap();
    }

    /// Mounts a policy, and waits until it is in force.
    pub(crate) async fn apply(&self, policy: &Value) {
        let content = policy.to_string();
        self.write("access.json", &content);
        let hash = access::hash(content.as_bytes());
        let expected = [
            json!(hash),
            policy["mode"].clone(),
            Value::Null,
            json!(true),
        ];
        eventually("the policy", async || {
            let mut status = self.status().await;
            ["policy", "mode", "error", "quotas"].map(|it| status["access"][it].take()) == expected
        })
        .await;
    }

    pub(crate) async fn start_with_orders(&self) -> (Process, Released) {
        let running = self.start().await;
        self.direct().await.ok(&create_topic("orders", 1)).await;
        running
    }

    /// Gives the proxy a folder on the broker's volume, as in the operator's pods.
    pub(crate) async fn start_on_volume(&mut self) -> (Process, Released) {
        let broker = self.start_broker().await;
        let folder = broker.data.path().join(".proxy");
        fs::create_dir(&folder).unwrap();
        self.flags.retain(|flag| !flag.starts_with("--data-dir"));
        self.flags
            .push(format!("--data-dir={}", folder.display()).leak());
        (self.start_proxy().await, broker)
    }

    /// Connects to the broker, around the proxy.
    pub(crate) async fn direct(&self) -> TcpStream {
        tcp(1, self.broker).await
    }

    pub(crate) async fn stranger(&self) -> TcpStream {
        tcp(1, self.listen).await
    }

    pub(crate) async fn as_user(&self, user: &str) -> TcpStream {
        let mut stream = self.stranger().await;
        log_in(&mut stream, user, PASSWORD).await.unwrap();
        stream
    }

    pub(crate) async fn stored_orders(&self) -> u64 {
        match self.direct().await.ok(&bounds("orders", 0)).await {
            Response::OffsetBounds { latest, .. } => latest,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) async fn refusals(&self) -> Vec<Refusal> {
        let header = format!("Authorization: Bearer {TOKEN}\r\n");
        let mut stream = tcp(1, self.http).await;
        serde_json::from_str(&stream.http("GET /proxy/refusals", &header, "").await.1).unwrap()
    }

    pub(crate) async fn start_forwarder(&self, flags: &[&str]) -> (Process, SocketAddr) {
        let (mut command, listen) = (Command::new(env!("CARGO_BIN_EXE_rivven-proxy")), address());
        command
            .env_clear()
            .current_dir(&self.root)
            .args(["forward", &format!("--listen={listen}")])
            .args(flags);
        let forwarder = Process::start(command, Signal::KILL);
        forwarder.logs("listening").await;
        (forwarder, listen)
    }

    /// Starts a forwarder with a user's Secret, in a folder of the user's name.
    pub(crate) async fn forward_as(&self, user: &str, flags: &[&str]) -> (Process, SocketAddr) {
        fs::create_dir(self.root.path().join(user)).unwrap();
        let write = |name, content: &str| self.write(&format!("{user}/{name}"), content);
        write("username", user);
        write("password", PASSWORD);
        write("address", &self.listen.to_string());
        if self.tls {
            write("ca.crt", &self.ca.pem());
        }
        self.start_forwarder(&[&["--user-dir", user], flags].concat())
            .await
    }
}
