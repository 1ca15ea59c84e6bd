//! The statuses as Prometheus metrics, under the names that `rivven-connect` declares.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use anyhow::Result;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;

use crate::status::{Report, Role, State, Status, Verdict};

pub(crate) const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The other metrics are gauges.
const COUNTERS: [&str; 5] = [
    "events",
    "errors",
    "dead_letters",
    "requests",
    "differences",
];

type Label = (&'static str, String);

pub(crate) fn encode(statuses: &[Arc<Status>], uptime: Duration) -> Result<String> {
    let mut registry = Registry::with_prefix("rivven_connect");
    registry.register(
        "uptime_seconds",
        "Time since the worker started",
        ConstGauge::new(uptime.as_secs_f64()),
    );
    for role in [Role::Source, Role::Sink] {
        let own = statuses.iter().filter(|status| status.role == role);
        let mut metrics = Metrics {
            registry: registry.sub_registry_with_prefix(role.as_str()),
            role,
            reports: own.map(|status| status.report()).collect(),
        };
        metrics.add_common();
        match role {
            Role::Source => metrics.add_source_metrics(),
            Role::Sink => metrics.add_sink_metrics(),
        }
    }
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry)?;
    Ok(text)
}

struct Metrics<'a> {
    registry: &'a mut Registry,
    role: Role,
    reports: Vec<Report>,
}

impl Metrics<'_> {
    /// `read` returns the values of one connector, each with its further label.
    fn family<I>(&mut self, name: &str, help: &str, read: impl Fn(&Report) -> I)
    where
        I: IntoIterator<Item = (Option<Label>, u64)>,
    {
        let counters = Family::<Vec<Label>, Counter>::default();
        let gauges = Family::<Vec<Label>, Gauge<u64, AtomicU64>>::default();
        for report in &self.reports {
            let connector = report.health.name.replace(['"', '\\', '\n'], "_");
            for (label, value) in read(report) {
                let mut labels = vec![(self.role.as_str(), connector.clone())];
                labels.extend(label);
                counters.get_or_create(&labels).inc_by(value);
                gauges.get_or_create(&labels).set(value);
            }
        }
        if COUNTERS.contains(&name) {
            self.registry.register(name, help, counters);
        } else {
            self.registry.register(name, help, gauges);
        }
    }

    fn add(&mut self, name: &str, help: &str, read: fn(&Report) -> Option<u64>) {
        self.family(name, help, |it| Some((None, read(it)?)));
    }

    fn add_common(&mut self) {
        self.add("events", "Records delivered", |it| Some(it.records()));
        self.add("errors", "Errors", |it| Some(it.health.errors_count));
        self.add("running", "Whether the connector is running", |it| {
            Some((it.health.status == State::Running).into())
        });
        self.family("state", "1 for the current state", |it| {
            State::ALL.map(|state| labelled("state", state.into(), it.health.status == state))
        });
        self.add("stale_tables", "Tables whose rows may be wrong", |it| {
            Some(it.health.stale_tables.len() as u64)
        });
        self.family("warning", "1 for each current warning", |it| {
            let all = it.health.warnings.clone().into_iter();
            all.map(|warning| labelled("reason", &warning.reason, true))
        });
    }

    fn add_sink_metrics(&mut self) {
        self.add("lag", "Records after the committed offsets", |it| {
            it.health.lag
        });
        let help = "Records sent to the dead-letter topic";
        self.add("dead_letters", help, |it| it.health.dead_letters);
    }

    fn add_source_metrics(mut self) {
        self.family("requests", "Requests to a webhook source", |it| {
            let all = it.requests.clone().into_iter();
            all.map(|(outcome, count)| labelled("outcome", outcome, count))
        });
        let help = "WAL that the slot holds back, without the replay window";
        self.add("retained_wal_bytes", help, |it| {
            it.health.retained_wal_bytes
        });
        let help = "WAL that the slot holds back to publish it again if the broker loses records";
        self.add("replay_wal_bytes", help, |it| it.health.replay_wal_bytes);
        let help = "Age of the last change when it was published";
        self.add("lag_seconds", help, |it| it.health.lag_seconds);

        // These have no table label, because a database may have thousands. `/health` lists the tables.
        self.add("copy_tables_left", "Tables that are not copied yet", |it| {
            Some(
                it.health
                    .copy
                    .as_ref()
                    .map_or(0, |copy| copy.tables_left as u64),
            )
        });
        self.add("copy_rows", "Rows copied of the current table", |it| {
            Some(it.health.copy.as_ref()?.rows)
        });
        let help = "Estimated rows of the current table";
        self.add("copy_estimated_rows", help, |it| {
            it.health.copy.as_ref()?.estimated_rows
        });
        self.add("copy_waiting", "Whether the copy waits", |it| {
            Some(it.health.copy.as_ref()?.waiting_for.is_some().into())
        });

        self.add_verify_metrics();
    }

    fn add_verify_metrics(mut self) {
        self.registry = self.registry.sub_registry_with_prefix("verify");
        self.reports.retain(|it| it.comparisons.is_some());
        let help = "1 for the last comparison's result";
        self.family("verdict", help, |it| {
            let current = it.health.verify.as_ref().map(|it| it.verdict);
            [
                ("pending", None),
                ("equal", Some(Verdict::Equal)),
                ("unknown", Some(Verdict::Unknown)),
                ("differs", Some(Verdict::Differs)),
            ]
            .map(|(name, verdict)| labelled("verdict", name, verdict == current))
        });
        self.add("differences", "Tables found to differ", |it| {
            Some(it.comparisons.as_ref()?.differences)
        });
        let help = "Time since the last comparison";
        self.add("age_seconds", help, |it| {
            Some(it.comparisons.as_ref()?.last_end.elapsed().as_secs())
        });
        let help = "Pause between comparisons";
        self.add("interval_seconds", help, |it| {
            Some(it.comparisons.as_ref()?.interval.as_secs())
        });
    }
}

fn labelled(name: &'static str, text: &str, value: impl Into<u64>) -> (Option<Label>, u64) {
    (Some((name, text.to_owned())), value.into())
}
