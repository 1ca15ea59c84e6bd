//! Dashboards in Grafana's format, with its built-in panels only.

use rivven_fsm::Phase;
use rivven_fsm::cluster::canary;
use serde_json::{Value, json};

use super::rates;
use crate::queries::expand;

pub struct Dashboard {
    /// The file name. It is also the dashboard's uid, which must not change because links use it.
    pub file: &'static str,
    pub title: &'static str,
    /// The dashboard has selectors for namespaces and clusters.
    pub of_clusters: bool,
    pub rows: &'static [Row],
}

/// The panels that answer one question.
pub struct Row {
    pub title: &'static str,
    pub is_open: bool,
    pub panels: &'static [Panel],
}

pub struct Panel {
    pub title: &'static str,
    pub shows: Shows,
    /// `$chosen` selects the series of the chosen clusters, and `$member` the objects that belong to them.
    /// `$no_canary` leaves out the operator's own topic. For `$rate_from_zero`, see [`rates`].
    pub query: &'static str,
}

/// How a panel displays the result of its query.
pub enum Shows {
    /// A time series, with its unit and its legend.
    Lines(&'static str, &'static str),
    /// Numbers of things in each state, with a legend. They are stacked, because equal numbers would cover each other.
    Counts(&'static str),
    /// The seconds until something fails, with a legend. A logarithmic axis keeps an hour readable beside a month.
    TimeLeft(&'static str),
    /// The current labels of each series.
    Labels,
    /// A bar for the times at which each series exists, with its legend.
    Timeline(&'static str),
}

use Shows::{Counts, Labels, Lines, TimeLeft, Timeline};

/// The size of a panel in Grafana's grid, which has room for two side by side.
const WIDTH: usize = 12;
const HEIGHT: usize = 8;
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
        let mut panels = Vec::new();
        let mut top = 0;
        for row in self.rows {
            panels.extend(row.json(top));
            top += 1 + row.panels.len().div_ceil(2) * HEIGHT;
        }
        let dashboard = json!({
            "uid": self.file, "title": self.title, "tags": ["rivven"], "schemaVersion": 39, "editable": true,
            "refresh": "1m", "time": { "from": "now-6h", "to": "now" },
            "templating": { "list": variables }, "panels": panels,
        });
        format!("{dashboard:#}\n")
    }
}

impl Row {
    /// The panels of an open row follow it, and those of a collapsed one are inside it.
    fn json(&self, top: usize) -> Vec<Value> {
        let panels = self
            .panels
            .iter()
            .enumerate()
            .map(|(index, panel)| panel.json(top + 1, index));
        let mut row = json!({
            "id": top + 1, "type": "row", "title": self.title, "collapsed": !self.is_open, "panels": [],
            "gridPos": { "x": 0, "y": top, "w": 2 * WIDTH, "h": 1 },
        });
        if self.is_open {
            return [row].into_iter().chain(panels).collect();
        }
        row["panels"] = panels.collect();
        vec![row]
    }
}

impl Panel {
    /// The query with only Grafana's variables left.
    pub fn expression(&self) -> String {
        rates::expand(&expand(self.query))
            .replace(
                "$no_canary",
                &format!(r#"topic!~"{}""#, canary::topic(".*")),
            )
            .replace("$chosen", r#"namespace=~"$namespace",name=~"$cluster""#)
            .replace(
                "$member",
                r#"cluster_namespace=~"$namespace",cluster_name=~"$cluster""#,
            )
    }

    fn json(&self, top: usize, index: usize) -> Value {
        let place = json!({ "x": index % 2 * WIDTH, "y": top + index / 2 * HEIGHT, "w": WIDTH, "h": HEIGHT });
        let source = json!({ "type": "prometheus", "uid": SOURCE });
        let mut panel = json!({ "id": top + index + 1, "title": self.title, "gridPos": place, "datasource": source });
        panel["targets"] =
            json!([{ "refId": "A", "datasource": source, "expr": self.expression() }]);
        let mut draw = |kind: &str, legend: &str, defaults: Value| {
            panel["type"] = json!(kind);
            panel["fieldConfig"] = json!({ "defaults": defaults, "overrides": colours(legend) });
            panel["targets"][0]["legendFormat"] = json!(legend);
        };
        match self.shows {
            Lines(unit, legend) => draw("timeseries", legend, json!({ "unit": unit, "min": 0 })),
            Counts(legend) => {
                let stacked = json!({ "stacking": { "mode": "normal", "group": "A" }, "fillOpacity": 50, "lineInterpolation": "stepAfter" });
                let defaults =
                    json!({ "unit": "short", "min": 0, "decimals": 0, "custom": stacked });
                draw("timeseries", legend, defaults);
            }
            TimeLeft(legend) => {
                let axis = json!({ "scaleDistribution": { "type": "log", "log": 10 } });
                draw("timeseries", legend, json!({ "unit": "s", "custom": axis }));
                panel["options"] = json!({ "legend": { "showLegend": true, "displayMode": "list", "placement": "bottom", "calcs": ["lastNotNull"] } });
            }
            Timeline(legend) => {
                let defaults = json!({ "color": { "mode": "palette-classic" } });
                draw("state-timeline", legend, defaults);
                panel["options"] = json!({ "mergeValues": true, "showValue": "never", "legend": { "showLegend": false } });
            }
            Labels => {
                panel["type"] = json!("table");
                panel["targets"][0]["format"] = json!("table");
                panel["targets"][0]["instant"] = json!(true);
                let hidden = json!({ "excludeByName": { "Time": true, "Value": true } });
                panel["transformations"] = json!([{ "id": "organize", "options": hidden }]);
            }
        }
        panel
    }
}

/// Gives each series the colour of the phase in its legend. Grafana would colour them by their position.
fn colours(legend: &str) -> Vec<Value> {
    if !legend.contains("{{phase}}") {
        return Vec::new();
    }
    let of_phase = |phase| {
        json!({
            // The names of objects have no capitals, so none can match.
            "matcher": { "id": "byRegexp", "options": format!(r"/\b{phase}\b/") },
            "properties": [{ "id": "color", "value": { "mode": "fixed", "fixedColor": colour(phase) } }],
        })
    };
    Phase::ALL.map(of_phase).into()
}

const fn colour(phase: Phase) -> &'static str {
    match phase {
        Phase::Pending => "yellow",
        Phase::Provisioning => "super-light-blue",
        Phase::Ready => "green",
        Phase::Scaling => "dark-blue",
        Phase::Upgrading => "purple",
        Phase::Degraded => "red",
        Phase::Terminating => "gray",
    }
}
