//! The worker and the backup at a broker with logins and rules.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use base64::prelude::{BASE64_STANDARD, Engine};
use rivven_broker_client::scram::Verifier;
use rivven_protocol::{Request, Response};
use rustix::process::Signal;
use serde_json::json;
use tempfile::{NamedTempFile, TempDir};

use crate::support::backup;
use crate::support::broker::Broker;
use crate::support::process::{Process, output};
use crate::support::receiver::Receiver;
use crate::support::relay::{Action, Relay};
use crate::support::worker::{Worker, sink};

const USER: &str = "own:shop";

/// Stands in for the proxy. Nobody may create a topic.
struct Rules {
    password: Mutex<Verifier>,
    hides_topics: AtomicBool,
    hides_groups: AtomicBool,
}

fn verifier(password: &str) -> Verifier {
    Verifier::new(password, b"salt", 4096)
}

impl Rules {
    async fn enforce(broker: &Broker) -> (Arc<Self>, Relay) {
        let rules = Arc::new(Self {
            password: Mutex::new(verifier("pencil ")),
            hides_topics: false.into(),
            hides_groups: false.into(),
        });
        let shared = rules.clone();
        let decide = move |request| {
            std::future::ready(
                shared
                    .answer(request)
                    .map_or(Action::Forward, Action::Answer),
            )
        };
        (rules, Relay::start(broker, decide).await)
    }

    fn answer(&self, request: Request) -> Option<Response> {
        let challenge = |nonce: &str| format!("r={nonce}!,s=c2FsdA==,i=4096");
        let denial = |kind: &str| Response::Error {
            message: format!("{kind}_AUTHORIZATION_FAILED: no right"),
        };
        let hides_topics = self.hides_topics.load(Ordering::Relaxed);
        Some(match request {
            Request::ScramClientFirst { message } => {
                let nonce = str::from_utf8(&message)
                    .unwrap()
                    .split_once(",r=")
                    .unwrap()
                    .1;
                Response::ScramServerFirst {
                    message: challenge(nonce).into(),
                }
            }
            Request::ScramClientFinal { message } => {
                let (rest, proof) = str::from_utf8(&message).unwrap().split_once(",p=").unwrap();
                let nonce = rest.trim_start_matches("c=biws,r=").trim_end_matches('!');
                let signed = format!("n={USER},r={nonce},{},{rest}", challenge(nonce));
                let proof = BASE64_STANDARD.decode(proof).unwrap().try_into().unwrap();
                let message = match self.password.lock().unwrap().verify(&signed, &proof) {
                    Some(signature) => format!("v={}", BASE64_STANDARD.encode(signature)),
                    None => "e=wrong user or password".to_owned(),
                };
                Response::ScramServerFinal {
                    message: message.into(),
                    session_id: None,
                    expires_in: None,
                }
            }
            Request::ListTopics if hides_topics => Response::Topics { topics: Vec::new() },
            Request::GetMetadata { .. } if hides_topics => denial("TOPIC"),
            Request::CreateTopic { .. } => denial("TOPIC"),
            Request::DescribeGroup { .. } if self.hides_groups.load(Ordering::Relaxed) => {
                denial("GROUP")
            }
            _ => return None,
        })
    }
}

fn password_file(text: &str) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    file
}

#[tokio::test]
async fn the_worker_reports_a_denied_login_or_topic_until_it_is_granted() {
    let broker = Broker::start().await;
    broker.publish("t", 0, ["1"]).await;
    broker.create("dead", 1).await;
    let (rules, relay) = Rules::enforce(&broker).await;
    rules.hides_topics.store(true, Ordering::Relaxed);
    let (file, receiver) = (
        password_file("old"),
        Receiver::start(|_| (422, String::new())).await,
    );
    let mut sink = sink("http", "g", "t", &json!({ "url": receiver.url() }));
    sink["dead_letter_topic"] = json!("dead");
    let config = json!({
        "broker": {
            "bootstrap_servers": [relay.address],
            "auth": { "username": USER, "password_path": file.path() },
        },
        "sources": { "in": { "connector": "datagen", "topic": "t" } },
        "sinks": { "out": sink },
    });
    let worker = Worker::start(&broker, config);
    let both_report = async |text: &str| {
        for name in ["in", "out"] {
            let has_error = |report: &serde_json::Value| {
                report["status"] == "unhealthy" && report["last_error"].to_string().contains(text)
            };
            worker.reports(name, has_error).await;
        }
    };
    both_report("as own:shop (wrong user or password)").await;
    std::fs::write(&file, "pencil \r\n").unwrap();
    both_report("grant the right").await;
    rules.hides_topics.store(false, Ordering::Relaxed);
    broker.events("dead", 2).await;
    assert!(!worker.process.log().contains("pencil"));
}

#[tokio::test]
async fn the_backup_waits_for_its_login_and_takes_no_hidden_topic_for_lost() {
    let broker = Broker::start().await;
    broker.publish("t", 0, ["1"]).await;
    let (rules, relay) = Rules::enforce(&broker).await;
    let (file, archive) = (password_file("new\n"), TempDir::new().unwrap());
    let command = |arguments: &str| {
        let mut command = backup::program();
        command.args(arguments.split(' ')).arg(archive.path());
        command.env("RIVVEN_BROKER", relay.address.to_string());
        command
            .env("RIVVEN_USERNAME", USER)
            .env("RIVVEN_PASSWORD_FILE", file.path());
        command
    };
    let start = |arguments: &str| Process::start(command(arguments), Signal::KILL);
    rules.hides_groups.store(true, Ordering::Relaxed);
    let mut first = start("create --output");
    first.logs("retrying for up to 150 s: cannot log in").await;
    *rules.password.lock().unwrap() = verifier("new");
    assert_eq!(first.exit_code().await, Some(0));
    first
        .logs("INCOMPLETE: only what the login may see is saved")
        .await;

    let points = output(&mut command("list --source"));
    rules.hides_topics.store(true, Ordering::Relaxed);
    let restore = format!("restore --dry-run --target {} --source", relay.address);
    for arguments in ["create --output", &restore] {
        let mut denied = start(&format!("--login-wait-seconds=0 {arguments}"));
        assert_eq!(denied.exit_code().await, Some(1));
        denied.logs("grant the right").await;
    }
    start("follow --output")
        .logs("error: the broker denied")
        .await;
    assert_eq!(output(&mut command("list --source")), points);
}
