//! Builds the status of a connect.

use chrono::{DateTime, Utc};
use kube::ResourceExt;
use rivven_fsm::Reason;
use rivven_fsm::connect;
use rivven_fsm::guard::list;
use rivven_fsm::status::Status;

use super::observe::ConnectView;
use super::render::start_over_command;
use crate::api::connect::{ConnectorStatus, ConnectorType, CopyProgress};
use crate::api::{BlockedBy, Confirmation, RivvenConnect, RivvenConnectStatus};
use crate::k8s::remembered;
use crate::k8s::write::status::new_conditions;
use crate::names;

/// Label that Kubernetes puts on the pods of Jobs.
const JOB_NAME: &str = "batch.kubernetes.io/job-name";

/// The status of a connect.
pub(crate) fn build(
    object: &RivvenConnect,
    seen: &connect::Observation,
    decided: &Status,
    now: DateTime<Utc>,
) -> RivvenConnectStatus {
    let name = object.name_any();
    let states = connect::states(seen);
    let count = |state| {
        states
            .iter()
            .filter(|connector| connector.state == state)
            .count()
    };
    let (running, completed) = (
        count(connect::State::Running),
        count(connect::State::Completed),
    );
    // Jobs do not count as replicas.
    let scaled = seen
        .workers
        .iter()
        .filter(|worker| !connect::is_job(worker.index));
    let pods: usize = scaled.map(|worker| worker.pods.len()).sum();
    let desired = seen.placement.runs.keys().filter_map(|it| seen.worker(*it));
    let up = desired.filter(|worker| worker.is_up()).count();
    let pairs = names::connect_selector(&name)
        .into_iter()
        .map(|(key, value)| format!("{key}={value}"))
        // An autoscaler would otherwise count the pods of completed sources.
        .chain([format!("!{JOB_NAME}")]);
    RivvenConnectStatus {
        phase: Some(decided.phase().into()),
        reason: Some(decided.reason().as_str().to_owned()),
        message: Some(decided.message().to_owned()),
        observed_generation: object.metadata.generation,
        replicas: Some(u32::try_from(pods).unwrap_or(u32::MAX)),
        ready: Some(format!("{up}/{}", seen.placement.runs.len())),
        running: Some(format!("{running}/{}", states.len() - completed)),
        records_per_second: None,
        lag: None,
        selector: Some(pairs.collect::<Vec<_>>().join(",")),
        conditions: new_conditions(object, decided, now),
        connectors: states
            .into_iter()
            .map(|state| connector(seen, state))
            .collect(),
        blocked_by: BlockedBy::list(decided.blocked_by()),
        confirmations: Some(Confirmation::list(decided)),
        remembered: remembered::of(object.annotations()),
    }
}

fn connector(seen: &connect::Observation, state: connect::ConnectorState) -> ConnectorStatus {
    let pod = state
        .worker
        .and_then(|worker| seen.worker(worker)?.current());
    let lag = seen.lags.get(&state.id).copied();
    let report = state.report;
    // The worker restarts a connector after each error.
    let restarts = report
        .as_ref()
        .map(|report| u32::try_from(report.errors).unwrap_or(u32::MAX));
    let requested = seen
        .requested
        .connectors
        .iter()
        .find(|it| it.id == state.id);
    let refusal = requested.and_then(|it| it.refusal.as_ref());
    let is_stopped = seen.requested.replicas == 0
        && seen.workers.is_empty()
        && state.state != connect::State::Completed;
    let message = match &state.state {
        _ if is_stopped => Some("replicas is 0"),
        connect::State::Waiting(why) | connect::State::Unknown(why) => Some(why.as_str()),
        connect::State::Completed => {
            Some("it has completed; to run it again, change it or delete its Job")
        }
        connect::State::Running if !seen.health => {
            Some("not checked, because settings.health.enabled is false")
        }
        _ => None,
    };
    let message = refusal
        .map(|it| it.message.as_str())
        .or(message)
        .map(str::to_owned);
    let reason = refusal.map(|it| it.reason.as_str().to_owned());
    let name_of_state = if is_stopped {
        "Stopped"
    } else {
        state.state.as_str()
    };
    ConnectorStatus {
        name: state.id.name,
        type_: match state.id.role {
            connect::Role::Source => ConnectorType::Source,
            connect::Role::Sink => ConnectorType::Sink,
        },
        state: Some(name_of_state.to_owned()),
        reason,
        message,
        worker: pod.map(|pod| pod.name.clone()),
        restarts: restarts
            .zip(pod)
            .map(|(restarts, pod)| restarts.saturating_add(pod.pod.restarts)),
        errors: report.as_ref().map(|report| report.errors),
        last_error: report.and_then(|report| report.last_error),
        lag,
        records_per_second: None,
        dead_letters: None,
        replication_slot: None,
        retained_wal_bytes: None,
        address: None,
        copy: None,
        stale_tables: Vec::new(),
    }
}

