//! Incidents that the model of Kubernetes does not show, such as missed scrapes and a missing operator. Their series
//! are written by hand. `tests/model/alerts` records those of the ordinary incidents.

use rivven_fsm::Kind::{self, Backup, Cluster, Connect, Topic};
use rivven_fsm::status::{ConditionStatus, ConditionType, Reason};

use super::promtool::{case, expect, header};

/// The values of a series that exists from minute 5 to minute 75, and is then repaired.
const LASTING: &str = "_x5 1x70 stale";
const BROKER: &str = r#"{namespace="a",name="x",broker="0"}"#;
const SEEN_BY_PROXY: &str = r#"rivven_proxy_broker_up{namespace="a",name="x",pod="rivven-x-0"}"#;

struct Incident {
    name: &'static str,
    series: Vec<String>,
    /// The names of the alerts that have fired by a minute.
    fired: Vec<(u32, &'static [&'static str])>,
    /// Further queries, each with its minute and the labels for which it must return 1.
    checks: Vec<(String, u32, Vec<String>)>,
}

/// The labels of the only object of a kind. The connect belongs to another team.
fn object(kind: Kind) -> String {
    let (namespace, name) = match kind {
        Cluster => ("a", "x"),
        Connect => ("team", "flow"),
        _ => ("a", "orders"),
    };
    format!(r#"kind="{kind}",namespace="{namespace}",name="{name}""#)
}

impl Incident {
    fn new(name: &'static str) -> Self {
        Self::with_operator(name, "1x90")
    }

    /// `leader` has the values of the series that says whether an operator is active.
    fn with_operator(name: &'static str, leader: &str) -> Self {
        let cluster = r#"cluster_namespace="a",cluster_name="x""#;
        let member = |kind| {
            format!(
                "rivven_operator_object_cluster{{{},{cluster}}} 1x90",
                object(kind)
            )
        };
        Self {
            name,
            series: [Cluster, Topic, Connect, Backup].map(member).into(),
            fired: Vec::new(),
            checks: Vec::new(),
        }
        .with("rivven_operator_leader", leader)
    }

    fn with(mut self, series: &str, values: &str) -> Self {
        let series_and_values = format!("{series} {values}");
        if !self.series.contains(&series_and_values) {
            self.series.push(series_and_values);
        }
        self
    }

    fn broker(self, metric: &str, values: &str) -> Self {
        self.with(&format!("rivven_broker_{metric}{BROKER}"), values)
    }

    fn operator(self, metric: &str, kind: Kind, labels: &str, values: &str) -> Self {
        self.with(
            &format!("rivven_operator_{metric}{{{},{labels}}}", object(kind)),
            values,
        )
    }

    fn reason(self, kind: Kind, reason: Reason, values: &str) -> Self {
        let Some(severity) = reason.severity().label() else {
            return self;
        };
        self.operator(
            "reason",
            kind,
            &format!(r#"reason="{reason}",severity="{severity}""#),
            values,
        )
    }

    fn condition(self, kind: Kind, condition: ConditionType, reason: Reason, values: &str) -> Self {
        let status = ConditionStatus::from(condition.healthy() == Some(ConditionStatus::False));
        let (condition, status) = (condition.as_str(), status.as_str());
        let labels = format!(r#"type="{condition}",status="{status}",reason="{reason}""#);
        self.operator("condition", kind, &labels, values)
            .reason(kind, reason, values)
    }

    fn degraded(self, kind: Kind, reason: Reason, values: &str) -> Self {
        self.operator("object_phase", kind, r#"phase="Degraded""#, values)
            .condition(kind, ConditionType::Ready, reason, values)
    }

    /// The cluster is blocked, and the objects that refer to it wait.
    fn outage(self, reason: Reason, values: &str) -> Self {
        self.degraded(Cluster, reason, values)
            .operator("blocked", Cluster, &format!(r#"reason="{reason}""#), values)
            .degraded(Topic, Reason::ClusterNotReady, values)
            .degraded(Connect, Reason::ClusterNotReady, values)
    }

    fn broker_down(self, reason: Reason) -> Self {
        self.outage(reason, LASTING)
            .broker("ready", "1x4 0x70 1x15")
            .condition(
                Cluster,
                ConditionType::VolumesFilling,
                Reason::VolumeFiguresMissing,
                LASTING,
            )
    }

    fn group(self, lag: &str, committed: &str) -> Self {
        let group = r#"namespace="a",name="x",group="billing""#;
        let in_topic = format!(r#"{{{group},topic="orders"}}"#);
        self.with(&format!("rivven_consumer_lag_records{{{group}}}"), lag)
            .with(&format!("rivven_consumer_topic_lag_records{in_topic}"), lag)
            .with(
                &format!("rivven_consumer_topic_committed_offsets{in_topic}"),
                committed,
            )
    }

    fn by(mut self, minute: u32, alerts: &'static [&'static str]) -> Self {
        self.fired.push((minute, alerts));
        self
    }

    /// Expects this alert to be the only one in a minute.
    fn only_at(mut self, minute: u32, alert: &str) -> Self {
        let labels = vec![format!(r#"alertname="{alert}""#)];
        let query = "count by (alertname) (ALERTS)".to_owned();
        self.checks.push((query, minute, labels));
        self
    }

    /// Expects a critical alert with a namespace in each of these minutes.
    fn pages_without_a_gap(mut self, from: u32, to: u32) -> Self {
        let is_quiet = r#"absent(ALERTS{alertstate="firing",severity="critical",namespace!=""})"#;
        let query = format!("max_over_time({is_quiet}[{}m:1m])", to - from);
        self.checks.push((query, to, Vec::new()));
        self
    }

    /// Expects these alerts and no others, also after the repair, and that they end.
    fn raises(mut self, alerts: &'static [&'static str]) -> Self {
        self.checks.push(("ALERTS".to_owned(), 85, Vec::new()));
        self.by(85, alerts)
    }
}

fn of_brokers() -> Vec<Incident> {
    vec![
        Incident::new("a restart takes two minutes")
            .outage(Reason::BrokerRestarting, "_x5 1x2 stale")
            .broker("ready", "1x4 0x2 1x30")
            .broker("restarts", "5x4 stale 0x30")
            .by(30, &[]),
        Incident::new("the broker hangs, and only its proxy reports that")
            .with(SEEN_BY_PROXY, "1x4 0x70 1x15")
            .raises(&["RivvenNodeDown"]),
        Incident::new("a scrape is missed, and the broker recovers for a minute")
            .broker("ready", "0 0 stale 0 1 0x5")
            .by(6, &["RivvenNodeDown"]),
        Incident::new("the broker is killed four times in seven minutes")
            .broker("restarts", "0x4 1 1 2 2 3 3 4x80")
            .raises(&["RivvenBrokerCrashing"]),
        Incident::new("the certificate has expired")
            .broker_down(Reason::BrokerSilent)
            .condition(
                Cluster,
                ConditionType::CertificateValid,
                Reason::CertificateInvalid,
                LASTING,
            )
            .condition(
                Cluster,
                ConditionType::SpecAccepted,
                Reason::CertificateInvalid,
                LASTING,
            )
            .raises(&["RivvenCertificateInvalid", "RivvenNodeDown"]),
    ]
}

fn of_volumes() -> Vec<Incident> {
    vec![
        Incident::new("the claim is deleted")
            .outage(Reason::VolumeClaimDeleted, LASTING)
            .by(5, &["RivvenVolumeClaimDeleted"])
            .raises(&["RivvenVolumeClaimDeleted"]),
        Incident::new("the proxy refuses records at 83 % of the volume")
            .outage(Reason::WritesRefused, LASTING)
            .condition(
                Cluster,
                ConditionType::RecordsAccepted,
                Reason::DiskFull,
                LASTING,
            )
            .broker("volume_used_bytes", "83x90")
            .broker("volume_capacity_bytes", "100x75 200x15")
            .broker("volume_writable_bytes", "17x4 0x70 100x15")
            .raises(&["RivvenWritesRefused"]),
        Incident::new("the disk of one broker is almost full, and that of another is 86 % full")
            .broker("volume_used_bytes", "96x20")
            .broker("volume_capacity_bytes", "100x20")
            .with(
                r#"rivven_broker_volume_used_bytes{namespace="a",name="x",broker="1"}"#,
                "86x20",
            )
            .with(
                r#"rivven_broker_volume_capacity_bytes{namespace="a",name="x",broker="1"}"#,
                "100x20",
            )
            .by(20, &["RivvenDiskAlmostFull", "RivvenDiskUsageHigh"]),
    ]
}

fn of_clients() -> Vec<Incident> {
    vec![
        Incident::new("a backup fails for 16 minutes, and its reason changes")
            .degraded(Backup, Reason::BackupFailed, "_x5 1x7 stale 1x6 stale")
            .condition(
                Backup,
                ConditionType::Ready,
                Reason::OutOfMemory,
                "_x13 1 stale",
            )
            .by(18, &[])
            .by(30, &["RivvenBackupFailed"]),
        Incident::new("a consumer is stuck on a quiet topic, and a scrape is missed")
            .group("300x30 stale 300x40 0x18", "7x30 stale 7x40 307x18")
            .by(59, &[])
            .raises(&["RivvenConsumerStalled"]),
    ]
}

fn of_silences() -> Vec<Incident> {
    vec![
        Incident::new("neither another cluster nor a lesser alert silences a general warning")
            .degraded(Connect, Reason::ClusterNotReady, "_x50 1x30")
            .condition(Cluster, ConditionType::RestartAdvised, Reason::PodsOutdated, "1x80")
            .with(r#"rivven_broker_ready{namespace="team",name="flow",broker="0"}"#, "0x80")
            .with(r#"rivven_operator_object_cluster{kind="RivvenCluster",namespace="team",name="flow",cluster_namespace="team",cluster_name="flow"}"#, "1x80")
            .by(66, &["RivvenNotReady", "RivvenNodeDown", "RivvenRestartAdvised"]),
        Incident::new("a general warning follows when its cause has ended")
            .degraded(Connect, Reason::ClusterNotReady, "1x40")
            .broker("ready", "0x20 1x20")
            .by(25, &["RivvenNodeDown"])
            .by(31, &["RivvenNodeDown", "RivvenNotReady"]),
        Incident::new("a backup that was behind a minute before the outage is not silenced")
            .with(r#"rivven_backup_behind_seconds{namespace="a",name="orders"}"#, "5x3 125+60x20")
            .broker("ready", "1x4 0x20")
            .by(20, &["RivvenBackupBehind", "RivvenNodeDown"]),
        Incident::new("a warning about retention has no advice below it")
            .condition(Cluster, ConditionType::RetentionEnforced, Reason::ExpiryFailed, LASTING)
            .raises(&["RivvenNeedsAttention"]),
        Incident::new("losses are not silenced")
            .broker_down(Reason::VolumeLost)
            .condition(Cluster, ConditionType::RecordsLost, Reason::RecordsLost, "_x20 1x10")
            .by(20, &["RivvenNodeDown", "RivvenRecordsAtRisk", "RivvenRecordsLost"]),
        Incident::new("several topics have one fault")
            .reason(Topic, Reason::TooManyAcls, "1x20")
            .with(r#"rivven_operator_reason{kind="RivvenTopic",namespace="a",name="other",reason="TooManyAcls",severity="warning"}"#, "1x20")
            .by(16, &["RivvenNeedsAttention"]),
    ]
}

fn of_operator() -> Vec<Incident> {
    let broker_down =
        |name, leader, ready| Incident::with_operator(name, leader).broker("ready", ready);
    vec![
        Incident::with_operator("the operator is down", "1x4 stale _x69 1x15")
            .by(14, &[])
            .by(15, &["RivvenOperatorDown"])
            .raises(&["RivvenOperatorDown"]),
        Incident::with_operator("Prometheus starts before the operator", "_x5 1x30").by(30, &[]),
        Incident::with_operator(
            "the operator leads for a minute between its crashes",
            "1x4 0x3 1 0x3 1 0x3",
        )
        .by(15, &["RivvenOperatorDown"]),
        broker_down(
            "the operator restarts while the broker is down",
            "1x19 stale 1x20",
            "0x19 stale 0x20",
        )
        .by(40, &["RivvenNodeDown"]),
        broker_down(
            "the operator is down for a while, and the broker all the time",
            "1x19 stale _x19 1x50",
            "0x19 stale _x19 0x35 1x15",
        )
        .pages_without_a_gap(6, 75)
        .only_at(47, "RivvenNodeDown")
        .raises(&["RivvenNodeDown", "RivvenOperatorDown"]),
        Incident::with_operator(
            "the operator is down for a while, and a disk is almost full",
            "1x9 stale _x9 1x20",
        )
        .broker("volume_used_bytes", "96x9 stale _x9 96x20")
        .broker("volume_capacity_bytes", "100x9 stale _x9 100x20")
        .pages_without_a_gap(6, 30)
        .only_at(30, "RivvenDiskAlmostFull"),
    ]
}

pub fn file() -> String {
    let mut text = header("1m");
    for incident in [
        of_brokers(),
        of_volumes(),
        of_clients(),
        of_silences(),
        of_operator(),
    ]
    .iter()
    .flatten()
    {
        case(&mut text, incident.name, &incident.series);
        text.push_str("    promql_expr_test:\n");
        for (minute, alerts) in &incident.fired {
            let fired = r#"count by (alertname) (max_over_time(ALERTS{alertstate="firing"}[2h]))"#;
            let labels: Vec<_> = alerts
                .iter()
                .map(|it| format!(r#"alertname="{it}""#))
                .collect();
            expect(&mut text, fired, *minute, &labels);
        }
        for (query, minute, labels) in &incident.checks {
            expect(&mut text, query, *minute, labels);
        }
    }
    text
}
