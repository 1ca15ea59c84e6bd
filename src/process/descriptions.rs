//! The name, type, labels and help text of every metric, for scrapes and for the documentation.

use std::fmt::Write;

/// A metric as the documentation lists it.
#[derive(Clone, Copy, Debug)]
pub struct Description {
    /// The full name as scraped.
    pub name: &'static str,
    /// Counter, gauge, histogram or info.
    pub kind: &'static str,
    /// The labels.
    pub labels: &'static [&'static str],
    /// The help text.
    pub help: &'static str,
}

const fn describe(
    name: &'static str,
    kind: &'static str,
    labels: &'static [&'static str],
    help: &'static str,
) -> Description {
    Description {
        name,
        kind,
        labels,
        help,
    }
}

pub(super) const RECONCILES: Description = describe(
    "rivven_operator_reconciles_total",
    "counter",
    &["kind", "outcome"],
    "Reconciles by result: converged, progressing, waiting, failed or skipped",
);
pub(super) const ERRORS: Description = describe(
    "rivven_operator_reconcile_errors_total",
    "counter",
    &["kind", "category"],
    "Failed reconciles by cause: kubernetes, conflict, broker, timeout, panic or internal",
);
pub(super) const DURATION: Description = describe(
    "rivven_operator_reconcile_duration_seconds",
    "histogram",
    &["kind"],
    "How long reconciles take",
);
pub(super) const PHASE: Description = describe(
    "rivven_operator_object_phase",
    "gauge",
    &["kind", "namespace", "name", "phase"],
    "1 for the current phase of an object",
);
pub(super) const TRANSITIONS: Description = describe(
    "rivven_operator_transitions_total",
    "counter",
    &["kind", "from", "to"],
    "Changes of phase; from is None for a new object",
);
pub(super) const ILLEGAL: Description = describe(
    "rivven_operator_illegal_transitions_total",
    "counter",
    &["kind", "from", "to"],
    "Changes of phase that were refused because the transition table does not have them; always a bug",
);
pub(super) const STEPS: Description = describe(
    "rivven_operator_steps_total",
    "counter",
    &["kind", "step", "outcome"],
    "Steps by result: done, unchanged, moved (the object had changed meanwhile; nothing was written) or failed",
);
pub(super) const CONDITION: Description = describe(
    "rivven_operator_condition",
    "gauge",
    &["kind", "namespace", "name", "type", "status", "reason"],
    "1 for each condition of an object that needs attention, with its status; Progressing and Degraded are left out",
);
pub(super) const BLOCKED: Description = describe(
    "rivven_operator_blocked",
    "gauge",
    &["kind", "namespace", "name", "reason"],
    "1 for each reason an object is waiting for",
);
pub(super) const REASON: Description = describe(
    "rivven_operator_reason",
    "gauge",
    &["kind", "namespace", "name", "reason", "severity"],
    "1 for each reason in an object's status or unhealthy conditions that has a severity: info, warning or critical. A paused cluster always has the reason Paused",
);
pub(super) const OBJECT_CLUSTER: Description = describe(
    "rivven_operator_object_cluster",
    "gauge",
    &[
        "kind",
        "namespace",
        "name",
        "cluster_namespace",
        "cluster_name",
    ],
    "1 for the cluster that an object belongs to; for a topic only while it needs attention",
);
pub(super) const CALLS: Description = describe(
    "rivven_operator_broker_calls_total",
    "counter",
    &["operation", "outcome"],
    "Requests to brokers, by result: ok, refused, unavailable or timeout",
);
pub(super) const CALL_DURATION: Description = describe(
    "rivven_operator_broker_call_duration_seconds",
    "histogram",
    &["operation"],
    "How long requests to brokers take",
);
pub(super) const LEADER: Description = describe(
    "rivven_operator_leader",
    "gauge",
    &[],
    "1 if this replica is the leader, and 0 on a standby",
);
pub(super) const UNREADABLE: Description = describe(
    "rivven_operator_blind",
    "gauge",
    &["namespace", "kind"],
    "1 while the operator cannot read the objects of a kind in a namespace; an empty namespace stands for all",
);
pub(super) const BUILD: Description = describe(
    "rivven_operator_build_info",
    "info",
    &["version"],
    "The operator's version; always 1",
);

pub(super) const TOPIC_PARTITIONS: Description =
    topic("rivven_topic_partitions", "Partitions of a topic");
pub(super) const TOPIC_REPLICAS: Description = topic(
    "rivven_topic_replicas",
    "Lowest replica count among a topic's partitions; only for brokers that replicate",
);
pub(super) const TOPIC_IN_SYNC: Description = topic(
    "rivven_topic_in_sync_replicas",
    "Lowest in-sync replica count among a topic's partitions; only for brokers that replicate; updated at each resync",
);
pub(super) const TOPIC_RECORDS: Description = topic(
    "rivven_topic_records",
    "Records in a topic, if the brokers report them; updated at each resync",
);

const fn topic(name: &'static str, help: &'static str) -> Description {
    describe(
        name,
        "gauge",
        &["namespace", "name", "topic", "label_*"],
        help,
    )
}

