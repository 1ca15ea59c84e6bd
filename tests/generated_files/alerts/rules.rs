//! Turns the tables of alerts and of silences into Prometheus' rules.

use std::fmt::Write;

use rivven_fsm::Kind;
use rivven_fsm::status::{Reason, Severity};

use super::alert::{Alert, OPERATOR_NAMESPACE, Scope, Trigger};
use super::faults::{OBJECT, any_of, fault};
use super::promtool::{NOTE, quoted};
use super::silences::{CAUSES, Cause, Report, SAME_FAULT, causes_of, disk_alerts_above};
use super::table::{OF_CLUSTERS, OF_OPERATOR, all};

/// The recorded series of the objects in whose cluster there is a [`Cause`].
const AFFECTED: &str = "object:rivven_cluster_alerting:max";
/// The recorded series of the reasons that a specific alert reports or causes.
const EXPLAINED: &str = "reason:rivven_explained:max";
/// The recorded series that exists while no operator is active.
const NO_OPERATOR: &str = ":rivven_operator_absent:max";
/// Selects the series about the operator itself. The chart narrows it to its own release.
const OWN: &str = r#"namespace=~".*""#;
/// The series that say what is wrong with an object.
const REPORTS: &str = r#"__name__=~"rivven_operator_(blocked|condition|reason)""#;
/// The minutes of a recovery, or without a scrape, that start no timer again.
const SHORT_GAP: u32 = 2;
/// The same for alerts that wait at least three times as long.
const LONG_GAP: u32 = 5;
/// The minutes for which a silence outlasts its cause, because a timer in an expression remembers a fault for
/// `LONG_GAP`, and an object needs a moment to recover.
const AFTER_CAUSE: u32 = LONG_GAP + SHORT_GAP;

/// A group's rules run in order, so each rule sees those that can silence it in the same evaluation.
pub fn file() -> String {
    let (general, mut specific): (Vec<_>, Vec<_>) = OF_CLUSTERS
        .iter()
        .partition(|it| it.scope == Scope::General);
    specific.sort_by_key(|it| disk_alerts_above(it.name).len());
    let (effects, others): (Vec<_>, Vec<_>) = specific
        .into_iter()
        .partition(|it| causes_of(it.name).next().is_some());
    let (successor, of_operator): (Vec<_>, Vec<_>) = OF_OPERATOR
        .iter()
        .partition(|it| it.scope == Scope::Successor);
    let no_operator = recently(&fault(successor[0]), SHORT_GAP);
    [
        format!("{NOTE}groups:\n  - name: rivven-clusters\n    rules:\n"),
        rules(others),
        CAUSES.iter().map(affected).collect(),
        rules(effects),
        record(EXPLAINED, &explained()),
        rules(general),
        record(NO_OPERATOR, &no_operator),
        format!("        labels:\n          namespace: {OPERATOR_NAMESPACE}\n"),
        rules(successor),
        "  - name: rivven-operator\n    rules:\n".to_owned(),
        rules(of_operator),
    ]
    .concat()
}

fn record(name: &str, query: &str) -> String {
    format!(
        "      - record: {}\n        expr: {}\n",
        quoted(name),
        quoted(query)
    )
}

fn rules(alerts: Vec<&Alert>) -> String {
    let mut text = String::new();
    for alert in alerts {
        let (query, minutes) = match alert.scope {
            Scope::Successor => (succession(alert), 0),
            _ if has_own_timer(alert) => (expression(alert), 0),
            _ => (expression(alert), alert.minutes),
        };
        let _ = writeln!(
            text,
            "      - alert: {}\n        expr: {}\n        for: {minutes}m\n        labels:",
            alert.name,
            quoted(&query),
        );
        for (name, value) in alert.fixed_labels() {
            let _ = writeln!(text, "          {name}: {value}");
        }
        text.push_str("        annotations:\n");
        for (name, value) in alert.annotations() {
            let _ = writeln!(text, "          {name}: {}", quoted(&value));
        }
    }
    text
}

/// Whether the expression measures the time itself. `for` would start again when the label `reason` changes, or
/// when a silence ends.
fn has_own_timer(alert: &Alert) -> bool {
    let is_silenced = alert.scope == Scope::General || !disk_alerts_above(alert.name).is_empty();
    alert.minutes > 0 && (is_silenced || alert.by.contains("reason"))
}

