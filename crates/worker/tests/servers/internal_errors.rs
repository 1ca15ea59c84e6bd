//! Status 500, which can be the fault of a record or of the destination.

use serde_json::{Value, json};

use crate::support::broker::Broker;
use crate::support::receiver::{Receiver, accept};
use crate::support::worker::{Worker, sink};

fn fails_at_sevens(body: &str) -> (u16, String) {
    (if body.contains('7') { 500 } else { 200 }, String::new())
}

fn webhook(receiver: &Receiver, batch_size: u32) -> Value {
    let config =
        json!({ "url": receiver.url(), "batch_size": batch_size, "include_metadata": false });
    let mut sink = sink("http", "g", "t", &config);
    sink["dead_letter_topic"] = json!("dead");
    sink
}

#[tokio::test]
async fn records_that_alone_get_status_500_become_dead_letters_and_the_rest_keeps_its_order() {
    let broker = Broker::start().await;
    broker
        .publish("t", 0, ["1", "2", "7", "77", "3", "777"])
        .await;
    let receiver = Receiver::start(fails_at_sevens).await;
    let _worker = Worker::impatient_sink(&broker, &webhook(&receiver, 6));
    assert_eq!(broker.events("dead", 3).await, [7, 77, 777]);
    let parse = |body: String| serde_json::from_str::<Vec<u32>>(&body).unwrap();
    let mut numbers: Vec<_> = receiver.bodies().into_iter().flat_map(parse).collect();
    numbers.dedup();
    assert_eq!(numbers, [1, 2, 3]);
}

#[tokio::test]
async fn an_outage_with_status_500_causes_no_dead_letter() {
    let broker = Broker::start().await;
    broker.publish("t", 0, ["1"]).await;
    let receiver = Receiver::start(accept).await;
    let worker = Worker::impatient_sink(&broker, &webhook(&receiver, 1));
    broker.drained("g", "t").await;
    receiver.answer(|_| (500, String::new()));
    broker.publish("t", 0, ["2"]).await;
    worker.keeps_failing().await;
    receiver.answer(accept);
    broker.drained("g", "t").await;
    assert!(broker.records("dead").await.is_empty());
}

#[tokio::test]
async fn a_sink_that_is_stuck_at_status_500_names_remedies_that_work() {
    let broker = Broker::start().await;
    broker.publish("t", 0, ["7", "1"]).await;
    let receiver = Receiver::start(fails_at_sevens).await;
    let stuck = async |sink: &Value, remedy: &str| {
        let worker = Worker::impatient_sink(&broker, sink);
        worker.keeps_failing().await;
        worker.assert_error("out", "unhealthy", remedy).await;
    };
    let drain = async |sink: &Value| {
        let _worker = Worker::impatient_sink(&broker, sink);
        broker.drained("g", "t").await;
    };
    // No earlier record can show that the receiver works.
    let mut sink = webhook(&receiver, 1);
    stuck(&sink, "add it to reject_statuses").await;
    sink["config"]["reject_statuses"] = json!([500]);
    drain(&sink).await;

    broker.publish("t", 0, ["77"]).await;
    let mut sink = webhook(&receiver, 1);
    sink["dead_letter_topic"] = Value::Null;
    stuck(&sink, "set a dead-letter topic").await;
    // This sink may never have delivered the earlier record, so it must not probe with it.
    let mut sink = webhook(&receiver, 1);
    sink["start_offset"] = json!("latest");
    stuck(&sink, "add it to reject_statuses").await;
    drain(&webhook(&receiver, 1)).await;
    assert_eq!(broker.events("dead", 2).await, [7, 77]);
}
