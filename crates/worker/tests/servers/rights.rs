//! The worker and the backup behind the real proxy, with only the rights that their manuals name.

use std::net::SocketAddr;
use std::process::Command;

use rivven_broker_client::scram::Verifier;
use rivven_test_support::proxy;
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::backup;
use crate::support::broker::Broker;
use crate::support::postgres::Postgres;
use crate::support::process::{Process, output, until};
use crate::support::receiver::Receiver;
use crate::support::worker::{Worker, sink};

struct Proxy {
    address: SocketAddr,
    _running: proxy::Proxy,
    folder: TempDir,
}

fn policy() -> Value {
    let (passwords, own) = (
        [Verifier::new("pencil", b"salt", 4096)],
        ["Read", "Write", "Create"],
    );
    let users = json!({
        "connect:shop": {
            "passwords": passwords,
            "topics": { "events": ["Write", "Create"], "cdc.*": own, "rivven-connect-state.in.*": own, "dead": ["Write", "Create"] },
            "groups": { "g": ["Read"] },
        },
        "backup:shop": {
            "passwords": passwords,
            "topics": { "cdc.*": ["Read"], "rivven-connect-state.*": ["Read"], "*": ["Describe"] },
            "groups": { "*": ["Describe"] },
        },
        "restore:shop": {
            "passwords": passwords,
            "topics": { "back": ["Read", "Write", "Create", "Alter"] },
            "groups": { "*": ["Read"] },
        },
    });
    json!({ "mode": "Enforce", "rules": true, "certificates": false, "key": "k".repeat(32), "users": users, "topics": {} })
}

impl Proxy {
    async fn start(broker: &Broker) -> Self {
        let folder = TempDir::new().unwrap();
        std::fs::write(folder.path().join("policy"), policy().to_string()).unwrap();
        std::fs::write(folder.path().join("password"), "pencil\n").unwrap();
        let access = format!("--access={}", folder.path().join("policy").display());
        let running =
            proxy::Proxy::start(env!("CARGO_BIN_EXE_rivven-worker"), broker, &[&access]).await;
        Self {
            address: running.address,
            _running: running,
            folder,
        }
    }

    fn as_user(&self, user: &str, mut command: Command) -> Command {
        command
            .current_dir(&self.folder)
            .env("RIVVEN_USERNAME", user)
            .env("RIVVEN_PASSWORD_FILE", "password");
        command
    }

    fn backup(&self, user: &str, arguments: &str) -> Command {
        let mut command = self.as_user(user, backup::program());
        command.env("RIVVEN_BROKER", self.address.to_string());
        command
            .args(arguments.split(' '))
            .arg("--login-wait-seconds=0");
        command
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pipeline_its_backup_and_a_restore_need_only_the_documented_rights() {
    let broker = Broker::start().await;
    let proxy = Proxy::start(&broker).await;
    let database =
        Postgres::start("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)").await;
    let receiver = Receiver::start(|_| (422, String::new())).await;
    let mut source = database.source(&json!(["public.t"]));
    source["topic"] = json!("events");
    source["config"]["topic_routing"] = json!("cdc.{table}");
    let mut sink = sink("http", "g", "cdc.*", &json!({ "url": receiver.url() }));
    sink["dead_letter_topic"] = json!("dead");
    let config = json!({ "broker": { "bootstrap_servers": [proxy.address] }, "sources": { "in": source }, "sinks": { "out": sink } });
    let mut worker = Worker::start(&broker, config);
    worker
        .assert_error("out", "unhealthy", "log in with RIVVEN_USERNAME")
        .await;
    worker.process.kill();
    let [run, mut verify, mut copy] =
        [&["run"][..], &["verify", "in"], &["copy", "in", "public.t"]]
            .map(|arguments| proxy.as_user("connect:shop", worker.command(arguments)));
    worker.process = Process::start(run, Signal::KILL);
    broker.events("dead", 1).await;
    output(&mut verify);
    output(&mut copy);
    broker.drained("g", "cdc.t").await;
    assert_eq!(worker.process.terminate().await, Some(0));
    assert!(!worker.process.log().contains("denied"));

    let saving = "--topics cdc.* --output ./archive";
    let created = output(&mut proxy.backup("backup:shop", &format!("create {saving}")));
    assert!(
        created.ends_with("not selected: dead, events") && !created.contains("INCOMPLETE"),
        "{created}"
    );
    broker.publish("cdc.t", 0, ["{}"]).await;
    let follow = proxy.backup("backup:shop", &format!("follow {saving}"));
    let mut follower = Process::start(follow, Signal::KILL);
    let journal = proxy.folder.path().join("archive/journal");
    until("the journal", async || journal.exists().then_some(())).await;
    assert_eq!(follower.terminate().await, Some(0));
    let compare = format!("compare --topics cdc.* --restored {}", broker.address);
    output(&mut proxy.backup("backup:shop", &compare));
    let restore = format!(
        "restore --source ./archive --topics cdc.t --rename cdc.t=back --target {}",
        proxy.address
    );
    output(&mut proxy.backup("restore:shop", &restore));
    assert_eq!(
        broker.events("back", 2).await,
        broker.events("cdc.t", 2).await
    );
    assert!(broker.committed("g", "back", 0).await >= Some(1));
}
