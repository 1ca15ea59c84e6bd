//! The queries of the dashboards, and the series against which they are checked.

use rivven_operator::process::metrics::METRICS;

use super::grafana::{Dashboard, Panel};
use super::table::DASHBOARDS;

/// The metrics of brokers, proxies and workers that queries use, with their own labels. The test with a real
/// Prometheus shows that they exist.
const OF_PODS: &[(&str, &[&str])] = &[
    ("rivven_info", &["version"]),
    ("rivven_proxy_records_in_total", &["topic"]),
    ("rivven_proxy_records_out_total", &["topic"]),
    ("rivven_proxy_record_bytes_in_total", &["topic"]),
    ("rivven_proxy_record_bytes_out_total", &["topic"]),
    ("rivven_proxy_request_bytes_total", &["user", "topic"]),
    ("rivven_proxy_operations_total", &["operation", "outcome"]),
    (
        "rivven_proxy_operation_duration_seconds_bucket",
        &["operation", "le"],
    ),
    ("rivven_proxy_connections", &[]),
    (
        "rivven_proxy_quota_delay_seconds_total",
        &["user", "direction"],
    ),
    ("rivven_proxy_broker_up", &[]),
    ("rivven_proxy_topic_disk_bytes", &["topic"]),
    ("rivven_connect_uptime_seconds", &[]),
    ("rivven_connect_source_state", &["source", "state"]),
    ("rivven_connect_source_events_total", &["source"]),
    ("rivven_connect_source_errors_total", &["source"]),
    ("rivven_connect_source_lag_seconds", &["source"]),
    ("rivven_connect_source_retained_wal_bytes", &["source"]),
    ("rivven_connect_source_replay_wal_bytes", &["source"]),
    (
        "rivven_connect_source_verify_differences_total",
        &["source"],
    ),
    ("rivven_connect_sink_state", &["sink", "state"]),
    ("rivven_connect_sink_events_total", &["sink"]),
    ("rivven_connect_sink_errors_total", &["sink"]),
    ("rivven_connect_sink_dead_letters_total", &["sink"]),
    ("rivven_connect_sink_lag", &["sink"]),
];

/// The name and the labels of every metric, as Prometheus stores it.
fn metrics() -> impl Iterator<Item = (String, Vec<&'static str>)> {
    let of_operator = METRICS.iter().map(|it| match it.kind {
        "histogram" => (format!("{}_bucket", it.name), [it.labels, &["le"]].concat()),
        _ => (it.name.to_owned(), it.labels.to_vec()),
    });
    let of_pods = OF_PODS.iter().map(|(name, labels)| {
        (
            (*name).to_owned(),
            [&["namespace", "name", "pod"], *labels].concat(),
        )
    });
    of_operator.chain(of_pods)
}

fn expressions(dashboard: &Dashboard) -> impl Iterator<Item = String> {
    dashboard
        .rows
        .iter()
        .flat_map(|row| row.panels)
        .map(Panel::expression)
}

/// The queries of all panels, as Grafana sends them when this cluster is chosen.
pub fn queries(cluster: &str) -> impl Iterator<Item = String> {
    let all = DASHBOARDS.iter().flat_map(expressions);
    all.map(move |query| as_sent(&query, cluster))
}

/// Fills in Grafana's variables.
pub fn as_sent(query: &str, cluster: &str) -> String {
    query
        .replace("$namespace", ".*")
        .replace("$cluster", cluster)
        .replace("$__rate_interval_ms", "300000")
        .replace("$__rate_interval", "5m")
}

/// Sample series of every metric, with their values.
pub fn series() -> Vec<String> {
    let mut series = Vec::new();
    for (name, labels) in metrics() {
        let mut sets = vec![String::new()];
        for label in labels {
            let values: &[&str] = match label {
                "label_*" => continue,
                "kind" => &["RivvenBackup", "RivvenCluster", "RivvenConnect"],
                "operation" => &["Publish", "Consume"],
                "le" => &["1", "+Inf"],
                _ => &["a"],
            };
            let extend = |set| {
                values
                    .iter()
                    .map(move |value| format!(r#"{set}{label}="{value}","#))
            };
            sets = sets.iter().flat_map(extend).collect();
        }
        let grows = name.ends_with("_total") || name.ends_with("_bucket");
        let values = if grows { "0+1" } else { "1" };
        series.extend(
            sets.iter()
                .map(|set| format!("{name}{{{}}} {values}", set.trim_end_matches(','))),
        );
    }
    series
}

/// The metrics in a query that no program exports.
pub fn unknown(query: &str) -> Vec<&str> {
    query
        .split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
        .filter(|word| word.starts_with("rivven_") && metrics().all(|(name, _)| name != *word))
        .collect()
}

#[test]
fn every_panel_follows_the_chosen_cluster() {
    for query in DASHBOARDS
        .iter()
        .filter(|it| it.of_clusters)
        .flat_map(expressions)
    {
        assert!(
            query.contains("$cluster") && query.contains("$namespace"),
            "{query}"
        );
    }
}
