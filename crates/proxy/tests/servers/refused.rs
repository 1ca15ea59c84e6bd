//! A transaction cannot commit while one of its records is refused.

use rivven_protocol::{Request, Response};
use rivven_test_support::wire::create_topic;
use serde_json::{Value, json};
use tokio::net::TcpStream;

use crate::support::access::policy;
use crate::support::client::Client;
use crate::support::pod::Pod;

const INCOMPLETE: &str = "a record of the transaction was refused";
/// The Python client names no transaction in its records.
const KINDS: [&str; 2] = ["TransactionalPublish", "IdempotentPublish"];

/// A producer of `order-service` with an open transaction, which has a record in `orders`.
struct Job {
    stream: TcpStream,
    producer: u64,
    epoch: u16,
}

impl Job {
    async fn begin(pod: &Pod) -> Self {
        let mut stream = pod.as_user("order-service").await;
        let (producer, epoch) = stream.init(None).await;
        let mut job = Self {
            stream,
            producer,
            epoch,
        };
        job.ok(job.request("BeginTransaction", json!({}))).await;
        job.ok(job.record(KINDS[0], "orders", 1)).await;
        job
    }

    fn request(&self, kind: &str, mut fields: Value) -> Request {
        fields["txn_id"] = "job".into();
        fields["producer_id"] = self.producer.into();
        fields["producer_epoch"] = self.epoch.into();
        fields["timeout_ms"] = 600_000.into();
        serde_json::from_value(json!({ kind: fields })).unwrap()
    }

    fn record(&self, kind: &str, topic: &str, bytes: usize) -> Request {
        let value = vec![0; bytes];
        self.request(
            kind,
            json!({"topic": topic, "key": null, "value": value, "sequence": 0}),
        )
    }

    fn commit(&self) -> Request {
        self.request("CommitTransaction", json!({}))
    }

    async fn ok(&mut self, request: Request) -> Response {
        self.stream.ok(&request).await
    }
}

#[tokio::test]
async fn no_refusal_lets_the_transaction_commit() {
    let mut policy = policy();
    policy["users"]["order-service"]["topics"] =
        json!({"missing": ["Write"], "wal": ["Write", "Create"]});
    let mut pod = Pod::guarded(&policy);
    pod.flags.push("--max-request-bytes=200000");
    let _running = pod.start_with_orders().await;
    for (topic, bytes, reason) in [
        ("foreign", 1, "may not Write"),
        ("foreign", 100_000, "may not Write"),
        ("missing", 1, "may not Create"),
        ("wal", 1, "INVALID_TOPIC_NAME"),
        ("orders", 300_000, "MESSAGE_TOO_LARGE"),
        (&"long".repeat(100), 1, "INVALID_REQUEST"),
    ] {
        for kind in KINDS {
            let mut job = Job::begin(&pod).await;
            let record = job.record(kind, topic, bytes);
            job.stream.fails(&record, reason).await;
            // Some refusals close the connection.
            let mut stream = pod.as_user("order-service").await;
            stream.fails(&job.commit(), INCOMPLETE).await;
            stream.ok(&job.request("AbortTransaction", json!({}))).await;
        }
    }
}

#[tokio::test]
async fn the_transaction_commits_once_its_refused_record_is_stored() {
    let mut policy = policy();
    let pod = Pod::guarded(&policy);
    let _running = pod.start_with_orders().await;
    pod.direct().await.ok(&create_topic("credits", 1)).await;
    let mut job = Job::begin(&pod).await;
    let (credit, commit) = (job.record(KINDS[0], "credits", 100_000), job.commit());
    job.stream.fails(&credit, "may not Write").await;
    job.stream.fails(&commit, INCOMPLETE).await;

    policy["topics"] = json!({"credits": {"order-service": ["Write"]}});
    pod.apply(&policy).await;
    job.ok(credit).await;
    // This record is stored already, so the refusal of its repetition leaves nothing out.
    let debit = job.record(KINDS[0], "orders", 1);
    job.stream.fails(&debit, "may not Write").await;
    job.ok(commit).await;
}

#[tokio::test]
async fn the_refusals_of_others_do_not_block_a_transaction() {
    let pod = Pod::guarded(&policy());
    let _running = pod.start_with_orders().await;
    let (mut job, mut sibling) = (Job::begin(&pod).await, Job::begin(&pod).await);
    let foreign = sibling.record(KINDS[0], "foreign", 1);
    sibling.stream.fails(&foreign, "may not Write").await;
    for topic in ["orders", &"long".repeat(100)] {
        let record = job.record(KINDS[0], topic, 1);
        pod.as_user("analytics").await.fails(&record, "").await;
        pod.stranger().await.fails(&record, "").await;
    }
    job.ok(job.commit()).await;
}
