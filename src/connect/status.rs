//! Builds the status of a connect.

use chrono::{DateTime, Utc};
use kube::ResourceExt;
use rivven_fsm::connect;
use rivven_fsm::status::{Reason, Status};
use rivven_fsm::text::list;

use super::observe::ConnectView;
use super::render::start_over_command;
use crate::api::connect::{ConnectorStatus, ConnectorType, CopyProgress};
use crate::api::{BlockedBy, Confirmation, RivvenConnect, RivvenConnectStatus};
use crate::broker::ConnectorStats;
use crate::k8s::remembered;
use crate::k8s::write::status::new_conditions;
use crate::names;

/// Label that Kubernetes puts on the pods of Jobs.
const JOB_NAME: &str = "batch.kubernetes.io/job-name";

/// The status of a connect.
pub(super) fn build(
    object: &RivvenConnect,
    view: &ConnectView,
    decided: &Status,
    now: DateTime<Utc>,
) -> RivvenConnectStatus {
    let (name, observed) = (object.name_any(), &view.observation.spec);
    let states = connect::states(&view.observation);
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
    let scaled = observed
        .workers
        .iter()
        .filter(|worker| !connect::is_job(worker.index));
    let pods: usize = scaled.map(|worker| worker.pods.len()).sum();
    let desired = observed
        .placement
        .runs
        .keys()
        .filter_map(|it| observed.worker(*it));
    let up = desired.filter(|worker| worker.is_up()).count();
    let pairs = names::connect_selector(&name)
        .into_iter()
        .map(|(key, value)| format!("{key}={value}"))
        // An autoscaler would otherwise count the pods of completed sources.
        .chain([format!("!{JOB_NAME}")]);
    let running = format!("{running}/{}", states.len() - completed);
    let connectors: Vec<_> = states.into_iter().map(|it| connector(view, it)).collect();
    RivvenConnectStatus {
        phase: Some(decided.phase()),
        reason: Some(decided.reason().as_str().to_owned()),
        message: Some(decided.message().to_owned()),
        observed_generation: object.metadata.generation,
        replicas: Some(u32::try_from(pods).unwrap_or(u32::MAX)),
        ready: Some(format!("{up}/{}", observed.placement.runs.len())),
        running: Some(running),
        records_per_second: total(&connectors, |it| it.records_per_second),
        lag: total(&connectors, |it| it.lag),
        selector: Some(pairs.collect::<Vec<_>>().join(",")),
        conditions: new_conditions(object, decided, now),
        connectors,
        blocked_by: BlockedBy::list(decided.blocked_by()),
        confirmations: Some(Confirmation::list(decided)),
        remembered: remembered::of(object.annotations()),
    }
}

fn connector(view: &ConnectView, state: connect::ConnectorState) -> ConnectorStatus {
    let observed = &view.observation.spec;
    let pod = state
        .worker
        .and_then(|worker| observed.worker(worker)?.current());
    let lag = view.lags.get(&state.id).copied();
    let report = state.report;
    // The worker restarts a connector after each error.
    let restarts = report
        .as_ref()
        .map(|report| u32::try_from(report.errors).unwrap_or(u32::MAX));
    let requested = observed
        .requested
        .connectors
        .iter()
        .find(|it| it.id == state.id);
    let refusal = requested.and_then(|it| it.refusal.as_ref());
    let is_stopped = observed.requested.replicas == 0
        && observed.workers.is_empty()
        && state.state != connect::State::Completed;
    let message = match &state.state {
        _ if is_stopped => Some("replicas is 0"),
        connect::State::Waiting(why) | connect::State::Unknown(why) => Some(why.as_str()),
        connect::State::Completed => {
            Some("it has completed; to run it again, change it or delete its Job")
        }
        connect::State::Running if !observed.health => {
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
    let (id, reports) = (&state.id, &view.reports);
    let is_source = id.role == connect::Role::Source;
    let slot = reports
        .slots
        .iter()
        .find(|it| is_source && it.source == id.name);
    let mut status = ConnectorStatus {
        name: id.name.clone(),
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
        replication_slot: slot.map(|it| it.name.clone()),
        retained_wal_bytes: None,
        address: view.addresses.get(&id.name).filter(|_| is_source).cloned(),
        copy: None,
        stale_tables: reports.stale_tables.get(id).cloned().unwrap_or_default(),
    };
    if let Some(figures) = reports.stats.get(id) {
        add_stats(&mut status, figures, &view.observation.meta.namespace);
    }
    status
}

/// Adds what is reported about a connector but decides nothing.
fn add_stats(connector: &mut ConnectorStatus, figures: &ConnectorStats, namespace: &str) {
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
            tables_left: u64::try_from(copy.tables_left).ok().filter(fits)?,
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

/// A record that passes a source and a sink counts once: where there are sinks, only they count.
fn total(
    connectors: &[ConnectorStatus],
    figure: fn(&ConnectorStatus) -> Option<u64>,
) -> Option<u64> {
    let is_sink = |it: &ConnectorStatus| it.type_ == ConnectorType::Sink;
    let has_sinks = connectors.iter().any(is_sink);
    let counted = connectors.iter().filter(|it| is_sink(it) == has_sinks);
    let sum = counted.filter_map(figure).reduce(u64::saturating_add);
    sum.filter(|it| i64::try_from(*it).is_ok())
}

/// An idle database also writes WAL, which must not cause writes of the status.
const fn coarse(bytes: u64) -> u64 {
    if bytes < 16 << 20 {
        0
    } else {
        1 << bytes.ilog2()
    }
}
