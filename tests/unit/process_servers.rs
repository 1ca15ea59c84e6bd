//! Health probes, metrics and shutdown, over real sockets.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use chrono::DateTime;
use http::{Method, Request, StatusCode, Uri};
use http_body_util::{BodyExt, Empty};
use hyper::body::Bytes;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use rivven_fsm::backup::Success;
use rivven_fsm::certificate::Validity;
use rivven_fsm::cluster::{Partition, Partitions};
use rivven_fsm::facts::{self, Figures};
use rivven_fsm::reconcile::Meta;
use rivven_fsm::status::Status;
use rivven_fsm::{IllegalTransition, Kind, Phase, topic};
use rivven_operator::broker::{Lags, TopicLag};
use rivven_operator::process::clusters::{ClusterFacts, PartitionCounts};
use rivven_operator::process::health::Health;
use rivven_operator::process::metrics::{
    CONTENT_TYPE, CallOutcome, Category, METRICS, Metrics, Outcome, StepOutcome, reference,
};
use rivven_operator::process::probe::{ProbeError, probe};
use rivven_operator::process::server::{bind, serve_health, serve_metrics};
use rivven_operator::process::shutdown::{self, Stop, Stopper};
use rivven_operator::process::topics::TopicFacts;
use rivven_test_support::bounds;
use rivven_test_support::wait::in_time;

const ANY_PORT: SocketAddr =
    SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 0);

struct Answer {
    status: StatusCode,
    content_type: String,
    body: String,
}

async fn ask(method: Method, addr: SocketAddr, path: &str) -> Answer {
    let client = Client::builder(TokioExecutor::new()).build_http();
    let request = Request::builder()
        .method(method)
        .uri(format!("http://{addr}{path}"));
    let answer = client
        .request(request.body(Empty::<Bytes>::new()).unwrap())
        .await
        .unwrap();
    let content_type = answer
        .headers()
        .get("content-type")
        .unwrap()
        .to_str()
        .unwrap()
        .to_owned();
    let status = answer.status();
    let body = answer.into_body().collect().await.unwrap().to_bytes();
    Answer {
        status,
        content_type,
        body: String::from_utf8(body.to_vec()).unwrap(),
    }
}

async fn get(addr: SocketAddr, path: &str) -> Answer {
    ask(Method::GET, addr, path).await
}

async fn health_server(health: &Health) -> (SocketAddr, Stopper) {
    let (stopper, stop) = shutdown::pair();
    let listener = bind(ANY_PORT).await.unwrap();
    let addr = listener.local_addr().unwrap();
    tokio::spawn(serve_health(listener, health.clone(), stop));
    (addr, stopper)
}

async fn metrics_server(
    metrics: &Metrics,
    stop: Stop,
) -> (SocketAddr, tokio::task::JoinHandle<()>) {
    let listener = bind(ANY_PORT).await.unwrap();
    let addr = listener.local_addr().unwrap();
    (
        addr,
        tokio::spawn(serve_metrics(listener, metrics.clone(), stop)),
    )
}

#[tokio::test]
async fn liveness_fails_and_names_the_loop_that_misses_its_heartbeat() {
    let health = Health::new();
    let (addr, _stopper) = health_server(&health).await;
    let fine = health.register("controller RivvenCluster", Duration::from_mins(10));
    fine.beat();
    for path in ["/healthz", "/livez"] {
        assert_eq!(get(addr, path).await.status, StatusCode::OK);
    }

    // A loop with a heartbeat timeout of zero is stuck immediately.
    let stuck = health.register("leader election", Duration::ZERO);
    let answer = get(addr, "/healthz").await;
    assert_eq!(answer.status, StatusCode::SERVICE_UNAVAILABLE);
    assert!(
        answer.body.contains("leader election") && !answer.body.contains("RivvenCluster"),
        "{}",
        answer.body
    );

    stuck.finish();
    assert_eq!(get(addr, "/livez").await.status, StatusCode::OK);
}

#[tokio::test(start_paused = true)]
async fn only_a_loop_without_heartbeats_is_reported_as_stuck() {
    let health = Health::new();
    drop(health.register("died", Duration::from_secs(30)));
    let beating = health.register("beating", Duration::from_secs(30));
    for _ in 0..4 {
        tokio::time::advance(Duration::from_secs(10)).await;
        beating.beat();
    }
    assert_eq!(
        health.stuck(),
        [("died".to_owned(), Duration::from_secs(40))]
    );
}

