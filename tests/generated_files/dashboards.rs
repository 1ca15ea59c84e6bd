//! Generates each Grafana dashboard from a short list of panels.

use rivven_operator::process::metrics::METRICS;
use serde_json::{Value, json};

/// The metrics that the brokers export themselves (observed on 0.0.22), with the labels that the
/// `PodMonitor` adds.
const OF_BROKERS: &[(&str, &[&str])] = &[("rivven_info", &["namespace", "name", "pod", "version"])];

pub struct Dashboard {
    /// The file name. It is also the dashboard's uid, which must not change because links use it.
    pub file: &'static str,
    title: &'static str,
    /// The dashboard has selectors for namespaces and clusters.
    of_clusters: bool,
    panels: &'static [Panel],
}

struct Panel {
    title: &'static str,
    shows: Shows,
    query: &'static str,
}

/// How a panel displays the result of its query.
enum Shows {
    /// A time series, with its unit and its legend.
    Lines(&'static str, &'static str),
    /// The current labels of each series.
    Labels,
}

use Shows::{Labels, Lines};

pub const DASHBOARDS: &[Dashboard] = &[
    Dashboard {
        file: "rivven-clusters",
        title: "Rivven clusters",
        of_clusters: true,
        panels: &[
            Panel {
                title: "Clusters",
                shows: Labels,
                query: r#"max by (namespace, name, phase) (rivven_operator_object_phase{kind="RivvenCluster",namespace=~"$namespace",name=~"$cluster"})"#,
            },
            Panel {
                title: "Needs attention",
                shows: Labels,
                query: r#"max by (namespace, name, type, status, reason) (rivven_operator_condition{kind="RivvenCluster",namespace=~"$namespace",name=~"$cluster"})"#,
            },
            Panel {
                title: "Brokers that are ready",
                shows: Lines("percentunit", "{{namespace}}/{{name}}"),
                query: r#"avg by (namespace, name) (rivven_broker_ready{namespace=~"$namespace",name=~"$cluster"})"#,
            },
            Panel {
                title: "What changes wait for",
                shows: Labels,
                query: r#"max by (namespace, name, reason) (rivven_operator_blocked{kind="RivvenCluster",namespace=~"$namespace",name=~"$cluster"})"#,
            },
            Panel {
                title: "Volumes in use",
                shows: Lines("percentunit", "{{namespace}}/{{name}} {{broker}}"),
                query: r#"max by (namespace, name, broker) (rivven_broker_volume_used_bytes{namespace=~"$namespace",name=~"$cluster"} / rivven_broker_volume_capacity_bytes)"#,
            },
            Panel {
                title: "Records that consumer groups have yet to read",
                shows: Lines("short", "{{namespace}}/{{name}} {{group}}"),
                query: r#"topk(20, max by (namespace, name, group) (rivven_consumer_lag_records{namespace=~"$namespace",name=~"$cluster"}))"#,
            },
            Panel {
                title: "Partitions without a leader",
                shows: Lines("short", "{{namespace}}/{{name}}"),
                query: r#"max by (namespace, name) (rivven_cluster_partitions_offline{namespace=~"$namespace",name=~"$cluster"})"#,
            },
            Panel {
                title: "Partitions with a replica out of sync",
                shows: Lines("short", "{{namespace}}/{{name}}"),
                query: r#"max by (namespace, name) (rivven_cluster_partitions_under_replicated{namespace=~"$namespace",name=~"$cluster"})"#,
            },
            Panel {
                title: "Records of the largest topics",
                shows: Lines("short", "{{namespace}}/{{topic}}"),
                query: r#"topk(20, max by (namespace, topic) (rivven_topic_records{namespace=~"$namespace"}))"#,
            },
            Panel {
                title: "Backups",
                shows: Labels,
                query: r#"max by (namespace, name, phase) (rivven_operator_object_phase{kind="RivvenBackup",namespace=~"$namespace"})"#,
            },
            Panel {
                title: "Age of the newest record that is saved",
                shows: Lines("s", "{{namespace}}/{{name}}"),
                query: r#"time() - max by (namespace, name) (rivven_backup_recoverable_until_seconds{namespace=~"$namespace"})"#,
            },
            Panel {
                title: "Versions of the brokers",
                shows: Labels,
                query: r#"max by (namespace, name, pod, version) (rivven_info{namespace=~"$namespace",name=~"$cluster"})"#,
            },
        ],
    },
    Dashboard {
        file: "rivven-operator",
        title: "Rivven operator",
        of_clusters: false,
        panels: &[
            Panel {
                title: "Operators that lead",
                shows: Lines("short", "{{namespace}} {{pod}}"),
                query: "rivven_operator_leader",
            },
            Panel {
                title: "Versions of the operators",
                shows: Labels,
                query: "max by (namespace, pod, version) (rivven_operator_build_info)",
            },
            Panel {
                title: "Objects by phase",
                shows: Lines("short", "{{kind}} {{phase}}"),
                query: "count by (kind, phase) (rivven_operator_object_phase)",
            },
            Panel {
                title: "What objects wait for",
                shows: Lines("short", "{{kind}} {{reason}}"),
                query: "count by (kind, reason) (rivven_operator_blocked)",
            },
            Panel {
                title: "Reconciles",
                shows: Lines("ops", "{{kind}} {{outcome}}"),
                query: "sum by (kind, outcome) (rate(rivven_operator_reconciles_total[$__rate_interval]))",
            },
            Panel {
                title: "Reconciles that failed",
                shows: Lines("ops", "{{kind}} {{category}}"),
                query: "sum by (kind, category) (rate(rivven_operator_reconcile_errors_total[$__rate_interval]))",
            },
            Panel {
                title: "99 % of reconciles take less than",
                shows: Lines("s", "{{kind}}"),
                query: "histogram_quantile(0.99, sum by (kind, le) (rate(rivven_operator_reconcile_duration_seconds_bucket[$__rate_interval])))",
            },
            Panel {
                title: "99 % of requests to brokers take less than",
                shows: Lines("s", "{{operation}}"),
                query: "histogram_quantile(0.99, sum by (operation, le) (rate(rivven_operator_broker_call_duration_seconds_bucket[$__rate_interval])))",
            },
            Panel {
                title: "Requests to brokers",
                shows: Lines("reqps", "{{operation}} {{outcome}}"),
                query: "sum by (operation, outcome) (rate(rivven_operator_broker_calls_total[$__rate_interval]))",
            },
            Panel {
                title: "Steps",
                shows: Lines("ops", "{{kind}} {{step}} {{outcome}}"),
                query: "sum by (kind, step, outcome) (rate(rivven_operator_steps_total[$__rate_interval]))",
            },
            Panel {
                title: "What the operator cannot read",
                shows: Labels,
                query: "max by (namespace, kind) (rivven_operator_blind)",
            },
        ],
    },
];

