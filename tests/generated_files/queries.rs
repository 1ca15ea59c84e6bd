//! The parts of queries that alerts and dashboards share.

/// Each has only the labels of its subject, because those of the operator's pod change with every restart. A part
/// can use the later ones.
const PARTS: [(&str, &str); 5] = [
    ("$disk_usage", "($disk_used / ($disk_used + $disk_free))"),
    (
        "$disk_used",
        "max by (namespace, name, broker) (rivven_broker_volume_used_bytes)",
    ),
    // Without a proxy that reports what its reserve leaves, all free space counts.
    (
        "$disk_free",
        "(min by (namespace, name, broker) (rivven_broker_volume_writable_bytes or rivven_broker_volume_capacity_bytes - rivven_broker_volume_used_bytes))",
    ),
    (
        "$lag",
        "(max by (namespace, name, group, topic) (rivven_consumer_topic_lag_records))",
    ),
    (
        "$committed",
        "(max by (namespace, name, group, topic) (rivven_consumer_topic_committed_offsets))",
    ),
];

/// Replaces the names of the shared parts.
pub fn expand(query: &str) -> String {
    PARTS.iter().fold(query.to_owned(), |query, (name, part)| {
        query.replace(name, part)
    })
}