#[tokio::test]
async fn readiness_follows_the_ready_flag_and_lists_unreadable_namespaces() {
    let health = Health::new();
    let (addr, _stopper) = health_server(&health).await;
    assert_eq!(
        get(addr, "/readyz").await.status,
        StatusCode::SERVICE_UNAVAILABLE
    );
    health.set_ready(true);
    health.set_unreadable(vec!["namespace team-b cannot be read".to_owned()]);
    let answer = get(addr, "/readyz").await;
    assert_eq!(
        (answer.status, &*answer.body),
        (StatusCode::OK, "ok\nnamespace team-b cannot be read\n")
    );
    health.set_ready(false);
    assert_eq!(
        get(addr, "/readyz").await.status,
        StatusCode::SERVICE_UNAVAILABLE
    );
}

#[tokio::test]
async fn idle_connections_do_not_block_a_probe() {
    let (addr, _stopper) = health_server(&Health::new()).await;
    let mut idle = Vec::new();
    for _ in 0..300 {
        idle.push(tokio::net::TcpStream::connect(addr).await.unwrap());
    }
    // This timeout is shorter than the server's timeout for idle connections.
    let probe = tokio::time::timeout(Duration::from_secs(4), get(addr, "/healthz"));
    assert_eq!(probe.await.unwrap().status, 200);
}

#[tokio::test]
async fn the_health_server_rejects_other_paths_and_methods() {
    let (addr, _stopper) = health_server(&Health::new()).await;
    for path in ["/", "/metrics", "/healthz/", "/debug"] {
        assert_eq!(
            get(addr, path).await.status,
            StatusCode::NOT_FOUND,
            "{path}"
        );
    }
    assert_eq!(
        ask(Method::POST, addr, "/healthz").await.status,
        StatusCode::METHOD_NOT_ALLOWED
    );
    assert_eq!(ask(Method::HEAD, addr, "/healthz").await.body, "");
}

#[tokio::test]
async fn the_error_for_a_port_in_use_names_the_port() {
    let listener = bind(ANY_PORT).await.unwrap();
    let addr = listener.local_addr().unwrap();
    let error = bind(addr).await.unwrap_err();
    assert!(error.to_string().contains(&addr.to_string()), "{error}");
}

#[tokio::test]
async fn metrics_are_scraped_as_open_metrics() {
    let (metrics, (_stopper, stop)) = (everything_counted(), shutdown::pair());
    let (addr, _server) = metrics_server(&metrics, stop).await;
    let answer = get(addr, "/metrics").await;
    assert_eq!(
        (answer.status, answer.content_type.as_str()),
        (StatusCode::OK, CONTENT_TYPE)
    );
    assert!(answer.body.ends_with("# EOF\n"));
    for line in [
        r#"rivven_operator_reconciles_total{kind="RivvenCluster",outcome="waiting"} 1"#,
        r#"rivven_operator_reconcile_errors_total{kind="RivvenTopic",category="broker"} 1"#,
        r#"rivven_operator_reconcile_errors_total{kind="RivvenUser",category="broker"} 0"#,
        r#"rivven_operator_reconcile_duration_seconds_count{kind="RivvenCluster"} 1"#,
        r#"rivven_operator_transitions_total{kind="RivvenCluster",from="None",to="Pending"} 1"#,
        r#"rivven_operator_illegal_transitions_total{kind="RivvenTopic",from="Ready",to="Pending"} 1"#,
        r#"rivven_operator_steps_total{kind="RivvenCluster",step="Apply",outcome="done"} 1"#,
        r#"rivven_operator_broker_calls_total{operation="create_topic",outcome="refused"} 1"#,
        r#"rivven_operator_broker_call_duration_seconds_count{operation="create_topic"} 1"#,
        "rivven_operator_leader 1",
        r#"rivven_operator_build_info{version="1.2.3"} 1"#,
    ] {
        assert!(
            answer.body.lines().any(|served| served == line),
            "{line} in\n{}",
            answer.body
        );
    }
}

#[test]
fn documented_metrics_match_served_metrics() {
    let text = everything_counted().encode().unwrap();
    let mut served: Vec<_> = text
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE "))
        .collect();
    let mut documented: Vec<_> = METRICS
        .iter()
        .map(|metric| {
            let name = metric.name.trim_end_matches("_total");
            format!(
                "{} {}",
                if metric.kind == "info" {
                    name.trim_end_matches("_info")
                } else {
                    name
                },
                metric.kind
            )
        })
        .collect();
    served.sort_unstable();
    documented.sort_unstable();
    assert_eq!(served, documented);
    for metric in METRICS {
        let sample = text
            .lines()
            .find(|line| line.starts_with(metric.name) && line.contains('{'));
        let labels: Vec<_> = sample
            .and_then(|line| line.split_once('{')?.1.split_once('}'))
            .map(|(labels, _)| {
                labels
                    .split(',')
                    .filter_map(|label| label.split_once('='))
                    .map(|(name, _)| name)
                    .collect()
            })
            .unwrap_or_default();
        let users = |label| {
            if str::starts_with(label, "label_") {
                "label_*"
            } else {
                label
            }
        };
        let labels: Vec<_> = labels
            .into_iter()
            .filter(|label| *label != "le")
            .map(users)
            .collect();
        assert_eq!(labels, metric.labels, "{}", metric.name);
        assert!(reference().contains(&format!("| `{}` |", metric.name)));
    }
}

