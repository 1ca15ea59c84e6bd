//! Every panel. A query takes the maximum before any sum, so that a pod which two monitors scrape counts once.
//!
//! The quantile of an idle histogram is NaN, with which Grafana can lose the axis and all other lines of a panel.
//! `>= 0` leaves those samples out.

use super::grafana::Shows::{Counts, Labels, Lines, TimeLeft, Timeline};
use super::grafana::{Dashboard, Panel, Row};

pub const DASHBOARDS: &[Dashboard] = &[
    Dashboard {
        file: "rivven-clusters",
        title: "Rivven clusters",
        of_clusters: true,
        rows: &[
            Row {
                title: "Is it healthy?",
                is_open: true,
                panels: &[
                    Panel {
                        title: "Clusters",
                        shows: Labels,
                        query: r#"max by (namespace, name, phase) (rivven_operator_object_phase{kind="RivvenCluster",$chosen})"#,
                    },
                    Panel {
                        title: "Needs attention",
                        shows: Labels,
                        query: "max by (kind, namespace, name, reason, severity) (rivven_operator_reason) and on (kind, namespace, name) rivven_operator_object_cluster{$member}",
                    },
                    Panel {
                        title: "Phases",
                        shows: Timeline("{{namespace}}/{{name}} {{phase}}"),
                        query: r#"max by (namespace, name, phase) (rivven_operator_object_phase{kind="RivvenCluster",$chosen})"#,
                    },
                    Panel {
                        title: "What changes wait for",
                        shows: Labels,
                        query: r#"max by (namespace, name, reason) (rivven_operator_blocked{kind="RivvenCluster",$chosen})"#,
                    },
                    Panel {
                        title: "Brokers that are ready",
                        shows: Lines("percentunit", "{{namespace}}/{{name}}"),
                        query: "avg by (namespace, name) (rivven_broker_ready{$chosen})",
                    },
                    Panel {
                        title: "Crashes in the broker's current pod",
                        shows: Lines("short", "{{namespace}}/{{name}} {{broker}}"),
                        query: "max by (namespace, name, broker) (rivven_broker_restarts{$chosen})",
                    },
                ],
            },
            Row {
                title: "How much flows, how fast, and with which errors?",
                is_open: true,
                panels: &[
                    Panel {
                        title: "Records written",
                        shows: Lines("cps", "{{namespace}}/{{name}} {{topic}}"),
                        query: "topk(20, max by (namespace, name, topic) ($rate_from_zero(rivven_proxy_records_in_total{$chosen,$no_canary})))",
                    },
                    Panel {
                        title: "Records read",
                        shows: Lines("cps", "{{namespace}}/{{name}} {{topic}}"),
                        query: "topk(20, max by (namespace, name, topic) ($rate_from_zero(rivven_proxy_records_out_total{$chosen,$no_canary})))",
                    },
                    Panel {
                        title: "Bytes written",
                        shows: Lines("Bps", "{{namespace}}/{{name}} {{topic}}"),
                        query: "topk(20, max by (namespace, name, topic) ($rate_from_zero(rivven_proxy_record_bytes_in_total{$chosen,$no_canary})))",
                    },
                    Panel {
                        title: "Bytes read",
                        shows: Lines("Bps", "{{namespace}}/{{name}} {{topic}}"),
                        query: "topk(20, max by (namespace, name, topic) ($rate_from_zero(rivven_proxy_record_bytes_out_total{$chosen,$no_canary})))",
                    },
                    Panel {
                        title: "99 % of writes take less than",
                        shows: Lines("s", "{{namespace}}/{{name}} {{operation}}"),
                        query: r#"histogram_quantile(0.99, max by (namespace, name, operation, le) (rate(rivven_proxy_operation_duration_seconds_bucket{$chosen,operation=~".*Publish.*"}[$__rate_interval]))) >= 0"#,
                    },
                    Panel {
                        title: "99 % of reads take less than, with the wait for records",
                        shows: Lines("s", "{{namespace}}/{{name}}"),
                        query: r#"histogram_quantile(0.99, max by (namespace, name, operation, le) (rate(rivven_proxy_operation_duration_seconds_bucket{$chosen,operation="Consume"}[$__rate_interval]))) >= 0"#,
                    },
                    Panel {
                        title: "Requests",
                        shows: Lines("reqps", "{{namespace}}/{{name}} {{operation}}"),
                        query: "topk(10, sum without (outcome) (max by (namespace, name, operation, outcome) ($rate_from_zero(rivven_proxy_operations_total{$chosen}))) and on (namespace, name, operation) rivven_proxy_operations_total{$chosen} > 0)",
                    },
                    Panel {
                        title: "Requests that failed",
                        shows: Lines("reqps", "{{namespace}}/{{name}} {{operation}} {{outcome}}"),
                        query: r#"max by (namespace, name, operation, outcome) (rate(rivven_proxy_operations_total{$chosen,outcome!~"ok|not_found|already_exists|rebalance|disconnected"}[$__rate_interval])) > 0 or on (namespace, name) 0 * max by (namespace, name) (rivven_proxy_connections{$chosen})"#,
                    },
                    Panel {
                        title: "Connections",
                        shows: Lines("short", "{{namespace}}/{{name}}"),
                        query: "max by (namespace, name) (rivven_proxy_connections{$chosen})",
                    },
                    Panel {
                        title: "Bytes of requests by user",
                        shows: Lines("Bps", "{{namespace}}/{{name}} {{user}}"),
                        query: "topk(20, sum without (topic) (max by (namespace, name, user, topic) ($rate_from_zero(rivven_proxy_request_bytes_total{$chosen}))))",
                    },
                    Panel {
                        title: "Time that a quota delays a user",
                        shows: Lines(
                            "percentunit",
                            "{{namespace}}/{{name}} {{user}} {{direction}}",
                        ),
                        query: "max by (namespace, name, user, direction) (rate(rivven_proxy_quota_delay_seconds_total{$chosen}[$__rate_interval])) > 0 or on (namespace, name) 0 * max by (namespace, name) (rivven_proxy_connections{$chosen})",
                    },
                ],
            },
            Row {
                title: "Who lags?",
                is_open: true,
                panels: &[
                    Panel {
                        title: "Records that consumer groups have yet to read",
                        shows: Lines("short", "{{namespace}}/{{name}} {{group}}"),
                        query: "topk(20, max by (namespace, name, group) (rivven_consumer_lag_records{$chosen}))",
                    },
                    Panel {
                        title: "Lag by group and topic",
                        shows: Lines("short", "{{namespace}}/{{name}} {{group}} {{topic}}"),
                        query: "topk(20, max by (namespace, name, group, topic) (rivven_consumer_topic_lag_records{$chosen}))",
                    },
                ],
            },
            Row {
                title: "What fills the disk, and when is it full?",
                is_open: true,
                panels: &[
                    Panel {
                        title: "Size of the largest topics",
                        shows: Lines("bytes", "{{namespace}}/{{name}} {{topic}}"),
                        query: "topk(20, max by (namespace, name, topic) (rivven_proxy_topic_disk_bytes{$chosen,$no_canary}))",
                    },
                    Panel {
                        title: "Used share of the space that clients can fill",
                        shows: Lines("percentunit", "{{namespace}}/{{name}} {{broker}}"),
                        query: r#"$disk_usage and on (namespace, name) rivven_operator_object_phase{kind="RivvenCluster",$chosen}"#,
                    },
                    Panel {
                        title: "Space that clients can still fill",
                        shows: Lines("bytes", "{{namespace}}/{{name}} {{broker}}"),
                        query: r#"$disk_free and on (namespace, name) rivven_operator_object_phase{kind="RivvenCluster",$chosen}"#,
                    },
                    Panel {
                        title: "Time until full at the rate of the last 30 minutes, from a minute to 30 days",
                        shows: TimeLeft("{{namespace}}/{{name}} {{broker}}"),
                        query: r#"clamp($disk_free / clamp_min(-deriv($disk_free[30m:30s]), 0.001), 60, 30 * 86400) and on (namespace, name) rivven_operator_object_phase{kind="RivvenCluster",$chosen}"#,
                    },
                ],
            },
            Row {
                title: "Are the records saved?",
                is_open: true,
                panels: &[
                    Panel {
                        title: "Backups",
                        shows: Labels,
                        query: r#"max by (namespace, name, phase) (rivven_operator_object_phase{kind="RivvenBackup"}) and on (namespace, name) rivven_operator_object_cluster{kind="RivvenBackup",$member}"#,
                    },
                    Panel {
                        title: "Time for which records may be unsaved",
                        shows: Lines("s", "{{namespace}}/{{name}}"),
                        // The newest saved record of an idle cluster is old, although a continuous backup lacks nothing.
                        query: r#"(max by (namespace, name) (rivven_backup_behind_seconds) or time() - max by (namespace, name) (rivven_backup_recoverable_until_seconds)) and on (namespace, name) rivven_operator_object_cluster{kind="RivvenBackup",$member}"#,
                    },
                ],
            },
            Row {
                title: "Versions, and brokers that replicate",
                is_open: false,
                panels: &[
                    Panel {
                        title: "Partitions without a leader",
                        shows: Lines("short", "{{namespace}}/{{name}}"),
                        query: "max by (namespace, name) (rivven_cluster_partitions_offline{$chosen})",
                    },
                    Panel {
                        title: "Partitions with a replica out of sync",
                        shows: Lines("short", "{{namespace}}/{{name}}"),
                        query: "max by (namespace, name) (rivven_cluster_partitions_under_replicated{$chosen})",
                    },
                    Panel {
                        title: "Versions of the brokers",
                        shows: Labels,
                        query: "max by (namespace, name, pod, version) (rivven_info{$chosen})",
                    },
                ],
            },
        ],
    },
    Dashboard {
        file: "rivven-pipelines",
        title: "Rivven pipelines",
        of_clusters: true,
        rows: &[
            Row {
                title: "Is it healthy?",
                is_open: true,
                panels: &[
                    Panel {
                        title: "Phases of the connects",
                        shows: Timeline("{{namespace}}/{{name}} {{phase}}"),
                        query: r#"max by (namespace, name, phase) (rivven_operator_object_phase{kind="RivvenConnect"}) and on (namespace, name) rivven_operator_object_cluster{kind="RivvenConnect",$member}"#,
                    },
                    Panel {
                        title: "Connects that need attention",
                        shows: Labels,
                        query: r#"max by (namespace, name, reason, severity) (rivven_operator_reason{kind="RivvenConnect"}) and on (namespace, name) rivven_operator_object_cluster{kind="RivvenConnect",$member}"#,
                    },
                    Panel {
                        title: "Sources",
                        shows: Labels,
                        query: r#"max by (namespace, name, source, state) (rivven_connect_source_state == 1) and on (namespace, name) rivven_operator_object_cluster{kind="RivvenConnect",$member}"#,
                    },
                    Panel {
                        title: "Sinks",
                        shows: Labels,
                        query: r#"max by (namespace, name, sink, state) (rivven_connect_sink_state == 1) and on (namespace, name) rivven_operator_object_cluster{kind="RivvenConnect",$member}"#,
                    },
                ],
            },
            Row {
                title: "How much flows, and with which errors?",
                is_open: true,
                panels: &[
                    Panel {
                        title: "Records that sources publish",
                        shows: Lines("cps", "{{namespace}}/{{name}} {{source}}"),
                        query: r#"max by (namespace, name, source) (rate(rivven_connect_source_events_total[$__rate_interval])) and on (namespace, name) rivven_operator_object_cluster{kind="RivvenConnect",$member}"#,
                    },
                    Panel {
                        title: "Records that sinks deliver",
                        shows: Lines("cps", "{{namespace}}/{{name}} {{sink}}"),
                        query: r#"max by (namespace, name, sink) (rate(rivven_connect_sink_events_total[$__rate_interval])) and on (namespace, name) rivven_operator_object_cluster{kind="RivvenConnect",$member}"#,
                    },
                    Panel {
                        title: "Errors of sources",
                        shows: Lines("cps", "{{namespace}}/{{name}} {{source}}"),
                        query: r#"max by (namespace, name, source) (rate(rivven_connect_source_errors_total[$__rate_interval])) and on (namespace, name) rivven_operator_object_cluster{kind="RivvenConnect",$member}"#,
                    },
                    Panel {
                        title: "Errors of sinks",
                        shows: Lines("cps", "{{namespace}}/{{name}} {{sink}}"),
                        query: r#"max by (namespace, name, sink) (rate(rivven_connect_sink_errors_total[$__rate_interval])) and on (namespace, name) rivven_operator_object_cluster{kind="RivvenConnect",$member}"#,
                    },
                    Panel {
                        title: "Dead letters",
                        shows: Lines("cps", "{{namespace}}/{{name}} {{sink}}"),
                        query: r#"max by (namespace, name, sink) (rate(rivven_connect_sink_dead_letters_total[$__rate_interval])) and on (namespace, name) rivven_operator_object_cluster{kind="RivvenConnect",$member}"#,
                    },
                ],
            },
            Row {
                title: "What lags?",
                is_open: true,
                panels: &[
                    Panel {
                        title: "Records that sinks have yet to deliver",
                        shows: Lines("short", "{{namespace}}/{{name}} {{sink}}"),
                        query: r#"max by (namespace, name, sink) (rivven_connect_sink_lag) and on (namespace, name) rivven_operator_object_cluster{kind="RivvenConnect",$member}"#,
                    },
                    Panel {
                        title: "Age of changes when they are published",
                        shows: Lines("s", "{{namespace}}/{{name}} {{source}}"),
                        query: r#"max by (namespace, name, source) (rivven_connect_source_lag_seconds) and on (namespace, name) rivven_operator_object_cluster{kind="RivvenConnect",$member}"#,
                    },
                    Panel {
                        title: "WAL that PostgreSQL retains for unread changes",
                        shows: Lines("bytes", "{{namespace}}/{{name}} {{source}}"),
                        query: r#"max by (namespace, name, source) (rivven_connect_source_retained_wal_bytes) and on (namespace, name) rivven_operator_object_cluster{kind="RivvenConnect",$member}"#,
                    },
                    Panel {
                        title: "WAL that PostgreSQL retains for a replay",
                        shows: Lines("bytes", "{{namespace}}/{{name}} {{source}}"),
                        query: r#"max by (namespace, name, source) (rivven_connect_source_replay_wal_bytes) and on (namespace, name) rivven_operator_object_cluster{kind="RivvenConnect",$member}"#,
                    },
                ],
            },
        ],
    },
    Dashboard {
        file: "rivven-operator",
        title: "Rivven operator",
        of_clusters: false,
        rows: &[
            Row {
                title: "Is it healthy?",
                is_open: true,
                panels: &[
                    Panel {
                        title: "Operators that lead",
                        shows: Counts("{{namespace}} {{pod}}"),
                        query: "rivven_operator_leader",
                    },
                    Panel {
                        title: "Versions of the operators",
                        shows: Labels,
                        query: "max by (namespace, pod, version) (rivven_operator_build_info)",
                    },
                    Panel {
                        title: "Objects by phase",
                        shows: Counts("{{kind}} {{phase}}"),
                        query: "count by (kind, phase) (rivven_operator_object_phase)",
                    },
                    Panel {
                        title: "What objects wait for",
                        shows: Counts("{{kind}} {{reason}}"),
                        query: "count by (kind, reason) (rivven_operator_blocked)",
                    },
                    Panel {
                        title: "What the operator cannot read",
                        shows: Counts("{{namespace}} {{kind}}"),
                        query: "max by (namespace, kind) (rivven_operator_blind) or on () 0 * max(rivven_operator_leader)",
                    },
                ],
            },
            Row {
                title: "What does it do, and how fast?",
                is_open: true,
                panels: &[
                    Panel {
                        title: "Reconciles",
                        shows: Lines("ops", "{{kind}} {{outcome}}"),
                        query: "sum by (kind, outcome) ($rate_from_zero(rivven_operator_reconciles_total))",
                    },
                    Panel {
                        title: "Reconciles that failed",
                        shows: Lines("ops", "{{kind}} {{category}}"),
                        query: "sum by (kind, category) (rate(rivven_operator_reconcile_errors_total[$__rate_interval])) > 0 or on () 0 * max(rivven_operator_leader)",
                    },
                    Panel {
                        title: "99 % of reconciles take less than",
                        shows: Lines("s", "{{kind}}"),
                        query: "histogram_quantile(0.99, sum by (kind, le) (rate(rivven_operator_reconcile_duration_seconds_bucket[$__rate_interval]))) >= 0",
                    },
                    Panel {
                        title: "99 % of requests to brokers take less than",
                        shows: Lines("s", "{{operation}}"),
                        query: "topk(10, histogram_quantile(0.99, sum by (operation, le) (rate(rivven_operator_broker_call_duration_seconds_bucket[$__rate_interval]))) >= 0)",
                    },
                    Panel {
                        title: "Requests to brokers",
                        shows: Lines("reqps", "{{operation}} {{outcome}}"),
                        query: "topk(10, sum by (operation, outcome) ($rate_from_zero(rivven_operator_broker_calls_total)))",
                    },
                    Panel {
                        title: "Steps",
                        shows: Lines("ops", "{{kind}} {{step}} {{outcome}}"),
                        query: "topk(10, sum by (kind, step, outcome) ($rate_from_zero(rivven_operator_steps_total)))",
                    },
                ],
            },
        ],
    },
];