const SOURCE: &str = "${datasource}";

impl Dashboard {
    /// The dashboard in Grafana's format.
    pub fn json(&self) -> String {
        let source = json!({ "type": "prometheus", "uid": SOURCE });
        let variable = |name: &str, metric: &str, label: &str| {
            let query = format!("label_values({metric}, {label})");
            json!({
                "name": name, "type": "query", "datasource": source, "query": query, "definition": query,
                "refresh": 2, "sort": 1, "multi": true, "includeAll": true, "allValue": ".*",
                "current": { "text": ["All"], "value": ["$__all"] },
            })
        };
        let mut variables =
            vec![json!({ "name": "datasource", "type": "datasource", "query": "prometheus" })];
        if self.of_clusters {
            let clusters = r#"rivven_operator_object_phase{kind="RivvenCluster"}"#;
            let chosen =
                r#"rivven_operator_object_phase{kind="RivvenCluster",namespace=~"$namespace"}"#;
            variables.extend([
                variable("namespace", clusters, "namespace"),
                variable("cluster", chosen, "name"),
            ]);
        }
        let panels: Vec<Value> = self
            .panels
            .iter()
            .enumerate()
            .map(|(index, panel)| panel.json(index))
            .collect();
        let dashboard = json!({
            "uid": self.file, "title": self.title, "tags": ["rivven"], "schemaVersion": 39, "editable": true,
            "refresh": "1m", "time": { "from": "now-6h", "to": "now" },
            "templating": { "list": variables }, "panels": panels,
        });
        format!("{dashboard:#}\n")
    }
}