fn recently(query: &str, minutes: u32) -> String {
    format!("max_over_time(({query})[{minutes}m:15s])")
}

fn expression(alert: &Alert) -> String {
    let Alert { minutes, by, .. } = *alert;
    let gap = if minutes >= 3 * LONG_GAP {
        LONG_GAP
    } else {
        SHORT_GAP
    };
    let mut query = fault(alert);
    if has_own_timer(alert) {
        let subject = if by.contains("broker") { by } else { OBJECT };
        let of_subject = recently(&format!("max by ({subject}) ({query})"), gap);
        query = format!(
            "({query}) and on ({subject}) count_over_time({of_subject}[{minutes}m:1m]) >= {minutes}"
        );
    }
    query = recently(&query, gap);
    for silence in silences(alert) {
        let _ = write!(query, " unless {silence}");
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

fn firing<'a>(alerts: impl IntoIterator<Item = &'a str>) -> String {
    let names = any_of(alerts);
    format!(r#"ALERTS{{alertstate="firing",alertname=~"{names}"}}"#)
}

/// Returns the right side of an `unless` for each silence of an alert.
fn silences(alert: &Alert) -> Vec<String> {
    let Alert { name, by, .. } = *alert;
    let lasting = |series: &str| format!("max_over_time({series}[{AFTER_CAUSE}m])");
    let mut silences = Vec::new();
    if let [of_cluster, of_broker @ ..] = disk_alerts_above(name) {
        silences.push(format!("on (namespace, name) {}", firing([*of_cluster])));
        if !of_broker.is_empty() {
            silences.push(format!("on ({by}) {}", firing(of_broker.iter().copied())));
        }
    }
    let causes = any_of(causes_of(name).map(|it| it.name));
    if !causes.is_empty() {
        let kind = alert.kind();
        let mut affected = format!(r#"{AFFECTED}{{kind="{kind}",cause=~"{causes}"}}"#);
        if has_own_timer(alert) {
            affected = lasting(&affected);
        }
        silences.push(format!(
            r#"on (namespace, name) ({affected} unless on (namespace, name) ALERTS{{alertname="{name}"}})"#
        ));
    }
    if alert.scope == Scope::General {
        silences.push(if by.contains("reason") {
            format!("on ({OBJECT}, reason) {}", lasting(EXPLAINED))
        } else {
            let why_not_ready = lasting(&format!(r#"{EXPLAINED}{{type="Ready"}}"#));
            format!("on ({OBJECT}) {why_not_ready}")
        });
    }
    // A condition can have reasons of several severities.
    if alert.severity == Severity::Info && !alert.conditions().is_empty() && by.contains("reason") {
        let warning = firing(["RivvenNeedsAttention"]);
        silences.push(format!("on ({OBJECT}, reason) {warning}"));
    }
    silences
}

/// The rule that records the objects of each cluster in which there is this cause.
fn affected(cause: &Cause) -> String {
    let Cause { name, kind, .. } = cause;
    let members = |selector: &str| {
        format!("max_over_time(rivven_operator_object_cluster{selector}[{LONG_GAP}m])")
    };
    // An alert that is about one kind has no label `kind`.
    let mut alerts = format!(
        r#"ALERTS{{alertname=~"{}",kind=~"|{kind}"}}"#,
        any_of(cause.alerts.iter().copied())
    );
    if let Some(reason) = cause.needs_attention {
        let _ = write!(
            alerts,
            r#" or ALERTS{{alertname="RivvenNeedsAttention",reason="{reason}"}}"#
        );
    }
    let query = format!(
        "max by ({OBJECT}) ({} and on (cluster_namespace, cluster_name) ({} and on (namespace, name) ({alerts})))",
        members(""),
        members(&format!(r#"{{kind="{kind}"}}"#)),
    );
    let rule = record(AFFECTED, &query);
    format!("{rule}        labels:\n          cause: {name}\n")
}

fn explained() -> String {
    let with_reason = |reasons: &[Reason]| {
        let reasons = any_of(reasons.iter().map(|it| it.as_str()));
        format!(r#"reason=~"{reasons}""#)
    };
    let mut parts = Vec::new();
    for Cause { name, reasons, .. } in CAUSES {
        let reasons = with_reason(&reasons.concat());
        parts.push(format!(
            r#"{{{REPORTS},{reasons}}} and on ({OBJECT}) {AFFECTED}{{cause="{name}"}}"#
        ));
    }
    for (alerts, report) in SAME_FAULT {
        let first = all().find(|it| it.name == alerts[0]);
        let kind = first.map_or(Kind::Cluster, Alert::kind);
        let report = match report {
            Report::NotReady => r#"type="Ready""#.to_owned(),
            Report::Reasons(reasons) => with_reason(reasons),
        };
        let alerts = firing(alerts.iter().copied());
        parts.push(format!(
            r#"{{{REPORTS},kind="{kind}",{report}}} and on (namespace, name) {alerts}"#
        ));
    }
    for alert in OF_CLUSTERS.iter().filter(|it| replaces_general_alerts(it)) {
        let (fault, alert) = (fault(alert), firing([alert.name]));
        parts.push(format!("({fault}) and on (namespace, name) {alert}"));
    }
    format!(
        "max by ({OBJECT}, type, reason) ({{{REPORTS}}} and on ({OBJECT}, reason) ({}))",
        parts.join(" or ")
    )
}

/// Whether reasons raise this alert, and it is at least as severe as any general one.
fn replaces_general_alerts(alert: &Alert) -> bool {
    let is_specific = matches!(alert.scope, Scope::Specific(_) | Scope::AnyKind);
    let has_reasons = !matches!(alert.when, Trigger::Query { .. });
    is_specific && has_reasons && alert.severity >= Severity::Warning
}

/// The expression of the alert about a missing operator. Without the operator's series, the other alerts end after
/// `SHORT_GAP`, and wait again when they are back. It fills both gaps if one of those alerts is critical.
fn succession(alert: &Alert) -> String {
    let Alert { name, minutes, .. } = *alert;
    let of_clusters = OF_CLUSTERS
        .iter()
        .filter(|it| it.severity == Severity::Critical);
    let names = any_of(of_clusters.clone().map(|it| it.name));
    let critical = |state: &str| format!(r#"ALERTS{{alertstate="{state}",alertname=~"{names}"}}"#);
    let absent = format!("{NO_OPERATOR}{{{OWN}}}");
    // A new Prometheus has no series of the operator either, so only the time that it has recorded counts.
    let has_waited = format!(
        "{absent} offset {minutes}m and count_over_time({absent}[{minutes}m:1m]) >= {minutes}"
    );
    let takes_over = format!(
        "absent({}) and on () max_over_time({}[{}m])",
        recently(&format!("rivven_operator_leader{{{OWN}}} == 1"), SHORT_GAP),
        critical("firing"),
        SHORT_GAP + 1,
    );
    // An alert with its own timer is never pending.
    let timed = of_clusters.filter(|it| has_own_timer(it));
    let timed = timed
        .map(|it| format!("({})", fault(it)))
        .collect::<Vec<_>>()
        .join(" or ");
    let hands_back = format!(
        "max_over_time({absent}[{minutes}m]) and on () ({} or ({timed}) unless on () {})",
        critical("pending"),
        critical("firing"),
    );
    format!(
        r#"max({absent} and on () ({has_waited} or {takes_over}) or ({absent} or {hands_back}) and on () ALERTS{{alertstate="firing",alertname="{name}",{OWN}}})"#
    )
}

#[test]
fn an_alert_has_the_severity_of_its_reasons() {
    for alert in all() {
        for reason in alert.reasons() {
            assert_eq!(
                reason.severity(),
                alert.severity,
                "{reason} in {}",
                alert.name
            );
        }
    }
}

#[test]
fn no_loss_is_silenced_and_a_critical_alert_only_by_one_about_the_same_disk() {
    for alert in all().filter(|it| !silences(it).is_empty()) {
        let is_of_disk = !disk_alerts_above(alert.name).is_empty();
        let is_loss = alert.name == "RivvenRecordsLost";
        assert!(
            is_of_disk || alert.severity < Severity::Critical && !is_loss,
            "{}",
            alert.name
        );
    }
}

#[test]
fn silences_name_only_existing_alerts() {
    let of_causes = CAUSES.iter().flat_map(|it| [it.alerts, it.effects]);
    for name in of_causes.chain(SAME_FAULT.iter().map(|it| it.0)).flatten() {
        assert!(all().any(|it| it.name == *name), "{name}");
    }
}
