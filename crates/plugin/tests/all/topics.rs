//! The commands for records and groups, against the test broker and against scripted answers.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::SocketAddr;
use std::process::Stdio;
use std::sync::mpsc::channel;

use rivven_client::{Client, Producer, ProducerConfig};
use rivven_protocol::{PROTOCOL_VERSION, PartitionMetadata, Request, Response, TopicMetadata};
use rivven_sim::Sim;
use rivven_test_broker::config::Mode;
use rivven_test_broker::{Broker, Config};
use rivven_test_support::certificates::Ca;
use rivven_test_support::process::data_directory;
use rivven_test_support::wait::eventually;
use rivven_test_support::wire::{receive, send, serve};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::status::model;
use crate::support::{cluster, connect, topic};
use crate::terminal::{Running, Terminal, request_head};

fn pod(sim: &Sim, metadata: &Value) {
    let spec = json!({ "containers": [{ "name": "rivven", "image": "localhost/rivven" }] });
    sim.apply(json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec }));
}

/// Creates the cluster `x` with these brokers.
pub fn terminal(sim: &Sim, brokers: &[SocketAddr]) -> Terminal {
    sim.apply(cluster(&json!({ "replicas": brokers.len() })));
    let terminal = Terminal::at(sim);
    for (ordinal, address) in brokers.iter().enumerate() {
        let name = format!("rivven-x-{ordinal}");
        pod(
            sim,
            &json!({ "name": name, "labels": { "rivven.io/cluster": "x" } }),
        );
        terminal.forward_to(&name, *address);
    }
    terminal
}

/// A broker with the topic `orders`.
struct Site {
    sim: Sim,
    terminal: Terminal,
    client: Client,
    broker: Broker,
    data: TempDir,
}

async fn start_broker(data: &TempDir) -> Broker {
    let mut config = Config::for_tests(Mode::Standalone, "rivven-x-0", data.path());
    config.advertise_addr = None;
    Broker::start_with_dns(config).await.unwrap()
}

impl Site {
    async fn new(partitions: u32) -> Self {
        let data = data_directory();
        let broker = start_broker(&data).await;
        let address = broker.addresses().client;
        let mut client = Client::connect(&address.to_string()).await.unwrap();
        eventually("the topic", async || {
            client
                .create_topic("orders", Some(partitions))
                .await
                .is_ok()
        })
        .await;
        let sim = model();
        Self {
            terminal: terminal(&sim, &[address]),
            sim,
            client,
            broker,
            data,
        }
    }

    /// Has five records, of which the group `billing` has committed three.
    async fn with_group() -> Self {
        let mut site = Self::new(1).await;
        site.shell("seq 5 | kubectl rivven produce orders");
        site.client
            .commit_offset("billing", "orders", 0, 3)
            .await
            .unwrap();
        site
    }

    async fn committed(&mut self) -> u64 {
        self.client
            .get_offset("billing", "orders", 0)
            .await
            .unwrap()
            .unwrap()
    }

    #[track_caller]
    fn shell(&self, commands: &str) -> String {
        let output = self
            .terminal
            .shell(&format!("set -eo pipefail; {commands}"));
        assert!(
            output.code == 0 && output.err.is_empty(),
            "{commands}: {output:?}"
        );
        output.out
    }

    fn records(&self) -> Vec<Value> {
        let lines = self.shell("kubectl rivven consume orders -o json");
        assert!(!lines.replace('\n', "").contains(char::is_control));
        lines
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect()
    }

    /// Answers the nth request to the broker's HTTP port with these metrics.
    fn serve_metrics(&self, metrics: fn(u64) -> String) {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        self.terminal
            .forward_to("rivven-x-0:9090", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            for (nth, mut stream) in (0..).zip(listener.incoming().flatten()) {
                request_head(&stream);
                let body = metrics(nth);
                let length = body.len();
                write!(
                    stream,
                    "HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n{body}"
                )
                .unwrap();
            }
        });
    }

    fn start_with_input(&self, arguments: &str) -> Running {
        let mut command = self.terminal.command(arguments);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        Running(command.spawn().unwrap())
    }
}