/// Adds what is reported about connectors but decides nothing.
pub(super) fn add_stats(status: &mut RivvenConnectStatus, view: &ConnectView, namespace: &str) {
    for connector in &mut status.connectors {
        let role = match connector.type_ {
            ConnectorType::Source => {
                let slot = view.slots.iter().find(|it| it.source == connector.name);
                connector.replication_slot = slot.map(|it| it.name.clone());
                connector.address = view.addresses.get(&connector.name).cloned();
                connect::Role::Source
            }
            ConnectorType::Sink => connect::Role::Sink,
        };
        let name = connector.name.clone();
        let id = connect::Connector { role, name };
        connector.stale_tables = view.stale_tables.get(&id).cloned().unwrap_or_default();
        let Some(figures) = view.stats.get(&id) else {
            continue;
        };
        let compared = figures
            .comparison
            .iter()
            .map(|it| format!("the last comparison: {}", it.message));
        let notes: Vec<_> = figures.warnings.iter().cloned().chain(compared).collect();
        connector.message = connector.message.take().or_else(|| list(&notes));
        // The API server would refuse the whole status for a larger number.
        let fits = |number: &u64| i64::try_from(*number).is_ok();
        connector.lag = figures.lag.filter(fits).or(connector.lag);
        connector.records_per_second = figures.records_per_second.filter(fits);
        connector.dead_letters = figures.dead_letters.filter(|it| *it > 0).filter(fits);
        connector.retained_wal_bytes = figures.retained_wal_bytes.filter(fits).map(coarse);
        connector.copy = figures.copy.as_ref().and_then(|copy| {
            Some(CopyProgress {
                table: copy.table.clone(),
                rows: Some(copy.rows).filter(fits)?,
                estimated_rows: copy.estimated_rows.filter(fits),
                tables_left: Some(copy.tables_left).filter(fits)?,
                waiting_for: copy.waiting_for.clone(),
            })
        });
        if let Some(pod) = connector
            .worker
            .as_ref()
            .filter(|_| figures.changes_missing)
        {
            connector.reason = Some(Reason::ChangesMissing.as_str().to_owned());
            connector.message = Some(format!(
                "the database no longer has all changes that the topic lacks. To skip them, and copy all tables again unless snapshotMode is never, run: {}",
                start_over_command(namespace, pod, &connector.name)
            ));
        }
    }
    add_totals(status);
}

/// A record that passes a source and a sink counts once: where there are sinks, only they count.
fn add_totals(status: &mut RivvenConnectStatus) {
    let is_sink = |it: &ConnectorStatus| it.type_ == ConnectorType::Sink;
    let has_sinks = status.connectors.iter().any(is_sink);
    let total = |figure: fn(&ConnectorStatus) -> Option<u64>| {
        let counted = status
            .connectors
            .iter()
            .filter(|it| is_sink(it) == has_sinks);
        let sum = counted.filter_map(figure).reduce(u64::saturating_add);
        sum.filter(|it| i64::try_from(*it).is_ok())
    };
    (status.records_per_second, status.lag) =
        (total(|it| it.records_per_second), total(|it| it.lag));
}

/// An idle database also writes WAL, which must not cause writes of the status.
const fn coarse(bytes: u64) -> u64 {
    if bytes < 16 << 20 {
        0
    } else {
        1 << bytes.ilog2()
    }
}
