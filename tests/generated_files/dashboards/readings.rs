//! What panels must show for given series. `promtool test rules` checks it.

use super::checks::as_sent;
use super::table::DASHBOARDS;

/// The minute at which the panels are read. Their rates cover the five minutes before it. It is a full hour,
/// because promtool loads samples only up to its last evaluation of the rules.
pub const READ_AT: u32 = 60;

pub struct Reading {
    pub name: &'static str,
    /// The start of the panel's title.
    panel: &'static str,
    /// Each series with its values, one for each minute.
    pub series: &'static [&'static str],
    /// The labels and the value of every line.
    pub lines: &'static [(&'static str, f64)],
}

impl Reading {
    pub fn query(&self) -> String {
        let rows = DASHBOARDS.iter().flat_map(|it| it.rows);
        let mut panels = rows.flat_map(|it| it.panels);
        let panel = panels.find(|it| it.title.starts_with(self.panel));
        // Without its panel the query is empty, which promtool refuses.
        panel.map_or_else(String::new, |it| as_sent(&it.expression(), ".*"))
    }
}

const SCRAPED: &str = "rivven_proxy_connections 1x60";

pub const READINGS: &[Reading] = &[
    Reading {
        name: "the first records of a topic are shown for one interval, and those of the canary never",
        panel: "Records written",
        series: &[
            SCRAPED,
            r#"rivven_proxy_records_in_total{topic="new"} _x58 300x2"#,
            r#"rivven_proxy_records_in_total{topic="earlier"} _x52 300x8"#,
            r#"rivven_proxy_records_in_total{topic="steady"} 9000+120x60"#,
            r#"rivven_proxy_records_in_total{topic="rivven-operator-canary-1"} 0+1x60"#,
        ],
        lines: &[
            (r#"topic="new""#, 1.0),
            (r#"topic="earlier""#, 0.0),
            (r#"topic="steady""#, 2.0),
        ],
    },
    Reading {
        name: "neither a gap in the scrapes nor a second monitor shows old records as a burst",
        panel: "Records written",
        series: &[
            r#"rivven_proxy_connections{job="first"} 1 stale _x55 1x3"#,
            r#"rivven_proxy_records_in_total{job="first",topic="old"} 9000 stale _x55 9000x3"#,
            r#"rivven_proxy_connections{job="second"} _x59 1 1"#,
            r#"rivven_proxy_records_in_total{job="second",topic="old"} _x59 9000 9000"#,
        ],
        lines: &[(r#"topic="old""#, 0.0)],
    },
    Reading {
        name: "only the failures that have happened are shown",
        panel: "Requests that failed",
        series: &[
            SCRAPED,
            r#"rivven_proxy_operations_total{outcome="denied"} 0+60x60"#,
            r#"rivven_proxy_operations_total{outcome="invalid"} 0x60"#,
        ],
        lines: &[(r#"outcome="denied""#, 1.0)],
    },
    Reading {
        name: "the first failed steps are shown",
        panel: "Steps",
        series: &[
            "rivven_operator_leader 1x60",
            r#"rivven_operator_steps_total{outcome="failed"} _x58 300x2"#,
        ],
        lines: &[(r#"outcome="failed""#, 1.0)],
    },
    Reading {
        name: "an idle operation puts no NaN beside the line of a busy one",
        panel: "99 % of writes",
        series: &[
            r#"rivven_proxy_operation_duration_seconds_bucket{operation="Publish",le="1"} 1x60"#,
            r#"rivven_proxy_operation_duration_seconds_bucket{operation="Publish",le="+Inf"} 1x60"#,
            r#"rivven_proxy_operation_duration_seconds_bucket{operation="PublishBatch",le="1"} 0+60x60"#,
            r#"rivven_proxy_operation_duration_seconds_bucket{operation="PublishBatch",le="+Inf"} 0+60x60"#,
        ],
        lines: &[(r#"operation="PublishBatch""#, 0.99)],
    },
    Reading {
        name: "a full disk and an idle one stay on the logarithmic axis",
        panel: "Time until full",
        series: &[
            r#"rivven_operator_object_phase{kind="RivvenCluster"} 1x60"#,
            r#"rivven_broker_volume_writable_bytes{broker="0"} 0x60"#,
            r#"rivven_broker_volume_writable_bytes{broker="1"} 1000000x60"#,
        ],
        lines: &[(r#"broker="0""#, 60.0), (r#"broker="1""#, 30.0 * 86400.0)],
    },
    Reading {
        name: "an idle continuous backup shows its delay, and a scheduled one its age",
        panel: "Time for which records may be unsaved",
        series: &[
            r#"rivven_operator_object_cluster{kind="RivvenBackup",name="idle"} 1x60"#,
            r#"rivven_backup_recoverable_until_seconds{name="idle"} 600x60"#,
            r#"rivven_backup_behind_seconds{name="idle"} 4x60"#,
            r#"rivven_operator_object_cluster{kind="RivvenBackup",name="scheduled"} 1x60"#,
            r#"rivven_backup_recoverable_until_seconds{name="scheduled"} 600x60"#,
        ],
        lines: &[(r#"name="idle""#, 4.0), (r#"name="scheduled""#, 3000.0)],
    },
];
