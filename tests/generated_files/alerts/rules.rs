//! Turns the table of alerts into Prometheus' rules.

use std::collections::BTreeSet;
use std::fmt::Write;

use rivven_fsm::Kind;
use rivven_fsm::status::Severity;

use super::alert::{Alert, Scope, Trigger};
use super::promtool::{NOTE, quoted};
use super::table::{OF_CLUSTERS, OF_OPERATOR};
use crate::queries::expand;

const OBJECT: &str = "kind, namespace, name";
/// The recorded series of the objects in whose cluster a specific alert fires.
const EXPLAINED: &str = "object:rivven_cluster_alerting:max";
/// The minutes of a recovery, or without a scrape, that start no timer again.
const SHORT_GAP: u32 = 2;
/// The same for alerts that wait at least three times as long.
const LONG_GAP: u32 = 5;

pub fn all() -> impl Iterator<Item = &'static Alert> + Clone {
    OF_CLUSTERS.iter().chain(OF_OPERATOR)
}

pub fn file() -> String {
    let (general, specific): (Vec<_>, Vec<_>) = OF_CLUSTERS
        .iter()
        .partition(|it| it.scope == Scope::General);
    // A group's rules run in order, so a general alert sees a specific one in the evaluation in which that fires.
    format!(
        "{NOTE}groups:\n  - name: rivven-clusters\n    rules:\n{}      - record: {EXPLAINED}\n        expr: {}\n{}  - name: rivven-operator\n    rules:\n{}",
        rules(specific),
        quoted(&explained()),
        rules(general),
        rules(OF_OPERATOR),
    )
}

fn rules<'a>(alerts: impl IntoIterator<Item = &'a Alert>) -> String {
    let mut text = String::new();
    for alert in alerts {
        let minutes = if has_own_timer(alert) {
            0
        } else {
            alert.minutes
        };
        let _ = writeln!(
            text,
            "      - alert: {}\n        expr: {}\n        for: {minutes}m\n        labels:\n          severity: {}\n        annotations:",
            alert.name,
            quoted(&expression(alert)),
            alert.severity_label(),
        );
        for (name, value) in alert.annotations() {
            let _ = writeln!(text, "          {name}: {}", quoted(&value));
        }
    }
    text
}

/// Whether the expression measures the time itself. `for` would start again when the label `reason` changes, or
/// when a silence ends.
fn has_own_timer(alert: &Alert) -> bool {
    alert.minutes > 0 && (alert.scope == Scope::General || alert.by.contains("reason"))
}

fn expression(alert: &Alert) -> String {
    let Alert { minutes, by, .. } = *alert;
    let gap = if minutes >= 3 * LONG_GAP {
        LONG_GAP
    } else {
        SHORT_GAP
    };
    let recently = |query: &str| format!("max_over_time(({query})[{gap}m:15s])");
    let mut query = fault(alert);
    if has_own_timer(alert) {
        let of_object = recently(&format!("max by ({OBJECT}) ({query})"));
        query = format!(
            "({query}) and on ({OBJECT}) count_over_time({of_object}[{minutes}m:1m]) >= {minutes}"
        );
    }
    query = recently(&query);
    if alert.scope == Scope::General {
        // After a repair, the silence must last as long as this alert remembers the fault.
        query = format!("{query} unless on ({OBJECT}) max_over_time({EXPLAINED}[{LONG_GAP}m])");
    }
    if matches!(alert.when, Trigger::OtherReasons) {
        // Thousands of topics can have one fault. `object` keeps their series distinct until they are merged.
        query = format!(
            r#"label_replace(label_join({query}, "object", "", "name"), "name", "*", "kind", "RivvenTopic")"#
        );
    }
    if by == "namespace" {
        // Its value is the number of objects.
        return format!("count by ({by}) (max by ({OBJECT}) ({query}))");
    }
    format!("max by ({by}) ({query})")
}

/// The query that returns a series at each moment at which the fault is seen.
pub fn fault(alert: &Alert) -> String {
    let (kind, reasons) = (alert.kind(), reasons_of(&[alert]));
    match alert.when {
        Trigger::Reasons(_) => {
            format!(r#"rivven_operator_condition{{kind="{kind}",reason=~"{reasons}"}}"#)
        }
        Trigger::StatusReason(_) => {
            format!(r#"rivven_operator_reason{{kind="{kind}",reason="{reasons}"}}"#)
        }
        Trigger::Conditions(_) => conditions_of(&[alert]),
        Trigger::OtherReasons => other_reasons(alert),
        Trigger::Query { expr, .. } => expand(expr),
    }
}

/// Selects by the label that the operator takes from the table of reasons, so a new reason needs no new rule.
fn other_reasons(alert: &Alert) -> String {
    let others: Vec<_> = all().filter(|it| it.severity >= alert.severity).collect();
    let mut query = format!(
        r#"rivven_operator_reason{{severity="{}",reason!~"{}"}} unless on ({OBJECT}, reason) {}"#,
        alert.severity_label(),
        reasons_of(&others),
        conditions_of(&others),
    );
    if alert.scope == Scope::General {
        // These phases have their own warnings.
        let unready = r#"rivven_operator_object_phase{kind!="RivvenRestore",phase=~"Pending|Provisioning|Degraded"}"#;
        let _ = write!(query, " unless on ({OBJECT}) {unready}");
    }
    query
}

fn reasons_of(alerts: &[&Alert]) -> String {
    any_of(
        alerts
            .iter()
            .flat_map(|it| it.reasons())
            .map(|it| it.as_str()),
    )
}

fn conditions_of(alerts: &[&Alert]) -> String {
    let types = any_of(
        alerts
            .iter()
            .flat_map(|it| it.conditions())
            .map(|it| it.as_str()),
    );
    format!(r#"rivven_operator_condition{{type=~"{types}"}}"#)
}

/// Reads `ALERTS`, so that an alert which the user has excluded silences nothing.
fn explained() -> String {
    let members = |selector: &str| {
        format!("max_over_time(rivven_operator_object_cluster{selector}[{LONG_GAP}m])")
    };
    let scopes = Kind::ALL
        .map(Scope::Specific)
        .into_iter()
        .chain([Scope::AnyKind]);
    let alerting = scopes.filter_map(|scope| {
        let alerts = all().filter(|it| it.scope == scope && it.severity >= Severity::Warning);
        let names = Some(any_of(alerts.map(|it| it.name))).filter(|it| !it.is_empty())?;
        let (objects, labels) = match scope {
            Scope::Specific(kind) => (members(&format!(r#"{{kind="{kind}"}}"#)), "namespace, name"),
            _ => (members(""), OBJECT),
        };
        Some(format!(
            r#"{objects} and on ({labels}) ALERTS{{alertstate="firing",alertname=~"{names}"}}"#
        ))
    });
    format!(
        "max by ({OBJECT}) ({} and on (cluster_namespace, cluster_name) ({}))",
        members(""),
        alerting.collect::<Vec<_>>().join(" or ")
    )
}

fn any_of<'a>(names: impl Iterator<Item = &'a str>) -> String {
    Vec::from_iter(names.collect::<BTreeSet<_>>()).join("|")
}

#[test]
fn an_alert_has_the_severity_of_its_reasons_and_no_critical_one_is_silenced() {
    for alert in all() {
        for reason in alert.reasons() {
            assert_eq!(
                reason.severity(),
                alert.severity,
                "{reason} in {}",
                alert.name
            );
        }
        let is_general = alert.scope == Scope::General;
        assert!(
            !is_general || alert.severity < Severity::Critical,
            "{}",
            alert.name
        );
    }
}
