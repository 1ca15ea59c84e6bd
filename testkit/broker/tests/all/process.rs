//! The broker binary: three processes configured by environment; one is killed, then all are stopped.

use std::net::SocketAddr;
use std::process::Command;

use crate::support::wire::ask;
use crate::support::{http, topic};
use rivven_protocol::Response;
use rivven_test_support::process::{Process, Signal, address};
use rivven_test_support::servers::configure_broker;
use rivven_test_support::wait::{eventually, until};
use rivven_test_support::wire::{consume, publish};
use serde_json::{Value, json};
use tempfile::TempDir;

struct Member {
    name: String,
    client: SocketAddr,
    api: SocketAddr,
    process: Process,
}

impl Member {
    fn start(name: &str, disks: &TempDir) -> Self {
        let (client, cluster, api) = (address(), address().to_string(), address());
        let mut command = Command::new(env!("CARGO_BIN_EXE_rivvend"));
        configure_broker(command.env_clear(), [client, api], &disks.path().join(name));
        command.envs([
            ("RIVVEN_MODE", "cluster"),
            ("RIVVEN_NODE_ID", name),
            ("RIVVEN_CLUSTER_AUTH_TOKEN", "token"),
            ("RIVVEN_CLUSTER_BIND", &cluster),
            ("RIVVEN_ADVERTISE_ADDR", &cluster),
            ("RIVVEN_REPLICA_LAG_MS", "1000"),
            ("RIVVEN_SEEDS", "ignored:1"),
            ("RUST_LOG", "warn"),
        ]);
        Self {
            name: name.to_owned(),
            client,
            api,
            process: Process::start(command, Signal::KILL),
        }
    }

    async fn post(&self, path: &str, body: Value) -> (u16, Value) {
        http(self.api, "POST", path, Some("token"), Some(body)).await
    }

    /// Waits until a path has this status.
    async fn answers(&self, path: &str, status: u16) {
        let get = || http(self.api, "GET", path, Some("token"), None);
        eventually(path, async || get().await.0 == status).await;
    }
}

#[tokio::test]
async fn three_processes_survive_the_kill_of_one_and_stop_on_sigterm() {
    let disks = TempDir::new().unwrap();
    let mut brokers = ["p0", "p1", "p2"].map(|name| Member::start(name, &disks));
    let mut members = Vec::new();
    for broker in &brokers {
        broker.answers("/health", 503).await;
        members.push(json!({ "node_id": broker.name, "addr": format!("http://{}", broker.api) }));
    }
    let members = json!({ "members": members });
    let (status, body) = brokers[0].post("/api/v1/bootstrap", members).await;
    assert_eq!(status, 200, "{body}");
    for broker in &brokers {
        broker.answers("/health/ready", 200).await;
    }
    let create = json!({ "command": topic("t", 2, &[&["p0", "p1", "p2"]]) });
    until("the topic", async || {
        for broker in &brokers {
            if broker.post("/api/v1/propose", create.clone()).await.0 == 200 {
                return Some(());
            }
        }
        None
    })
    .await;

    let publish = async |broker: &Member, value: &str| {
        let published = ask(broker.client, publish("t", 0, value.to_owned())).await;
        let Ok(Response::Published { offset, .. }) = published else {
            return None;
        };
        Some(offset)
    };
    for number in 0..20 {
        let value = format!("v{number}");
        let offset = until("a publish", async || publish(&brokers[0], &value).await).await;
        assert_eq!(offset, number);
    }
    // SIGKILL to the leader of the partition.
    brokers[0].process.kill();
    let survivors = &brokers[1..];
    let leader = until("another leader", async || {
        for broker in survivors {
            if publish(broker, "after").await.is_some() {
                return Some(broker.client);
            }
        }
        None
    })
    .await;
    brokers[0].process.restart();
    brokers[0].answers("/health/ready", 200).await;
    let Ok(Response::Messages { messages }) = ask(leader, consume("t", 0, 0)).await else {
        panic!("no records")
    };
    for (number, message) in messages.iter().take(20).enumerate() {
        assert_eq!(message.value, format!("v{number}"));
    }
    assert!(messages.len() > 20);
    for broker in &mut brokers {
        assert_eq!(broker.process.terminate().await, Some(0), "{}", broker.name);
    }
}