#[test]
fn exactly_one_phase_series_is_set_per_object_and_none_after_deletion() {
    let metrics = Metrics::new("0");
    let on = |metrics: &Metrics, series: &str| {
        let text = metrics.encode().unwrap();
        text.lines()
            .filter(|line| line.starts_with(series) && line.ends_with(" 1"))
            .map(ToOwned::to_owned)
            .collect::<Vec<_>>()
    };
    metrics.status(Kind::Cluster, "a", "x", &blocked());
    metrics.status(Kind::Topic, "a", "x", &ready());
    assert_eq!(on(&metrics, "rivven_operator_blocked").len(), 1);
    metrics.status(Kind::Cluster, "a", "x", &ready());
    assert_eq!(
        on(&metrics, "rivven_operator_object_phase"),
        [
            r#"rivven_operator_object_phase{kind="RivvenCluster",namespace="a",name="x",phase="Ready"} 1"#,
            r#"rivven_operator_object_phase{kind="RivvenTopic",namespace="a",name="x",phase="Ready"} 1"#,
        ]
    );
    assert!(on(&metrics, "rivven_operator_blocked").is_empty());
    metrics.forget(Kind::Cluster, "a", "x");
    metrics.forget(Kind::Topic, "a", "x");
    assert!(
        !metrics
            .encode()
            .unwrap()
            .contains("rivven_operator_object_phase")
    );
}

/// Returns the status of a topic whose rules are not applied, which needs attention.
fn status_of(change: fn(&mut topic::Observation)) -> Status {
    let mut observed = topic::Observation {
        meta: Meta {
            last_phase: Some(Phase::Ready),
            ..Meta::default()
        },
        created_at: None,
        deletion: None,
        finalizer: true,
        requested: topic::RequestedSpec {
            topic: "x".to_owned(),
            partitions: 1,
            replication: 1,
            config: BTreeMap::new(),
            problems: Vec::new(),
        },
        ignored: Vec::new(),
        cluster: facts::Cluster::Ready {
            uid: "uid".to_owned(),
            replicates: false,
            brokers: 1,
        },
        withheld: None,
        owners: topic::Owners {
            owned_on_cluster: Some("uid".to_owned()),
            ..topic::Owners::default()
        },
        adopt: false,
        adoptable: true,

        unread: None,
        reported: topic::Reported::Present {
            partitions: 1,
            replication: Some(1),
            config: BTreeMap::new(),
        },
        acls: topic::Acls::Missing,
        rules: None,
        retention: topic::Retention::default(),
    };
    change(&mut observed);
    let decision = topic::decide(&observed);
    decision.status().clone()
}

fn ready() -> Status {
    status_of(|_| {})
}

fn blocked() -> Status {
    status_of(|it| {
        it.meta.last_phase = None;
        it.cluster = facts::Cluster::Missing;
    })
}

#[test]
fn only_conditions_that_need_attention_are_exported() {
    let metrics = Metrics::new("0");
    metrics.status(Kind::Cluster, "a", "x", &ready());
    let text = metrics.encode().unwrap();
    let shown: Vec<_> = text
        .lines()
        .filter(|line| line.starts_with("rivven_operator_condition{"))
        .collect();
    let labels = r#"kind="RivvenCluster",namespace="a",name="x",type="AclsApplied",status="False",reason="AclsNotWritten""#;
    assert_eq!(shown, [format!("rivven_operator_condition{{{labels}}} 1")]);
}

#[test]
fn partitions_are_counted_by_state_and_unknown_ones_are_not_exported() {
    let partition = |leader, in_sync: &[u32]| Partition {
        topic: "t".into(),
        id: 0,
        leader,
        replicas: vec![0, 1, 2],
        in_sync: in_sync.to_vec(),
        min_in_sync: 2,
    };
    let all = [
        partition(Some(0), &[0, 1, 2]),
        partition(Some(0), &[0, 1]),
        partition(None, &[]),
    ];
    let counts = PartitionCounts {
        all: 3,
        offline: 1,
        under_replicated: 2,
    };
    assert_eq!(
        PartitionCounts::of(&Partitions::Known(all.into())),
        Some(counts)
    );
    assert_eq!(PartitionCounts::of(&Partitions::Unreplicated), None);
    assert_eq!(
        PartitionCounts::of(&Partitions::Unknown { why: String::new() }),
        None
    );
}

