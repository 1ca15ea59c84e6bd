//! What a row of the table of alerts says.

use rivven_fsm::Kind;
use rivven_fsm::status::{ConditionType, Reason, Severity};

/// The page that alerts link to.
pub const MANUAL: &str = "docs/on-call.md";
/// The namespace of the plain manifests. The chart replaces it by that of its release.
pub const OPERATOR_NAMESPACE: &str = "rivven-system";

pub struct Alert {
    pub name: &'static str,
    pub severity: Severity,
    pub scope: Scope,
    /// The labels of the alert. Those of the operator's pod are left out, because they change with each restart.
    pub by: &'static str,
    pub when: Trigger,
    /// How long the fault must last.
    pub minutes: u32,
    pub summary: &'static str,
    /// What the on-call engineer should do.
    pub description: &'static str,
    /// The section of `MANUAL` that the alert links to.
    pub section: &'static str,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Scope {
    /// It names a fault of an object of this kind, and replaces the general alerts about that fault.
    Specific(Kind),
    /// The same, for an alert that has the label `kind`.
    AnyKind,
    /// It says only that something is wrong, or reports what is often the effect of another fault.
    General,
    /// Its labels name no object, so it neither silences nor is silenced.
    Unrelated,
    /// It takes over from the other alerts, which cannot fire without the operator.
    Successor,
}

pub enum Trigger {
    /// An unhealthy condition has one of these reasons.
    Reasons(&'static [Reason]),
    /// The status has this reason, which no condition reports.
    StatusReason(Reason),
    /// One of these conditions is unhealthy.
    Conditions(&'static [ConditionType]),
    /// An object reports a reason of the alert's severity, for which there is no other alert.
    OtherReasons,
    /// The query returns a series. `fires` and `silent` are the series and values of its test cases.
    Query {
        expr: &'static str,
        fires: &'static [&'static str],
        silent: &'static [&'static str],
    },
}

impl Alert {
    pub fn severity_label(&self) -> &'static str {
        self.severity.label().unwrap_or_default()
    }

    /// The labels that its rule sets. Every alert needs a namespace, because Alertmanager's routes often match only one.
    pub fn fixed_labels(&self) -> Vec<(&'static str, &'static str)> {
        let mut labels = vec![("severity", self.severity_label())];
        if !self.by.contains("namespace") {
            labels.push(("namespace", OPERATOR_NAMESPACE));
        }
        labels
    }

    /// The kind whose reasons it selects.
    pub const fn kind(&self) -> Kind {
        match self.scope {
            Scope::Specific(kind) => kind,
            _ => Kind::Cluster,
        }
    }

    pub const fn reasons(&self) -> &[Reason] {
        match &self.when {
            Trigger::Reasons(reasons) => reasons,
            Trigger::StatusReason(reason) => std::slice::from_ref(reason),
            _ => &[],
        }
    }

    pub const fn conditions(&self) -> &[ConditionType] {
        match self.when {
            Trigger::Conditions(types) => types,
            _ => &[],
        }
    }

    pub fn annotations(&self) -> [(&'static str, String); 3] {
        [
            ("summary", self.summary.to_owned()),
            ("description", self.description.to_owned()),
            ("runbook_url", format!("{MANUAL}#{}", self.section)),
        ]
    }
}
