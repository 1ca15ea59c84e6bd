//! Which brokers hold the replicas of a new topic's partitions.

/// The replicas of each partition by ordinal, the leader first.
///
/// Leaders are assigned round-robin, beginning at `start`. The distance between a leader and its
/// followers grows with each round, which spreads the followers of one broker over the others. A broker
/// holds at most one replica of a partition, so there are no more replicas than brokers.
pub fn assign(partitions: u32, replication: u32, brokers: u32, start: u32) -> Vec<Vec<u32>> {
    if brokers == 0 {
        return Vec::new();
    }
    let others = brokers - 1;
    let replicas_of = |partition: u32| {
        let leader = (start % brokers + partition % brokers) % brokers;
        let round = partition / brokers;
        let followers = (0..replication.saturating_sub(1).min(others))
            .map(|nth| (leader + 1 + (round % others.max(1) + nth) % others.max(1)) % brokers);
        std::iter::once(leader).chain(followers).collect()
    };
    (0..partitions).map(replicas_of).collect()
}

/// The broker of a topic's first leader. It varies between topics and is stable across reconciles.
pub fn first_broker(topic: &str) -> u32 {
    topic.bytes().fold(0_u32, |sum, byte| {
        sum.wrapping_mul(31).wrapping_add(byte.into())
    })
}
