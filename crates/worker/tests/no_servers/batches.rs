//! The requests that a source makes of the changes that wait.

use rivven_broker_client::pack::{MAX_BYTES, pack};
use rivven_protocol::BatchRecord;

use self::queue::Queue;
use crate::broker::Partition;

#[path = "../../src/source/publisher/queue.rs"]
mod queue;

/// The broker's time goes by records, so each pack that is not full slows a source down.
#[test]
fn a_backlog_gets_as_few_packs_as_if_it_were_one_request() {
    let (topic, index) = ("t".to_owned(), 0);
    let partition = Partition { topic, index };
    let change = |number: usize| BatchRecord {
        key: Some(number.to_string().into()),
        value: "1".repeat(300 + number % 40).into(),
    };
    let changes: Vec<_> = (0..3000).map(change).collect();
    for limit in [3000, MAX_BYTES] {
        let (mut queue, mut sent) = (Queue::default(), Vec::new());
        queue.pack_bytes.insert(partition.topic.clone(), limit);
        for change in &changes {
            queue.push(&partition, Some(0), change.clone());
        }
        while queue.has_ready() {
            let batch = queue.take(1).unwrap();
            assert!(batch.records.len() < 1000);
            sent.extend(pack(&batch.records, limit));
            queue.acknowledge(batch);
        }
        let fewest = pack(&changes, limit);
        assert_eq!(sent.len(), fewest.len());
        assert!(sent.iter().zip(&fewest).all(|(a, b)| a.value == b.value));
    }
}