#[test]
fn topic_metrics_have_user_labels_and_are_removed_with_the_topic() {
    let metrics = Metrics::new("test");
    let pairs = [
        ("app.kubernetes.io/team", "a \"b\""),
        ("app/kubernetes.io.team", "another"),
    ];
    let labels = BTreeMap::from(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())));
    let facts = TopicFacts {
        topic: "orders".to_owned(),
        partitions: 3,
        records: Some(7),
        labels,
        ..TopicFacts::default()
    };
    metrics.topic("ns", "o", facts);
    let text = metrics.encode().unwrap();
    let series =
        r#"{namespace="ns",name="o",topic="orders",label_app_kubernetes_io_team="a \"b\""}"#;
    assert!(
        text.contains(&format!("rivven_topic_partitions{series} 3")),
        "{text}"
    );
    assert!(
        text.contains(&format!("rivven_topic_records{series} 7")),
        "{text}"
    );
    assert!(
        !text.contains("rivven_topic_in_sync"),
        "what nobody told is not shown: {text}"
    );
    metrics.forget(Kind::Topic, "ns", "o");
    assert!(!metrics.encode().unwrap().contains("rivven_topic_"));
}

fn everything_counted() -> Metrics {
    let (metrics, took) = (Metrics::new("1.2.3"), Duration::from_millis(3));
    metrics.reconciled(Kind::Cluster, Outcome::Waiting, took);
    metrics.failed(Kind::Topic, Category::Broker);
    metrics.status(Kind::Cluster, "a", "x", &blocked());
    metrics.transition(Kind::Cluster, None, Phase::Pending);
    metrics.illegal_transition(&IllegalTransition {
        kind: Kind::Topic,
        from: Some(Phase::Ready),
        to: Phase::Pending,
    });
    metrics.step(Kind::Cluster, "Apply", StepOutcome::Done);
    metrics.broker_call("create_topic", CallOutcome::Refused, took);
    metrics.set_leader(true);
    let facts = TopicFacts {
        topic: "orders".to_owned(),
        partitions: 3,
        replicas: Some(3),
        in_sync: Some(2),
        records: Some(7),
        labels: [("team".to_owned(), "a".to_owned())].into(),
    };
    metrics.topic("a", "x", facts);
    let last = Success {
        until: DateTime::UNIX_EPOCH,
        at: DateTime::UNIX_EPOCH,
        records: 7,
        bytes: 99,
        gaps: 1,
        new_gaps: 0,
    };
    metrics.backup("a", "x", &last);
    metrics.backup_behind("a", "x", Some(Duration::ZERO));
    let volumes = BTreeMap::from([(
        0,
        Figures {
            used: 1,
            capacity: 2,
            percent: 50,
        },
    )]);
    let partitions = Some(PartitionCounts {
        all: 3,
        offline: 0,
        under_replicated: 1,
    });
    metrics.cluster(
        "a",
        "x",
        ClusterFacts {
            ready: BTreeMap::from([(0, true)]),
            volumes,
            partitions,
        },
    );
    metrics.brokers("a", "x", vec![(0, 2)], Some(1));
    let validity = Validity {
        expires: Some(DateTime::UNIX_EPOCH),
        ..Validity::default()
    };
    metrics.certificate("a", "x", Some(&validity));
    let mut lags = Lags::default();
    lags.add("billing", vec![TopicLag::default()]);
    metrics.lags("a", "x", Arc::new(lags));
    metrics.object_cluster(Kind::Cluster, "a", "x", None);
    metrics.unreadable(std::iter::once((
        "team-b".to_owned(),
        "RivvenCluster".to_owned(),
    )));
    metrics
}

