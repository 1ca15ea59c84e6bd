//! The statuses as Prometheus metrics, under the names that `rivven-connect` declares.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use anyhow::Result;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;

use crate::status::{Role, State, Status, Verdict};

pub(crate) const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

type Labels = Vec<(&'static str, String)>;
type Gauges = Family<Labels, Gauge<u64, AtomicU64>>;

pub(crate) fn encode(statuses: &[Arc<Status>], uptime: Duration) -> Result<String> {
    let mut registry = Registry::with_prefix("rivven_connect");
    registry.register(
        "uptime_seconds",
        "Time since the worker started",
        ConstGauge::new(uptime.as_secs_f64()),
    );
    for role in [Role::Source, Role::Sink] {
        register(
            registry.sub_registry_with_prefix(role.as_str()),
            role,
            statuses,
        );
    }
    register_copies(registry.sub_registry_with_prefix("source"), statuses);
    register_comparisons(registry.sub_registry_with_prefix("source_verify"), statuses);
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry)?;
    Ok(text)
}

fn labels(status: &Status) -> Labels {
    let name = status.name.replace(['"', '\\', '\n'], "_");
    vec![(status.role.as_str(), name)]
}

/// The metrics have no table label, because a database may have thousands. `/health` lists the tables.
fn register_copies(registry: &mut Registry, statuses: &[Arc<Status>]) {
    let [left, rows, estimated, waiting]: [Gauges; 4] = Default::default();
    for status in statuses.iter().filter(|status| status.role == Role::Source) {
        let (report, labels) = (status.report(), labels(status));
        let copy = report.copy.as_ref();
        for (family, value) in [
            (&left, Some(copy.map_or(0, |copy| copy.tables_left as u64))),
            (&rows, copy.map(|copy| copy.rows)),
            (&estimated, copy.and_then(|copy| copy.estimated_rows)),
            (&waiting, copy.map(|copy| copy.waiting_for.is_some().into())),
        ] {
            if let Some(value) = value {
                family.get_or_create(&labels).set(value);
            }
        }
    }
    for (name, help, family) in [
        ("copy_tables_left", "Tables that are not copied yet", left),
        ("copy_rows", "Rows copied of the current table", rows),
        (
            "copy_estimated_rows",
            "Estimated rows of the current table",
            estimated,
        ),
        ("copy_waiting", "Whether the copy waits", waiting),
    ] {
        registry.register(name, help, family);
    }
}

fn register_comparisons(registry: &mut Registry, statuses: &[Arc<Status>]) {
    let [verdicts, age, interval]: [Gauges; 3] = Default::default();
    let differences = Family::<Labels, Counter>::default();
    for status in statuses {
        let (report, labels) = (status.report(), labels(status));
        let Some(comparisons) = report.comparisons else {
            continue;
        };
        age.get_or_create(&labels)
            .set(comparisons.last_end.elapsed().as_secs());
        interval
            .get_or_create(&labels)
            .set(comparisons.interval.as_secs());
        differences
            .get_or_create(&labels)
            .inc_by(comparisons.differences);
        let current = report.verify.map(|it| it.verdict);
        for (name, verdict) in [
            ("pending", None),
            ("equal", Some(Verdict::Equal)),
            ("unknown", Some(Verdict::Unknown)),
            ("differs", Some(Verdict::Differs)),
        ] {
            let mut labels = labels.clone();
            labels.push(("verdict", name.to_owned()));
            verdicts
                .get_or_create(&labels)
                .set((verdict == current).into());
        }
    }
    registry.register("verdict", "1 for the last comparison's result", verdicts);
    registry.register("differences", "Tables found to differ", differences);
    registry.register("age_seconds", "Time since the last comparison", age);
    registry.register("interval_seconds", "Pause between comparisons", interval);
}

fn register(registry: &mut Registry, role: Role, statuses: &[Arc<Status>]) {
    let [events, errors, dead_letters, requests]: [Family<Labels, Counter>; 4] = Default::default();
    let [running, states, backlog, replay, delay, stale, warnings]: [Gauges; 7] =
        Default::default();
    for status in statuses.iter().filter(|status| status.role == role) {
        let report = status.report();
        let labels = labels(status);
        events
            .get_or_create(&labels)
            .inc_by(report.events_processed);
        errors.get_or_create(&labels).inc_by(report.errors_count);
        dead_letters
            .get_or_create(&labels)
            .inc_by(report.dead_letters.unwrap_or(0));
        running
            .get_or_create(&labels)
            .set((report.status == State::Running).into());
        if let Some(value) = report.lag.or(report.retained_wal_bytes) {
            backlog.get_or_create(&labels).set(value);
        }
        if let Some(bytes) = report.replay_wal_bytes {
            replay.get_or_create(&labels).set(bytes);
        }
        if let Some(seconds) = report.lag_seconds {
            delay.get_or_create(&labels).set(seconds);
        }
        for (outcome, count) in &report.requests {
            let mut labels = labels.clone();
            labels.push(("outcome", (*outcome).to_owned()));
            requests.get_or_create(&labels).inc_by(*count);
        }
        stale
            .get_or_create(&labels)
            .set(report.stale_tables.len() as u64);
        for warning in &report.warnings {
            let mut labels = labels.clone();
            labels.push(("reason", warning.reason.to_owned()));
            warnings.get_or_create(&labels).set(1);
        }
        for state in State::ALL {
            let mut labels = labels.clone();
            labels.push(("state", <&str>::from(state).to_owned()));
            states
                .get_or_create(&labels)
                .set((report.status == state).into());
        }
    }
    registry.register("events", "Records delivered", events);
    registry.register("errors", "Errors", errors);
    registry.register("running", "Whether the connector is running", running);
    registry.register("state", "1 for the current state", states);
    registry.register("stale_tables", "Tables whose rows may be wrong", stale);
    registry.register("warning", "1 for each current warning", warnings);
    if role == Role::Source {
        registry.register("requests", "Requests to a webhook source", requests);
        registry.register(
            "retained_wal_bytes",
            "WAL that the slot holds back, without the replay window",
            backlog,
        );
        registry.register(
            "replay_wal_bytes",
            "WAL that the slot holds back to publish it again if the broker loses records",
            replay,
        );
        registry.register(
            "lag_seconds",
            "Age of the last change when it was published",
            delay,
        );
    } else {
        registry.register("lag", "Records after the committed offsets", backlog);
        registry.register(
            "dead_letters",
            "Records sent to the dead-letter topic",
            dead_letters,
        );
    }
}
