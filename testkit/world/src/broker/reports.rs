//! The health reports of fake workers and continuous backups.

use serde_json::{Value, json};

use super::Inner;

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
                let errors = u64::from(last.is_some());
                json!({ "name": name, "status": "starting", "events_processed": 0, "errors_count": errors, "last_error": last })
            })
            .collect()
    };
    json!({
        "status": "unhealthy", "broker_connected": false, "uptime_secs": 60, "sources": of("source/"), "sinks": of("sink/"),
    })
    .to_string()
}
