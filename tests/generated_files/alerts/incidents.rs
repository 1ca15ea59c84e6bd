//! Incidents as the operator's metrics show them, each with all alerts that may ever fire during it.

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
    /// The minute by which all alerts have ended.
    end: Option<u32>,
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
            end: None,
        }
        .with("rivven_operator_leader", "1x90")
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

    /// Expects these alerts and no others, also after the repair, and that they end.
    fn raises(mut self, alerts: &'static [&'static str]) -> Self {
        self.end = Some(85);
        self.by(85, alerts)
    }
}

fn of_brokers() -> Vec<Incident> {
    vec![
        Incident::new("a planned restart")
            .outage(Reason::BrokerRestarting, "_x5 1x2 stale")
            .broker("ready", "1x4 0x2 1x30")
            .broker("restarts", "5x4 stale 0x30")
            .by(30, &[]),
        Incident::new("the broker is down")
            .broker_down(Reason::PodRefused)
            .raises(&["RivvenNodeDown"]),
        Incident::new("the broker hangs")
            .broker_down(Reason::BrokerSilent)
            .with(SEEN_BY_PROXY, "1x3 0x70 1x16")
            .raises(&["RivvenNodeDown"]),
        Incident::new("the broker hangs, and only its proxy reports that")
            .with(SEEN_BY_PROXY, "1x4 0x70 1x15")
            .raises(&["RivvenNodeDown"]),
        Incident::new("a scrape is missed, and the broker recovers for a minute")
            .broker("ready", "0 0 stale 0 1 0x5")
            .by(6, &["RivvenNodeDown"]),
        Incident::new("the broker is killed four times in seven minutes")
            .broker("restarts", "0x4 1 1 2 2 3 3 4x80")
            .raises(&["RivvenBrokerCrashing"]),
        Incident::new("the certificate ends soon")
            .condition(
                Cluster,
                ConditionType::CertificateValid,
                Reason::CertificateEnding,
                LASTING,
            )
            .raises(&["RivvenCertificateInvalid"]),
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
        Incident::new("the cluster is paused")
            .reason(Cluster, Reason::Paused, LASTING)
            .raises(&["RivvenPaused"]),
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
            .broker("volume_writable_bytes", "0x75 100x15")
            .raises(&[
                "RivvenWritesRefused",
                "RivvenDiskAlmostFull",
                "RivvenDiskUsageHigh",
            ]),
        Incident::new("a volume fills within an hour")
            .broker("volume_used_bytes", "0+1x60")
            .broker("volume_writable_bytes", "60-1x60")
            .by(35, &["RivvenDiskFillingUp"])
            .by(45, &["RivvenDiskFillingUp", "RivvenDiskFullSoon"]),
    ]
}

fn of_clients() -> Vec<Incident> {
    vec![
        Incident::new("a sink gets 404")
            .degraded(Connect, Reason::ConnectorFailing, LASTING)
            .raises(&["RivvenConnectorFailing"]),
        Incident::new("a destination rejects every second record")
            .condition(
                Connect,
                ConditionType::ConnectorsHealthy,
                Reason::ConnectorWarning,
                LASTING,
            )
            .raises(&["RivvenConnectorWarning"]),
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
        Incident::new("a consumer is 11000 records behind")
            .group("11000x75 0x15", "0+5x90")
            .raises(&["RivvenHighLag"]),
        Incident::new("a consumer is stuck on a quiet topic, and a scrape is missed")
            .group("300x30 stale 300x40 0x18", "7x30 stale 7x40 307x18")
            .by(59, &[])
            .raises(&["RivvenConsumerStalled"]),
    ]
}

fn of_silences() -> Vec<Incident> {
    vec![
        Incident::new("neither another cluster nor a lesser alert silences a general warning")
            .degraded(Connect, Reason::ImagePullFailed, "_x50 1x30")
            .condition(Cluster, ConditionType::RestartAdvised, Reason::PodsOutdated, "1x80")
            .with(r#"rivven_broker_ready{namespace="team",name="flow",broker="0"}"#, "0x80")
            .with(r#"rivven_operator_object_cluster{kind="RivvenCluster",namespace="team",name="flow",cluster_namespace="team",cluster_name="flow"}"#, "1x80")
            .by(66, &["RivvenNotReady", "RivvenNodeDown", "RivvenRestartAdvised"]),
        Incident::new("a general warning follows when the specific alert has ended")
            .degraded(Connect, Reason::ImagePullFailed, "1x40")
            .broker("ready", "0x20 1x20")
            .by(25, &["RivvenNodeDown"])
            .by(30, &["RivvenNodeDown", "RivvenNotReady"]),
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

pub fn file() -> String {
    let mut text = header("1m");
    for incident in [of_brokers(), of_volumes(), of_clients(), of_silences()]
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
        if let Some(minute) = incident.end {
            expect(&mut text, "ALERTS", minute, &[]);
        }
    }
    text
}
