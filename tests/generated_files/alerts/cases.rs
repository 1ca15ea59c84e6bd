//! A firing and a silent case for each alert, and the cases for the queries of the dashboards.

use std::fmt::Write;

use rivven_fsm::status::{ConditionStatus, ConditionType};

use super::alert::{Alert, Trigger};
use super::promtool::{self, expect, expect_values, header, labels, quoted};
use super::table;
use crate::dashboards::checks;
use crate::dashboards::readings::{READ_AT, READINGS};

/// The minute at which the cases are evaluated: later than any alert waits.
const SEEN_AT: u32 = 120;

/// The series for which an alert fires, and those for which it is silent.
pub fn series(alert: &Alert) -> [Vec<String>; 2] {
    let object = format!(r#"kind="{}",namespace="a",name="x""#, alert.kind());
    let condition = |kind: ConditionType, reason: &str| {
        let status = ConditionStatus::from(kind.healthy() == Some(ConditionStatus::False));
        let (kind, status) = (kind.as_str(), status.as_str());
        vec![format!(
            r#"rivven_operator_condition{{{object},type="{kind}",status="{status}",reason="{reason}"}} 1"#
        )]
    };
    let severity = alert.severity_label();
    let reason = |reason: &str| {
        vec![format!(
            r#"rivven_operator_reason{{{object},reason="{reason}",severity="{severity}"}} 1"#
        )]
    };
    let restarting = condition(ConditionType::Ready, "BrokerRestarting");
    match alert.when {
        Trigger::Reasons(all) => [condition(ConditionType::Ready, all[0].as_str()), restarting],
        Trigger::Conditions(all) => [condition(all[0], "NewReason"), restarting],
        Trigger::StatusReason(own) => [reason(own.as_str()), reason("NewReason")],
        Trigger::OtherReasons => {
            let with_own_alerts = [
                reason("RecordsGone"),
                reason("NewReason"),
                condition(ConditionType::VolumeIntact, "NewReason"),
            ];
            [reason("NewReason"), with_own_alerts.concat()]
        }
        Trigger::Query { fires, silent, .. } => {
            [fires, silent].map(|all| all.iter().map(ToString::to_string).collect())
        }
    }
}

pub fn file() -> String {
    // Only the state at `SEEN_AT` is checked, and each evaluation runs every rule for every case.
    let mut text = header("1h");
    for alert in table::all() {
        let [fires, silent] = series(alert);
        for (outcome, series) in [("is silent", &silent), ("fires", &fires)] {
            case(&mut text, &format!("{} {outcome}", alert.name), series);
            let _ = writeln!(
                text,
                "    alert_rule_test:\n      - alertname: {}\n        eval_time: {SEEN_AT}m",
                alert.name
            );
        }
        expect_alert(&mut text, alert, &fires[0]);
    }
    case(
        &mut text,
        "every panel has data, and only of the chosen cluster",
        &checks::series(),
    );
    text.push_str("    promql_expr_test:\n");
    for (query, of_another) in checks::queries("a").zip(checks::queries("another")) {
        expect(
            &mut text,
            &format!("group({query})"),
            SEEN_AT,
            &[String::new()],
        );
        if of_another != query {
            expect(&mut text, &of_another, SEEN_AT, &[]);
        }
    }
    for reading in READINGS {
        let series: Vec<_> = reading.series.iter().map(ToString::to_string).collect();
        promtool::case(&mut text, reading.name, &series);
        text.push_str("    promql_expr_test:\n");
        expect_values(&mut text, &reading.query(), READ_AT, reading.lines);
    }
    text
}

/// Continues the last value of each series, or its steps, up to [`SEEN_AT`].
fn case(text: &mut String, name: &str, series: &[String]) {
    let continued: Vec<_> = series.iter().map(|it| format!("{it}x{SEEN_AT}")).collect();
    promtool::case(text, name, &continued);
}

fn expect_alert(text: &mut String, alert: &Alert, series: &str) {
    let mut labels = labels(series);
    labels.retain(|(name, _)| alert.by.split(", ").any(|it| it == *name));
    labels.extend(alert.fixed_labels());
    text.push_str("        exp_alerts:\n          - exp_labels:\n");
    for (name, value) in &labels {
        let _ = writeln!(text, "              {name}: {}", quoted(value));
    }
    text.push_str("            exp_annotations:\n");
    for (name, template) in alert.annotations() {
        let expanded = labels.iter().fold(template, |text, (name, value)| {
            text.replace(&format!("{{{{ $labels.{name} }}}}"), value)
        });
        let _ = writeln!(text, "              {name}: {}", quoted(&expanded));
    }
}
