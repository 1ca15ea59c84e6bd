//! The broker under a low limit of open files.

use std::path::Path;
use std::process::Command;

use rivven_protocol::{Request, Response};
use rivven_test_support::process::{Process, Signal, data_directory, output};
use rivven_test_support::servers::{configure_broker, released_broker};
use rivven_test_support::wait::until;
use rivven_test_support::wire;
use serde_json::{Value, json};
use tokio::net::TcpStream;

use crate::support::client::{Client, TOPIC};
use crate::support::pod::{PROGRAM, Pod};

/// Returns a command that starts with a soft limit of 64 files, and a hard one of 512.
fn limited(program: &Path) -> Command {
    let mut command = Command::new("/bin/sh");
    let script = r#"ulimit -Sn 64 && ulimit -Hn 512 && exec "$0" "$@""#;
    command.args(["-c", script]).arg(program);
    command
}

/// Starts the pod as the operator renders it. Returns what the check says about files.
async fn start(pod: &Pod, data: &Path, launcher: Option<&Path>) -> (Process, Value) {
    let mut check = limited(Path::new(PROGRAM));
    check.args(["check", "--data-dir"]).arg(data);
    check.env("RIVVEN_COUNT_FILES", "true");
    check.envs(launcher.map(|it| ("RIVVEN_LAUNCHER", it)));
    let printed = output(&mut check);
    let mut summary: Value = serde_json::from_str(printed.lines().last().unwrap()).unwrap();
    assert!(summary["failed"].is_null(), "{summary}");

    let mut command = limited(launcher.unwrap_or(&released_broker()));
    if launcher.is_some() {
        command.arg("launch").arg(released_broker());
    }
    configure_broker(&mut command, pod.addresses, data);
    let broker = Process::start(command, Signal::KILL);
    until("the broker", async || {
        TcpStream::connect(pod.address()).await.ok()
    })
    .await;
    (broker, summary["files"].take())
}

async fn topics(client: &mut Client) -> Vec<String> {
    let Ok(Response::Topics { mut topics }) = client.send(Request::ListTopics).await else {
        panic!("no list of topics")
    };
    topics.sort();
    topics
}

#[tokio::test]
async fn a_topic_that_exceeds_the_limit_returns_with_the_launcher_and_a_deleted_one_does_not() {
    let (data, home) = (data_directory(), tempfile::tempdir().unwrap());
    let mut pod = Pod::new(data.path());
    pod.segment_bytes = 1024;
    let broker = pod.broker().await;
    let mut client = Client::with_topic(&pod, 5).await;
    client.send(wire::create_topic("deleted", 1)).await.unwrap();
    let mut acknowledged = client.publish(4, 1, 2000).await.unwrap();
    for _ in 0..40 {
        acknowledged.extend(client.publish(4, 1, 2000).await.unwrap());
    }
    drop(broker);

    // In the second round, the broker's list no longer has the topic.
    for round in 0..2 {
        let (_broker, files) = start(&pod, data.path(), None).await;
        assert_eq!(
            (&files["limit"], &files["closed"]),
            (&json!(64), &json!([TOPIC]))
        );
        let mut client = Client::new(&pod).await;
        // Its first partition alone would fit.
        client.send(wire::create_topic(TOPIC, 1)).await.unwrap_err();
        if round == 0 {
            let name = "deleted".to_owned();
            client.send(Request::DeleteTopic { name }).await.unwrap();
            client.send(wire::create_topic("new", 1)).await.unwrap();
        }
        assert_eq!(topics(&mut client).await, ["new"]);
    }

    let (_broker, files) = start(&pod, data.path(), Some(&home.path().join("launcher"))).await;
    assert_eq!(
        (&files["limit"], &files["closed"]),
        (&json!(512), &json!([]))
    );
    let mut client = Client::new(&pod).await;
    assert_eq!(topics(&mut client).await, ["new", TOPIC]);
    assert_eq!(client.read(4).await, acknowledged);
}