pub(super) const VOLUME_USED: Description = broker(
    "rivven_broker_volume_used_bytes",
    "Used bytes of a broker's volume; needs its proxy, or volumeFigures in the chart",
);
pub(super) const VOLUME_CAPACITY: Description = broker(
    "rivven_broker_volume_capacity_bytes",
    "Capacity of a broker's volume in bytes; needs its proxy, or volumeFigures in the chart",
);
pub(super) const VOLUME_WRITABLE: Description = broker(
    "rivven_broker_volume_writable_bytes",
    "Bytes that clients can still write before the proxy refuses records; needs its proxy",
);
pub(super) const RESTARTS: Description = broker(
    "rivven_broker_restarts",
    "How often a broker has exited and was restarted in its current pod; a planned restart replaces the pod",
);

const fn broker(name: &'static str, help: &'static str) -> Description {
    describe(name, "gauge", &["namespace", "name", "broker"], help)
}

pub(super) const BROKER_READY: Description = broker(
    "rivven_broker_ready",
    "1 if a broker is ready and reports that it is healthy, and 0 if not",
);
pub(super) const CERTIFICATE_EXPIRY: Description = describe(
    "rivven_cluster_certificate_expiry_timestamp_seconds",
    "gauge",
    &["namespace", "name", "certificate"],
    "Unix time at which the served certificate (broker), its CA (ca) or the CA of clients (client-ca) expires",
);
pub(super) const PARTITIONS: Description = cluster(
    "rivven_cluster_partitions",
    "Partitions of a cluster; only for brokers that replicate",
);
pub(super) const OFFLINE: Description = cluster(
    "rivven_cluster_partitions_offline",
    "Partitions without a leader, which serve no reads or writes; only for brokers that replicate",
);
pub(super) const UNDER_REPLICATED: Description = cluster(
    "rivven_cluster_partitions_under_replicated",
    "Partitions with an out-of-sync replica; only for brokers that replicate",
);

const fn cluster(name: &'static str, help: &'static str) -> Description {
    describe(name, "gauge", &["namespace", "name"], help)
}

pub(super) const BACKUP_BEHIND: Description = cluster(
    "rivven_backup_behind_seconds",
    "Seconds since a continuous backup was last known to have saved every record",
);
/// Per-backup metrics. The values are those of the last successful run.
pub(super) const BACKUPS: [Description; 4] = [
    cluster(
        "rivven_backup_recoverable_until_seconds",
        "Unix time up to which the last backup has all records",
    ),
    cluster("rivven_backup_records", "Records in the last backup"),
    cluster(
        "rivven_backup_bytes",
        "Size of the files of the last backup",
    ),
    cluster(
        "rivven_backup_gaps",
        "Records that the backup lacks because the broker lost them, or deleted them before they were saved",
    ),
];

pub(super) const CONSUMER_LAG: Description = describe(
    "rivven_consumer_lag_records",
    "gauge",
    &["namespace", "name", "group"],
    "Records that a consumer group of a single broker has yet to read, at most a minute old; limited to the 1000 largest per cluster",
);
pub(super) const TOPIC_LAG: Description = describe(
    "rivven_consumer_topic_lag_records",
    "gauge",
    &["namespace", "name", "group", "topic"],
    "Records that a consumer group has yet to read in one topic, at most a minute old; limited to the 1000 largest per cluster",
);
pub(super) const TOPIC_COMMITTED: Description = describe(
    "rivven_consumer_topic_committed_offsets",
    "gauge",
    &["namespace", "name", "group", "topic"],
    "Sum of the offsets that a consumer group has committed in one topic, for the pairs whose lag is reported",
);

/// Every metric, in the order of the documentation.
pub const METRICS: &[Description] = &[
    RECONCILES,
    ERRORS,
    DURATION,
    PHASE,
    CONDITION,
    TRANSITIONS,
    ILLEGAL,
    STEPS,
    BLOCKED,
    REASON,
    OBJECT_CLUSTER,
    CALLS,
    CALL_DURATION,
    LEADER,
    UNREADABLE,
    BUILD,
    TOPIC_PARTITIONS,
    TOPIC_REPLICAS,
    TOPIC_IN_SYNC,
    TOPIC_RECORDS,
    BROKER_READY,
    RESTARTS,
    VOLUME_USED,
    VOLUME_CAPACITY,
    VOLUME_WRITABLE,
    CERTIFICATE_EXPIRY,
    PARTITIONS,
    OFFLINE,
    UNDER_REPLICATED,
    CONSUMER_LAG,
    TOPIC_LAG,
    TOPIC_COMMITTED,
    BACKUPS[0],
    BACKUPS[1],
    BACKUPS[2],
    BACKUPS[3],
    BACKUP_BEHIND,
];

/// Every metric as a table in Markdown.
pub fn reference() -> String {
    METRICS.iter().fold(
        "| Name | Type | Labels | Meaning |\n|---|---|---|---|\n".to_owned(),
        |mut table, metric| {
            let labels = metric
                .labels
                .iter()
                .map(|label| format!("`{label}`"))
                .collect::<Vec<_>>()
                .join(", ");
            let _ = writeln!(
                table,
                "| `{}` | {} | {labels} | {} |",
                metric.name, metric.kind, metric.help
            );
            table
        },
    )
}
