//! The health reports of fake workers and continuous backups.

use rivven_contract::backup::{FollowerStatus, LossTimes};
use rivven_contract::worker::{ConnectorHealth, State};
use serde_json::{Value, json};

use super::{Fleet, Inner};

impl Fleet {
    /// Lets the continuous backup report that it has saved all records until now, after these losses.
    pub fn follower_saves(&self, loss_times: LossTimes) {
        let now = Some(self.0.sim.now());
        let status = FollowerStatus {
            recoverable_until: now,
            saving_since: now,
            behind_seconds: 1,
            loss_times: Some(loss_times),
            ..FollowerStatus::default()
        };
        self.report("follower", json!(status));
    }
}

/// A continuous backup's report. Unless the test sets its delay, that grows as in a stalled backup.
pub(super) fn follower(fleet: &Inner) -> String {
    let mut report = json!(fleet.reports.lock().unwrap().get("follower"));
    if let Some(until) = report["recoverableUntil"].as_str()
        && report["behindSeconds"].is_null()
    {
        let until: chrono::DateTime<chrono::Utc> = until.parse().unwrap();
        report["behindSeconds"] = json!((fleet.sim.now() - until).num_seconds());
    }
    report.to_string()
}

/// The released worker's health report: each connector is always "starting", with its error count.
pub(super) fn worker(connectors: &str, fleet: &Inner) -> String {
    let failing = fleet.failing.lock().unwrap();
    let of = |role: &str| -> Vec<Value> {
        connectors
            .split(',')
            .filter_map(|id| Some((id, id.strip_prefix(role)?)))
            .map(|(id, name)| {
                if let Some(report) = fleet.reports.lock().unwrap().get(id) {
                    return report.clone();
                }
                let last = failing.get(id);
                json!(ConnectorHealth {
                    name: name.to_owned(),
                    status: State::Starting,
                    events_processed: Some(0),
                    errors_count: last.is_some().into(),
                    last_error: last.map(ToString::to_string),
                    ..ConnectorHealth::default()
                })
            })
            .collect()
    };
    json!({
        "status": "unhealthy", "broker_connected": false, "uptime_secs": 60, "sources": of("source/"), "sinks": of("sink/"),
    })
    .to_string()
}
