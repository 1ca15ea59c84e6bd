//! The queries that see the fault of each alert, without its timer and its silences.

use std::collections::BTreeSet;

use super::alert::{Alert, Scope, Trigger};
use super::table;
use crate::queries::expand;

pub const OBJECT: &str = "kind, namespace, name";

/// The query that returns a series at each moment at which the fault is seen.
pub fn fault(alert: &Alert) -> String {
    let (kind, reasons) = (alert.kind(), reasons_of(&[alert]));
    let query = match alert.when {
        Trigger::Reasons(_) => {
            format!(r#"rivven_operator_condition{{kind="{kind}",reason=~"{reasons}"}}"#)
        }
        Trigger::StatusReason(_) => {
            format!(r#"rivven_operator_reason{{kind="{kind}",reason="{reasons}"}}"#)
        }
        Trigger::Conditions(_) => conditions_of(&[alert]),
        Trigger::OtherReasons => other_reasons(alert),
        Trigger::Query { expr, .. } => return expand(expr),
    };
    if alert.scope == Scope::General && alert.by.contains("kind") {
        unless_unready(&query)
    } else {
        query
    }
}

/// An object that is not Ready has a warning of its own. That stands for the reason for which it is not, and for all
/// reasons of one that has never served.
fn unless_unready(query: &str) -> String {
    let in_phase = |phases| {
        format!(r#"rivven_operator_object_phase{{kind!="RivvenRestore",phase=~"{phases}"}}"#)
    };
    format!(
        r#"{query} unless on ({OBJECT}) {} unless on ({OBJECT}, reason) (rivven_operator_condition{{type="Ready"}} and on ({OBJECT}) {})"#,
        in_phase("Pending|Provisioning"),
        in_phase("Degraded"),
    )
}

/// Selects by the label that the operator takes from the table of reasons, so a new reason needs no new rule.
fn other_reasons(alert: &Alert) -> String {
    let others = table::all()
        .filter(|it| it.severity >= alert.severity)
        .collect::<Vec<_>>();
    format!(
        r#"rivven_operator_reason{{severity="{}",reason!~"{}"}} unless on ({OBJECT}, reason) {}"#,
        alert.severity_label(),
        reasons_of(&others),
        conditions_of(&others),
    )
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

pub fn any_of<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    Vec::from_iter(names.into_iter().collect::<BTreeSet<_>>()).join("|")
}