impl Panel {
    /// The panel in Grafana's format. A row has two panels.
    fn json(&self, index: usize) -> Value {
        let place = json!({ "x": index % 2 * 12, "y": index / 2 * 8, "w": 12, "h": 8 });
        let source = json!({ "type": "prometheus", "uid": SOURCE });
        let mut panel =
            json!({ "id": index + 1, "title": self.title, "gridPos": place, "datasource": source });
        let target = json!({ "refId": "A", "datasource": source, "expr": self.query });
        match self.shows {
            Lines(unit, legend) => {
                panel["type"] = json!("timeseries");
                panel["fieldConfig"] =
                    json!({ "defaults": { "unit": unit, "min": 0 }, "overrides": [] });
                panel["targets"] = json!([target]);
                panel["targets"][0]["legendFormat"] = json!(legend);
            }
            Labels => {
                panel["type"] = json!("table");
                panel["targets"] = json!([target]);
                panel["targets"][0]["format"] = json!("table");
                panel["targets"][0]["instant"] = json!(true);
                let hidden = json!({ "excludeByName": { "Time": true, "Value": true } });
                panel["transformations"] = json!([{ "id": "organize", "options": hidden }]);
            }
        }
        panel
    }
}

/// The queries of all panels, as Grafana sends them when "All" is selected.
pub fn queries() -> impl Iterator<Item = String> {
    DASHBOARDS
        .iter()
        .flat_map(|dashboard| dashboard.panels)
        .map(|panel| {
            let chosen = panel
                .query
                .replace("$namespace", ".*")
                .replace("$cluster", ".*");
            chosen.replace("$__rate_interval", "5m")
        })
}

/// Sample series of the operator and the brokers, generated from the table of metrics.
pub fn series() -> Vec<String> {
    let labels = |labels: &[&str], kind: &str| {
        let value = |label: &&str| {
            if *label == "kind" {
                format!("kind=\"{kind}\"")
            } else {
                format!("{label}=\"a\"")
            }
        };
        let all: Vec<String> = labels
            .iter()
            .filter(|label| **label != "label_*")
            .map(value)
            .collect();
        if all.is_empty() {
            String::new()
        } else {
            format!("{{{}}}", all.join(","))
        }
    };
    let mut series = Vec::new();
    for metric in METRICS {
        let kinds: &[&str] = if metric.labels.contains(&"kind") {
            &[
                "RivvenBackup",
                "RivvenCluster",
                "RivvenConnect",
                "RivvenTopic",
            ]
        } else {
            &[""]
        };
        for kind in kinds {
            let name = metric.name;
            match metric.kind {
                "histogram" => {
                    let labels = labels(&[metric.labels, &["le"]].concat(), kind);
                    series.extend(["1", "+Inf"].map(|le| {
                        format!(
                            "{name}_bucket{} 0+1",
                            labels.replace("le=\"a\"", &format!("le=\"{le}\""))
                        )
                    }));
                }
                "counter" => series.push(format!("{name}{} 0+1", labels(metric.labels, kind))),
                _ => series.push(format!("{name}{} 1", labels(metric.labels, kind))),
            }
        }
    }
    series.extend(
        OF_BROKERS
            .iter()
            .map(|(name, known)| format!("{name}{} 1", labels(known, ""))),
    );
    series
}

/// The metrics in a query that neither the operator, the brokers nor the sources' comparisons export.
pub fn unknown(query: &str) -> Vec<&str> {
    let words = query.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let is_known = |word: &str| {
        let histogram = word.strip_suffix("_bucket").unwrap_or(word);
        let ours = METRICS.iter().any(|metric| {
            metric.name == word || (metric.name == histogram && metric.kind == "histogram")
        });
        let of_sources = word
            .strip_prefix("rivven_connect_source_verify_")
            .is_some_and(|name| {
                include_str!("../../crates/worker/src/metrics.rs")
                    .contains(&format!("{:?}", name.trim_end_matches("_total")))
            });
        ours || of_sources || OF_BROKERS.iter().any(|(name, _)| *name == word)
    };
    words
        .filter(|word| word.starts_with("rivven_") && !is_known(word))
        .collect()
}
