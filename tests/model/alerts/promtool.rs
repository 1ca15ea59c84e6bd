//! Has promtool evaluate the shipped rules on recordings.

use std::collections::BTreeMap;
use std::fmt;
use std::process::Command;
use std::sync::LazyLock;

use rivven_test_support::process::program;
use serde_json::{Value, json};

use crate::parallel;

const FILE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../deploy/monitoring/rules.yaml"
);
pub static RULES: LazyLock<String> = LazyLock::new(|| std::fs::read_to_string(FILE).unwrap());

/// How many recordings one evaluation takes, each in a namespace of its own. That is much faster than one by one.
const BATCH: usize = 8;
const LEADER: &str = "rivven_operator_leader";

/// Each series of a recording, with its value in each minute.
pub type Series<'a> = BTreeMap<&'a str, Vec<Option<&'a str>>>;

/// An alert that has fired.
pub struct Fired {
    pub name: String,
    pub severity: String,
    /// The labels that say what it is about, without its reason, which can change while it fires.
    pub about: String,
    /// The first and the last minute in which it has fired, and the number of all such minutes.
    pub first: usize,
    pub last: usize,
    pub minutes: usize,
}

impl fmt::Debug for Fired {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, about, .. } = self;
        write!(
            f,
            "{name} ({about}) from minute {} to {}",
            self.first, self.last
        )
    }
}

/// Returns the value of a label in the text of a series.
pub fn label<'a>(series: &'a str, name: &str) -> Option<&'a str> {
    let mut pairs = series.split(['{', ',']).map(str::trim_start);
    let value = pairs.find_map(|pair| pair.strip_prefix(name)?.strip_prefix("=\""));
    value?.split('"').next()
}

/// Returns the alerts of one recording, in the order in which they have begun.
pub fn evaluate(recording: &Series<'_>) -> Vec<Fired> {
    let series = recording.iter().map(|(name, values)| input(name, values));
    let fired = run(&series.collect::<Vec<_>>(), recording[LEADER].len());
    let fired = fired.expect("too many samples").into_iter();
    fired.map(|(_, alert)| alert).collect()
}

/// Like [`evaluate`], for many recordings of one length. It leaves out the operator's counters of errors, which have
/// no namespace that could tell the recordings apart.
pub fn evaluate_all(recordings: &[Series<'_>]) -> Vec<Vec<Fired>> {
    let batches = recordings.chunks(BATCH).collect::<Vec<_>>();
    let fired = parallel::map(&batches, |batch| evaluate_together(batch));
    fired.into_iter().flatten().collect()
}

fn evaluate_together(batch: &[Series<'_>]) -> Vec<Vec<Fired>> {
    let leader = &batch[0][LEADER];
    let mut series = vec![input(LEADER, leader)];
    for (number, recording) in batch.iter().enumerate() {
        for (name, values) in recording {
            if label(name, "namespace").is_some() {
                let name = name.replace("\"default\"", &format!("\"{number}\""));
                series.push(input(&name, values));
            }
        }
    }
    let Some(alerts) = run(&series, leader.len()) else {
        assert!(batch.len() > 1, "too many samples");
        let halves = batch.chunks(batch.len().div_ceil(2));
        return halves.flat_map(evaluate_together).collect();
    };
    let mut fired = batch.iter().map(|_| Vec::new()).collect::<Vec<_>>();
    for (namespace, alert) in alerts {
        fired[namespace.parse::<usize>().unwrap()].push(alert);
    }
    fired
}

/// Prometheus marks a series as stale when a scrape no longer has it.
fn input(series: &str, values: &[Option<&str>]) -> Value {
    let before = std::iter::once(&None).chain(values);
    let values = values.iter().zip(before).map(|pair| match pair {
        (Some(value), _) => *value,
        (None, Some(_)) => "stale",
        (None, None) => "_",
    });
    json!({ "series": series, "values": values.collect::<Vec<_>>().join(" ") })
}

/// Returns each alert with its namespace, or `None` if a query needs more than the 10,000 samples that promtool allows.
fn run(series: &[Value], minutes: usize) -> Option<Vec<(String, Fired)>> {
    let firing = r#"timestamp(max without (reason) (ALERTS{alertstate="firing"}) or vector(0))"#;
    let figures = [("min", 60), ("max", 60), ("count", 1)].map(|(figure, unit)| {
        let query = format!("{figure}_over_time({firing}[{minutes}m:1m]) / {unit}");
        format!(r#"label_replace({query}, "figure", "{figure}", "", "")"#)
    });
    // promtool prints a result only if it differs from the expected one, so this expects none.
    let query = json!({ "expr": figures.join(" or "), "eval_time": format!("{}m", minutes - 1) });
    let test = json!({ "interval": "1m", "input_series": series, "promql_expr_test": [query] });
    let tests = json!({ "rule_files": [FILE], "evaluation_interval": "1m", "tests": [test] });
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, tests.to_string()).unwrap();

    let mut promtool = Command::new(program("RIVVEN_PROMTOOL", "prometheus/usr/bin/promtool"));
    let output = promtool.args(["test", "rules"]).arg(file.path()).output();
    let output = output.unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    if printed.contains("too many samples") {
        return None;
    }
    let Some((_, samples)) = printed.split_once("got:") else {
        panic!("{printed}");
    };
    Some(parse(samples.lines().next().unwrap()))
}

fn parse(samples: &str) -> Vec<(String, Fired)> {
    let mut figures = BTreeMap::<_, BTreeMap<_, usize>>::new();
    for (labels, value) in samples.split('{').filter_map(|it| it.split_once('}')) {
        let of = |name| label(labels, name).unwrap_or_default();
        let alert = [
            "alertname",
            "severity",
            "namespace",
            "kind",
            "name",
            "group",
        ]
        .map(of);
        // Without an alert, there is only the `vector(0)` of the query.
        if !alert[0].is_empty() {
            let value: f64 = value.trim_matches([' ', ',']).parse().unwrap();
            let value = format!("{value:.0}").parse().unwrap();
            figures
                .entry(alert)
                .or_default()
                .insert(of("figure"), value);
        }
    }
    let mut all = Vec::new();
    for ([name, severity, namespace, about @ ..], figures) in figures {
        let alert = Fired {
            name: name.to_owned(),
            severity: severity.to_owned(),
            about: about.join(" ").trim().to_owned(),
            first: figures["min"],
            last: figures["max"],
            minutes: figures["count"],
        };
        all.push((namespace.to_owned(), alert));
    }
    all.sort_by_key(|(_, alert)| alert.first);
    all
}
