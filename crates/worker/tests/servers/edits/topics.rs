//! Tables that have topics of their own, as they come and go.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rivven_protocol::{Request, Response};
use rivven_test_support::wait::eventually;
use serde_json::{Value, json};

use super::Case;
use crate::generated::{Database, Engine};
use crate::support::broker::Broker;
use crate::support::cdc::is_stale;
use crate::support::relay::{Action, Relay, ask};
use crate::support::worker::Worker;

const LOSS: &str = "has lost records";
const PARTITIONS: u32 = 2;

#[tokio::test]
async fn a_postgres_source_gives_each_table_a_topic_and_forgets_a_deleted_one() {
    cases!(Engine::Postgres; unlisted, listed, invalid_name);
}

#[tokio::test]
async fn a_mariadb_source_gives_each_table_a_topic_and_forgets_a_deleted_one() {
    cases!(Engine::Mariadb; invalid_name, unlisted, listed);
}

#[tokio::test]
async fn a_source_forgets_a_topic_that_is_deleted_during_its_check() {
    cases!(Engine::Mariadb; during_check);
}

#[tokio::test]
async fn a_mariadb_source_that_repeats_a_drop_creates_no_topic() {
    cases!(Engine::Mariadb; repeated_drop);
}

impl Case<'_> {
    fn routed(&self, pattern: &str, tables: &Value) -> Value {
        let mut source = self.source(&json!({ "topic_routing": pattern, "tables": tables }));
        if self.is_postgres() {
            source["config"]["schemas"] = json!(["public"]);
        }
        source["topic_config"] = json!({ "partitions": PARTITIONS });
        source
    }

    fn start_routed(&self, pattern: &str, tables: &Value) -> Worker {
        Worker::source(self.broker, &self.routed(pattern, tables))
    }

    /// Waits for the `truncate` in every partition, because a later one would create the deleted topic again.
    async fn is_truncated(&self, topic: &str) {
        eventually("a truncate in each partition", async || {
            let events = self.broker.events(topic, 0).await.into_iter();
            let truncates = events.filter(|it| it["event_type"] == "truncate");
            truncates.count() == PARTITIONS as usize
        })
        .await;
    }

    async fn delete_topic(&self, name: &str) {
        let name = name.to_owned();
        self.broker.request(Request::DeleteTopic { name }).await;
    }

    /// Drops a table, deletes its topic, and brings the table back. Returns the worker and that topic.
    async fn tidy_up(&self, tables: &Value) -> (Worker, String) {
        self.create("t").await;
        self.create("u").await;
        let worker = self.start_routed("cdc.{table}", tables);
        let topic = self.expand("cdc.@u");
        self.verify(&worker, 0).await;
        self.sql("UPDATE @u SET v = 'last'; DROP TABLE @u").await;
        if self.is_postgres() {
            is_stale(&worker, &self.stream("u"), "").await;
        } else {
            self.is_truncated(&topic).await;
            self.has_in(&topic, "u", &[]).await;
        }
        self.delete_topic(&topic).await;
        forgets_topic(&worker).await;

        self.create("u").await;
        self.has_in(&topic, "u", &["private"]).await;
        let request = Request::GetMetadata {
            topic: topic.clone(),
        };
        let metadata = self.broker.request(request).await;
        assert!(
            matches!(
                metadata,
                Response::Metadata {
                    partitions: PARTITIONS,
                    ..
                }
            ),
            "{metadata:?}"
        );
        assert!(!worker.process.log().contains(LOSS));
        (worker, topic)
    }
}

async fn forgets_topic(worker: &Worker) {
    eventually("the source to forget the topic", async || {
        let log = worker.process.log();
        assert!(!log.contains(LOSS), "the source reports a loss");
        assert!(!log.contains("Topic not found"), "the source has failed");
        log.contains("forgets the topic")
    })
    .await;
}

/// The relay deletes the topic after the source has listed its partitions, and before it reads them.
async fn during_check(case: Case<'_>) {
    case.create("u").await;
    let (address, topic) = (case.broker.address, case.expand("cdc.@u"));
    let is_dropped = Arc::new(AtomicBool::new(false));
    let (is_due, name) = (is_dropped.clone(), topic.clone());
    let relay = Relay::start(case.broker, move |request| {
        let is_read = matches!(&request, Request::GetOffsetBounds { topic, .. } if *topic == name);
        let deletes = is_read && is_due.swap(false, Ordering::Relaxed);
        let deletion = Request::DeleteTopic { name: name.clone() };
        async move {
            if deletes {
                ask(address, &deletion).await;
            }
            Action::Forward
        }
    })
    .await;
    let config = json!({
        "broker": { "bootstrap_servers": [relay.address] },
        "sources": { "in": case.routed("cdc.{table}", &json!([])) },
    });
    let worker = Worker::start(case.broker, config);
    case.verify(&worker, 0).await;
    case.sql("DROP TABLE @u").await;
    case.is_truncated(&topic).await;
    is_dropped.store(true, Ordering::Relaxed);
    forgets_topic(&worker).await;
}

async fn repeated_drop(case: Case<'_>) {
    case.create("t").await;
    case.create("u").await;
    let mut worker = case.start_routed("cdc.{table}", &json!([]));
    case.verify(&worker, 0).await;
    assert_eq!(worker.process.terminate().await, Some(0));
    let checkpoint = case.broker.events(&case.state_topic(), 1).await.pop();
    let [deleted, kept] = ["cdc.@t", "cdc.@u"].map(|it| case.expand(it));
    case.sql("DROP TABLE @t, @u").await;
    case.create("other").await;
    worker.process.restart();
    case.is_truncated(&kept).await;

    // It is killed before its next checkpoint.
    worker.process.kill();
    case.store("checkpoint", &checkpoint.unwrap()).await;
    case.delete_topic(&deleted).await;
    worker.process.restart();
    let events = case.broker.events(&kept, 1 + 2 * PARTITIONS as usize).await;
    let topics = case.broker.request(Request::ListTopics).await;
    assert!(
        matches!(&topics, Response::Topics { topics } if !topics.contains(&deleted)),
        "{topics:?}"
    );
    let mut truncates = events.iter().filter(|it| it["event_type"] == "truncate");
    assert!(truncates.all(|it| it["metadata"]["sequence"] == 1));
}

async fn unlisted(case: Case<'_>) {
    case.tidy_up(&json!([])).await;
}

async fn listed(case: Case<'_>) {
    let (worker, topic) = case.tidy_up(&json!(["@t", "@u"])).await;
    // The table is back, so its records count again. Its copy must end first, or would replace them.
    case.verify(&worker, 0).await;
    case.delete_topic(&topic).await;
    worker.process.logs(LOSS).await;
}

async fn invalid_name(case: Case<'_>) {
    case.create("t").await;
    let worker = case.start_routed("{table}", &json!([]));
    case.verify(&worker, 0).await;
    case.sql("CREATE TABLE _migrations (id int PRIMARY KEY); INSERT INTO _migrations VALUES (1)")
        .await;
    eventually("a record of the new table", async || {
        let report = worker.reports("in", |_| true).await;
        assert_eq!(report["errors_count"], 0, "{report}");
        !case
            .broker
            .records("migrations_3039965cc66e")
            .await
            .is_empty()
    })
    .await;
    case.sql("UPDATE @t SET v = 'b'").await;
    assert!(case.verify(&worker, 0).await.contains("_migrations"));
}