fn read_up_to(pipe: Option<&mut impl Read>, end: u8) -> String {
    let mut bytes = Vec::new();
    BufReader::with_capacity(1, pipe.unwrap())
        .read_until(end, &mut bytes)
        .unwrap();
    String::from_utf8(bytes).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_comes_back_unchanged_and_json_keeps_every_byte() {
    let mut site = Site::new(3).await;
    let printed = site.shell(
        r"{ printf ' a\tb \r\n\n\xff\x00\n\x1b[2J\xc2\x9b\x7f\n%0200000d\n' 0; seq 1200; } >file
        kubectl rivven produce orders file 2>warnings
        kubectl rivven consume orders | cmp - file
        kubectl rivven consume orders -f | head -1",
    );
    assert_eq!(printed, "The broker acknowledged 1205 records.\n a\tb \r\n");
    let records = site.records();
    assert_eq!(records[2]["value_base64"], "/wA=");
    assert_eq!(records[3]["value"], "\x1b[2J\u{9b}\x7f");
    assert_eq!(site.client.list_groups().await.unwrap(), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn json_is_copied_exactly_and_text_warns_once() {
    let site = Site::new(1).await;
    let lines = [
        json!({ "key": "order:1", "value": "{\n  \"id\": 1\n}", "headers": [["a", ""]] }),
        json!({ "key_base64": "/w==", "value_base64": "Cv8=", "headers": [["a", ""]] }),
        json!({ "key": "", "value": "" }),
        json!({ "value": "\r\n" }),
    ];
    site.terminal.file(
        "lines",
        &lines.each_ref().map(Value::to_string).join("\n\n\r\n"),
    );
    let warns_once = |command: &str, warning: &str| {
        let output = site.terminal.shell(command);
        assert!(
            output.code == 0 && output.err.matches(warning).count() == 1,
            "{output:?}"
        );
    };
    warns_once(
        "kubectl rivven produce orders -J lines",
        "headers are dropped",
    );
    site.shell("kubectl rivven consume orders -J | kubectl rivven produce orders -J");
    for wrong in ["text", "{}", r#"{"value":{}}"#, r#"{"value_base64":"?"}"#] {
        site.terminal
            .shell(&format!(
                "(echo; echo '{wrong}') | kubectl rivven produce orders -J"
            ))
            .assert_error("line 2 is not a record");
    }
    site.terminal
        .shell(r#"echo '{"sensor":"boiler","value":"19.9"}' | kubectl rivven produce orders -J"#)
        .assert_error("its field sensor would be dropped: --json reads");
    let records = site.records();
    assert_eq!(records.len(), 8);
    for (record, line) in records.iter().zip(lines.iter().cycle()) {
        for field in ["key", "key_base64", "value", "value_base64"] {
            assert_eq!(record[field], line[field]);
        }
    }
    warns_once("kubectl rivven consume orders -K : >text", "use -J");
    for (line, warning) in [
        (r"\xef\xbb\xbfa", "byte-order mark"),
        (r"a\r", "CRLF"),
        (r"\xff\xfea\x00", "looks like UTF-16"),
    ] {
        warns_once(
            &format!(r"printf '{line}\n{line}\n' | tee text | kubectl rivven produce orders"),
            warning,
        );
        site.shell("kubectl rivven consume orders --tail 2 | cmp - text");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_are_listed_with_their_object_and_the_retention_that_is_enforced() {
    let mut site = Site::with_group().await;
    site.client.create_topic("loose", Some(2)).await.unwrap();
    site.serve_metrics(|_| r#"rivven_proxy_topic_disk_bytes{topic="orders"} 1536"#.to_owned());
    let mut object = topic(
        "sales",
        &json!({ "clusterRef": { "name": "x" }, "topicName": "orders" }),
    );
    let live = site
        .sim
        .get("rivvenclusters.rivven.io", "default", "x")
        .unwrap();
    object["metadata"]["annotations"] =
        json!({ "rivven.io/topic-cluster-uid": live["metadata"]["uid"] });
    site.sim.apply(object);
    site.terminal.run("topics").assert(
        0,
        &["loose 2 0 unknown forever - orders 1 5 1.5Ki forever sales"],
    );
    site.sim.apply(cluster(
        &json!({ "storage": { "deleteExpired": "ManagedTopics" } }),
    ));
    site.terminal
        .run("topics x")
        .assert(0, &["unknown forever - orders 1 5 1.5Ki 7d sales"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn top_prints_once_into_a_pipe_and_says_what_is_unknown() {
    let site = Site::with_group().await;
    site.serve_metrics(|_| "rivven_proxy_logins_total 0".to_owned());
    let top = || site.terminal.run("top --interval 1s");
    top().assert(
        0,
        &[
            "Disk unknown",
            "Errors unknown",
            "orders unknown unknown",
            "billing orders 2",
        ],
    );
    site.serve_metrics(|nth| {
        format!(
            "rivven_proxy_connections 3\nrivven_proxy_disk_used_bytes 2048\nrivven_proxy_disk_writable_bytes 0\n\
             rivven_proxy_operations_total{{operation=\"Publish\",outcome=\"disk_full\"}} {nth}\n\
             rivven_proxy_operations_total{{operation=\"CreateTopic\",outcome=\"already_exists\"}} {nth}\n"
        )
    });
    site.broker.kill().await;
    site.terminal.run("top --interval 1s").assert(
        2,
        &[
            "(100%), full: records are refused",
            "Errors disk_full",
            "Problem the connection",
            "LAG unknown",
        ],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_deleted_only_without_a_sink_and_without_commits_and_after_a_yes() {
    let mut site = Site::with_group().await;
    let sink_of = |group| {
        let sink = json!({ "name": "out", "connector": "stdout", "topics": ["ord*"], "consumerGroup": group });
        connect(&json!({ "clusterRef": { "name": "x" }, "replicas": 0, "sinks": [sink] }))
    };
    site.sim.apply(sink_of("billing"));
    site.terminal
        .run("delete-group billing -y")
        .assert_error("first remove the sink");
    site.sim.apply(sink_of("fresh"));
    site.terminal
        .run("delete-group billing --watch 1s")
        .assert(1, &["billing orders 0 0 3 5 2", "--yes"]);

    let mut deletion = site.start_with_input("delete-group billing --watch 1s");
    read_up_to(deletion.0.stdout.as_mut(), b'?');
    site.client
        .commit_offset("billing", "orders", 0, 4)
        .await
        .unwrap();
    writeln!(deletion.0.stdin.take().unwrap(), "y").unwrap();
    deletion.finish().assert_error("nothing was deleted");
    assert_eq!(site.committed().await, 4);

    site.shell("echo y | kubectl rivven delete-group billing --watch 1s");
    site.terminal
        .run("groups")
        .assert(0, &["LAG fresh orders 0 0 - 5 5"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_are_held_back_or_were_deleted_unread_are_named() {
    let mut is_sink = false;
    let broker = serve(move |request| match &request {
        Request::Handshake { client_id, .. } => {
            is_sink = client_id == "rivven-worker";
            scripted(request)
        }
        Request::GetOffsetBounds { .. } => Response::OffsetBounds {
            earliest: 7,
            latest: if is_sink { 7 } else { 9 },
        },
        _ => scripted(request),
    });
    let terminal = terminal(&model(), &[broker.await]);
    terminal
        .run("consume orders")
        .assert(0, &["holds back the records of orders/0 from offset 7"]);
    terminal
        .run("groups")
        .assert(0, &["LAG DELETED UNREAD billing orders 0 7 3 9 2 4"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_get_the_partition_that_the_published_producer_chooses() {
    let site = Site::new(7).await;
    site.shell(r"printf '%s\tv\tw\n' a ab abc abcd abcde käse customer-17 | kubectl rivven produce orders -K '\t'");
    let servers = vec![site.broker.addresses().client.to_string()];
    let config = ProducerConfig::builder()
        .bootstrap_servers(servers)
        .enable_idempotence(false)
        .build();
    let producer = Producer::new(config.unwrap()).await.unwrap();
    let records = site.records();
    assert_eq!(records.len(), 7);
    for record in records {
        let key = record["key"].as_str().map(str::to_owned);
        let sent = producer.send_with_key("orders", key, "").await.unwrap();
        assert!(
            record["partition"] == sent.partition && record["value"] == "v\tw",
            "{record}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reading_begins_at_any_position_and_counts_packed_changes() {
    let site = Site::new(1).await;
    site.shell(r#"seq 3 | kubectl rivven produce orders -k k
        printf '{"rivven_pack":1,"changes":[{"key":9,"value":4},{"key":null,"value":5}]}' | kubectl rivven produce orders"#);
    let last = site.records().pop().unwrap();
    assert!(last["offset"] == 3 && last["index"] == 1, "{last}");
    let time =
        chrono::DateTime::from_timestamp_millis(last["timestamp"].as_i64().unwrap()).unwrap();
    for (flags, expected) in [
        ("--offset 2 -K :", "k:3 9:4 :5 "),
        ("--offset end", ""),
        ("--offset 1h30m --until 2", "1 2 "),
        ("--until 2020-01-31", ""),
        ("--tail 1 -f | head -1", "5 "),
        ("--offset 2d -c 4", "1 2 3 4 "),
        (&format!("--offset {}", time.to_rfc3339()), "4 5 "),
        ("--offset 2200-01-01T00:00:00Z", ""),
        ("--tail 1", "5 "),
        ("--tail 3", "3 4 5 "),
        ("--tail 99", "1 2 3 4 5 "),
    ] {
        let printed = site.shell(&format!("kubectl rivven consume orders {flags}"));
        assert_eq!(printed.replace('\n', " "), expected, "{flags}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn following_finds_new_partitions_and_survives_a_restart() {
    let mut site = Site::new(1).await;
    site.shell("echo first | kubectl rivven produce orders");
    let mut follower = site.terminal.start("consume orders -f -c 2");
    assert_eq!(read_up_to(follower.0.stdout.as_mut(), b'\n'), "first\n");
    site.client.create_partitions("orders", 2).await.unwrap();
    site.broker.kill().await;
    assert!(read_up_to(follower.0.stderr.as_mut(), b'\n').contains("waiting"));
    site.broker = start_broker(&site.data).await;
    let address = site.broker.addresses().client;
    let mut client = Client::connect(&address.to_string()).await.unwrap();
    eventually("a write", async || {
        client
            .publish_to_partition("orders", 1, None::<Vec<u8>>, "second")
            .await
            .is_ok()
    })
    .await;
    site.terminal.forward_to("rivven-x-0", address);
    assert_eq!(follower.finish().out, "second\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn mistakes_name_what_exists_and_create_nothing() {
    let mut site = Site::with_group().await;
    for (arguments, error) in [
        ("produce ordres", "no topic ordres; there is orders"),
        ("consume ordres", "no topic ordres; there is orders"),
        ("produce orders -p 1", "its last one is 0"),
        ("consume orders --offset 6", "ends at 5"),
        ("consume orders --offset -5", "--tail"),
        ("groups --user ada", "no RivvenUser ada"),
        (
            "rewind biling --to start",
            "no group biling; there is billing",
        ),
        ("rewind billing --to start -t ordres", "there is orders"),
    ] {
        site.terminal
            .shell(&format!("echo y | kubectl rivven {arguments}"))
            .assert_error(error);
    }
    assert_eq!(site.client.list_topics().await.unwrap(), ["orders"]);
    let endless = site
        .terminal
        .shell("echo a | cat - /dev/zero | kubectl rivven produce orders");
    endless.assert(
        2,
        &[
            "line 2 cannot be read",
            "acknowledged 1 record. Continue at line 2.",
        ],
    );

    let mut other = cluster(&json!({}));
    other["metadata"]["name"] = json!("y");
    site.sim.apply(other);
    site.terminal
        .run("groups")
        .assert_error("--cluster; there are x, y");
    site.terminal
        .forbid(&["/api/v1/namespaces/default/pods/rivven-x-0/portforward"]);
    site.terminal
        .run("groups --cluster x")
        .assert_error("get and create on pods/portforward");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_is_deleted_while_the_input_pauses_is_not_created_again() {
    let mut site = Site::new(1).await;
    let mut producer = site.start_with_input("produce orders");
    let mut input = producer.0.stdin.take().unwrap();
    writeln!(input, "first").unwrap();
    site.shell("kubectl rivven consume orders -f -c 1");
    site.client.delete_topic("orders").await.unwrap();
    writeln!(input, "second").unwrap();
    producer
        .finish()
        .assert(2, &["no topic orders", "acknowledged 1 record."]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_certificate_is_presented() {
    let site = Site::with_group().await;
    let ca = Ca::new("own");
    let own = ca.issue(&["*.rivven-x-headless.default.svc.cluster.local"]);
    let data = json!({ "ca.crt": ca.pem(), "tls.crt": own.certificate });
    site.sim.apply(json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "rivven-x-config" }, "data": data }));
    site.sim.apply(cluster(
        &json!({ "tls": { "clientCaSecretName": "clients" } }),
    ));
    site.sim.edit("pods", "default", "rivven-x-0", |pod| {
        pod["metadata"]["annotations"] = json!({ "rivven.io/tls-proxy": "{}" });
    });
    site.terminal.forward_to(
        "rivven-x-0",
        own.proxy(site.broker.addresses().client, Some(&ca.pem()))
            .await,
    );
    site.terminal.run("groups").assert_error("--tls-cert");
    let ada = ca.issue(&["ada"]);
    site.terminal.file("ada.pem", &(ada.certificate + &ada.key));
    site.terminal
        .run("groups --tls-cert ada.pem --tls-key ada.pem")
        .assert(0, &["billing"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_moves_only_after_a_yes() {
    let mut site = Site::with_group().await;
    site.terminal
        .run("groups")
        .assert(0, &["START OFFSET END LAG billing orders 0 0 3 5 2"]);
    site.terminal
        .run("rewind billing --to end --dry-run -y")
        .assert(0, &["repeats 0 records and skips 2"]);
    site.terminal
        .run("rewind billing --to start --watch 1s")
        .assert(1, &["repeats 3 records", "Idle members", "--yes"]);
    assert_eq!(site.committed().await, 3);
    site.shell("echo y | kubectl rivven rewind billing --to 1 --watch 1s");
    assert_eq!(site.committed().await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_group_is_positioned_in_the_topics_that_are_named() {
    let mut site = Site::new(1).await;
    site.shell("seq 5 | kubectl rivven produce orders");
    let rewind = |flags: &str| {
        site.terminal
            .run(&format!("rewind billing --to end -y --watch 1s {flags}"))
    };
    rewind("").assert_error("to position a new group, name its --topics");
    rewind("-t orders").assert(0, &["billing is a new group", "skips 5", "Moved"]);
    assert_eq!(site.committed().await, 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_before_the_answer_cancels_the_move() {
    let mut site = Site::with_group().await;
    let mut rewind = site.start_with_input("rewind billing --to start --watch 1s");
    read_up_to(rewind.0.stdout.as_mut(), b'?');
    site.client
        .commit_offset("billing", "orders", 0, 4)
        .await
        .unwrap();
    writeln!(rewind.0.stdin.take().unwrap(), "y").unwrap();
    rewind.finish().assert_error("nothing was moved");
    assert_eq!(site.committed().await, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_of_any_namespace_must_have_stopped_and_tables_move_only_back() {
    let mut site = Site::with_group().await;
    site.sim
        .apply(cluster(&json!({ "allowedNamespaces": ["kube-system"] })));
    let sink = json!({ "name": "lake", "connector": "s3", "topics": ["ord*"], "consumerGroup": "billing", "config": { "layout": "tables" } });
    let mut connect =
        connect(&json!({ "clusterRef": { "name": "x", "namespace": "default" }, "sinks": [sink] }));
    connect["metadata"] = json!({ "name": "p", "namespace": "kube-system" });
    site.sim.apply(connect.clone());
    let rewind = |to| {
        site.terminal
            .run(&format!("rewind billing --to {to} -y --watch 1s"))
    };
    rewind("start").assert_error("kubectl -n kube-system scale rivvenconnect p --replicas=0");

    connect["spec"]["replicas"] = json!(0);
    site.sim.apply(connect);
    pod(
        &site.sim,
        &json!({ "name": "w", "namespace": "kube-system", "labels": { "rivven.io/connect": "p" }, "annotations": { "rivven.io/connectors": "source/a,sink/lake" } }),
    );
    rewind("start").assert_error("wait --for=delete pod/w");
    site.sim.edit("pods", "kube-system", "w", |pod| {
        pod["status"]["phase"] = json!("Succeeded");
    });
    rewind("end").assert_error("ignore a move forward");
    rewind("start").assert(0, &["Moved"]);
    assert_eq!(site.committed().await, 0);
}

/// Answers as a broker whose group `billing` stays at offset 3, and which is not the leader for writes.
pub fn scripted(request: Request) -> Response {
    let topic = "orders".to_owned();
    match request {
        Request::Handshake { .. } => Response::HandshakeResult {
            server_version: PROTOCOL_VERSION,
            compatible: true,
            message: String::new(),
        },
        Request::ListTopics => Response::Topics {
            topics: vec![topic],
        },
        Request::GetMetadata { .. } => Response::Metadata {
            name: topic,
            partitions: 1,
        },
        Request::ListGroups => Response::Groups {
            groups: vec!["billing".to_owned()],
        },
        Request::DescribeGroup { consumer_group } => Response::GroupDescription {
            consumer_group,
            offsets: [(topic, [(0, 3)].into())].into(),
        },
        Request::GetOffsetBounds { .. } => Response::OffsetBounds {
            earliest: 1,
            latest: 5,
        },
        Request::Consume { .. } => Response::Messages {
            messages: Vec::new(),
        },
        Request::GetOffsetForTimestamp { .. } => Response::OffsetForTimestamp { offset: Some(0) },
        Request::CommitOffset { .. } => Response::OffsetCommitted,
        Request::GetOffset { .. } => Response::Offset { offset: Some(3) },
        Request::GetClusterMetadata { .. } => Response::ClusterMetadata {
            controller_id: None,
            brokers: Vec::new(),
            topics: vec![TopicMetadata::new(
                topic,
                vec![PartitionMetadata::new(0).with_leader("rivven-x-1")],
            )],
        },
        _ => Response::Error {
            message: "NOT_LEADER_FOR_PARTITION".to_owned(),
        },
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_searches_once_forces_a_flush_and_is_read_back() {
    let (sender, requests) = channel();
    let broker = serve(move |request| {
        sender.send(request.clone()).unwrap();
        scripted(request)
    });
    let terminal = terminal(&model(), &[broker.await]);
    terminal
        .run("rewind billing --to 1h -y --watch 1s")
        .assert_error("orders/0 has changed again");
    let requests: Vec<_> = requests.try_iter().collect();
    let searches = requests
        .iter()
        .filter(|it| matches!(it, Request::GetOffsetForTimestamp { .. }));
    let commits = requests
        .iter()
        .filter(|it| matches!(it, Request::CommitOffset { offset: 1, .. }));
    assert_eq!(searches.count(), 1);
    assert!(commits.count() >= 50);
}

#[tokio::test(flavor = "multi_thread")]
async fn records_go_to_the_leader_and_are_not_repeated_after_a_lost_answer() {
    let (sender, batches) = channel();
    let leader = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let terminal = terminal(
        &model(),
        &[serve(scripted).await, leader.local_addr().unwrap()],
    );
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = leader.accept().await {
            while let Ok(frame) = receive(&mut stream, |_| {}).await {
                let (request, format, correlation) = Request::from_wire(&frame).unwrap();
                let response = match request {
                    Request::PublishBatch { records, .. } => {
                        sender.send(records.len()).unwrap();
                        if records.len() < 500 {
                            break;
                        }
                        Response::PublishedBatch {
                            base_offset: 0,
                            partition: 0,
                            record_count: 500,
                        }
                    }
                    other => scripted(other),
                };
                send(&mut stream, &response.to_wire(format, correlation).unwrap())
                    .await
                    .unwrap();
            }
        }
    });
    let output = terminal.shell("seq 600 >file; kubectl rivven produce orders <file");
    output.assert_error(
        "acknowledged 500 records. Continue at line 501, which may repeat the lines up to 600.",
    );
    assert_eq!(batches.try_iter().collect::<Vec<_>>(), [500, 100]);
}