#[tokio::test]
async fn the_probe_distinguishes_success_from_each_kind_of_failure() {
    let (metrics, (_stopper, stop)) = (Metrics::new("0"), shutdown::pair());
    let (addr, _server) = metrics_server(&metrics, stop).await;
    let url = |path: &str| format!("http://{addr}{path}").parse::<Uri>().unwrap();
    let limit = Duration::from_mins(1);
    probe(url("/metrics"), limit).await.unwrap();
    let missing = probe(url("/nothing"), limit).await.unwrap_err();
    assert!(matches!(
        missing,
        ProbeError::Status {
            status: StatusCode::NOT_FOUND,
            ..
        }
    ));

    let closed = bind(ANY_PORT).await.unwrap().local_addr().unwrap();
    let refused = probe(format!("http://{closed}/").parse().unwrap(), limit)
        .await
        .unwrap_err();
    assert!(refused.to_string().contains("refused"), "{refused}");

    let silent = bind(ANY_PORT).await.unwrap();
    let mute = format!("http://{}/", silent.local_addr().unwrap())
        .parse()
        .unwrap();
    let late = probe(mute, Duration::from_millis(50)).await.unwrap_err();
    assert!(matches!(late, ProbeError::Timeout(_)));
}

#[tokio::test]
async fn a_server_closes_its_port_on_shutdown() {
    let (stopper, stop) = shutdown::pair();
    let (addr, server) = metrics_server(&Metrics::new("0"), stop.clone()).await;
    assert!(!stop.is_requested());
    stopper.stop();
    in_time(server).await.unwrap();
    assert!(stop.is_requested());
    tokio::net::TcpStream::connect(addr).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn work_is_drained_until_the_drain_timeout() {
    let (stopper, stop) = shutdown::pair();
    assert_eq!(stop.drain(shutdown::DRAIN, async { 7 }).await, Some(7));
    stopper.stop();
    let asked = tokio::time::Instant::now();
    assert_eq!(
        stop.drain(shutdown::DRAIN, std::future::pending::<()>())
            .await,
        None
    );
    assert_eq!(asked.elapsed(), shutdown::DRAIN);
}

#[tokio::test]
async fn dropping_the_stopper_requests_shutdown() {
    let (stopper, stop) = shutdown::pair();
    drop(stopper);
    in_time(stop.requested()).await;
    assert!(stop.is_requested());
}

#[tokio::test]
async fn sigterm_requests_shutdown() {
    let stop = Stop::on_signals().unwrap();
    assert!(!stop.is_requested());
    let kill = std::process::Command::new("sh")
        .arg("-c")
        .arg("kill -TERM $PPID")
        .status()
        .unwrap();
    assert!(kill.success());
    in_time(stop.requested()).await;
}

/// The environment variable that marks the child process.
const BLOCKS: &str = "PROCESS_SERVERS_BLOCKS";

/// Runs in the child process, and blocks the runtime's only thread.
async fn block() {
    let stop = Stop::on_signals().unwrap();
    shutdown::enforce(&stop, Duration::from_millis(100));
    let asked = std::process::Command::new("sh")
        .arg("-c")
        .arg("kill -TERM $PPID")
        .status()
        .unwrap();
    assert!(asked.success());
    stop.requested().await;
    // Lets the watchdog see the stop request before this thread blocks.
    tokio::task::yield_now().await;
    std::thread::park();
    unreachable!("the watchdog did not end the process");
}

#[tokio::test]
async fn a_blocked_task_does_not_prevent_process_exit() {
    if std::env::var_os(BLOCKS).is_some() {
        return block().await;
    }
    let child = tokio::task::spawn_blocking(|| {
        std::process::Command::new(std::env::current_exe().unwrap())
            .env(BLOCKS, "")
            .args([
                "--exact",
                "process_servers::a_blocked_task_does_not_prevent_process_exit",
                "--nocapture",
            ])
            .output()
            .unwrap()
    });
    let output = in_time(child).await.unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("not everything stopped in time"));
}

mod benchmark {
    use super::*;

    /// Prometheus's default scrape timeout is ten seconds, and the operator serves no other request during a
    /// scrape.
    #[test]
    fn a_scrape_with_ten_thousand_topics_takes_less_than_half_a_second() {
        let metrics = everything_counted();
        let facts = TopicFacts {
            partitions: 3,
            records: Some(7),
            replicas: Some(3),
            in_sync: Some(3),
            ..TopicFacts::default()
        };
        for topic in 0..10_000 {
            let name = format!("topic-{topic}");
            metrics.status(Kind::Topic, "a", &name, &ready());
            metrics.topic(
                "a",
                &name,
                TopicFacts {
                    topic: name.clone(),
                    ..facts.clone()
                },
            );
        }
        // Takes the fastest of five scrapes, because other processes may be using the CPU.
        let scrape = |_| {
            let began = Instant::now();
            assert!(metrics.encode().unwrap().lines().count() > 50_000);
            began.elapsed()
        };
        let took = (0..5).map(scrape).min().unwrap();
        println!("a scrape with 10000 topics takes {} ms", took.as_millis());
        assert!(took.as_millis() < bounds::limit(500, 5000), "{took:?}");
    }
}
