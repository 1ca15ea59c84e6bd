//! The connector health that Connect workers report.
//!
//! The released worker always reports a connector as "starting", and counts its failures. A
//! connector is considered failing until its count has been stable for longer than the worker's
//! maximum back-off. This is tracked in memory, so a restarted operator treats any failure as new.
//! `rivven-worker` reports the state itself.
//!
//! A response is valid only for the start of the broker under which it was given. Otherwise a connect would be
//! Ready by a response from before an outage, and then fail for the errors of that outage.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use parking_lot::Mutex;
use rivven_broker_client::redact::without_logins;
use rivven_contract::worker::{
    ConnectorHealth, CopyProgress, StaleTable, State, Verified, WorkerHealth,
};
use rivven_fsm::connect::{Answer, Connector, Report, Role, StaleTables};
use rivven_fsm::facts::Pod;
use tokio::time::Instant;

use crate::broker::error::Error;
use crate::broker::text::one_line;

/// The lifetime of a cached response. Shorter than the requeue interval of a RivvenConnect.
const TTL: Duration = Duration::from_secs(25);
/// The delay before a failed request is retried.
const RETRY: Duration = Duration::from_secs(1);
/// A worker restarts a failed connector within a minute, and the start may take another.
const FAILURE_WINDOW: Duration = Duration::from_secs(150);
/// For this long after a start of the broker, an unhealthy connector is expected to recover within seconds.
const RECONNECTS_WITHIN: Duration = Duration::from_mins(1);
/// A younger worker's report is not trusted, because first attempts may still be running.
const MIN_UPTIME_SECS: u64 = 5;
const MAX_CONNECTORS: usize = 1000;
const MAX_STALE_TABLES: usize = 20;
const MAX_WARNINGS: usize = 4;

fn copy(connector: &ConnectorHealth) -> Option<CopyProgress> {
    connector.copy.as_ref().map(|copy| CopyProgress {
        table: one_line(&copy.table),
        waiting_for: copy.waiting_for.as_deref().map(words),
        ..*copy
    })
}

fn stale_tables(connector: &ConnectorHealth) -> Option<Vec<StaleTable>> {
    let listed = connector.stale_tables.iter().take(MAX_STALE_TABLES);
    let listed = listed.map(|stale| StaleTable {
        table: one_line(&stale.table),
        cause: words(&stale.cause),
    });
    StaleTables::is_conclusive(
        connector.stale_tables.len(),
        connector.status == State::Running,
    )
    .then(|| listed.collect())
}

/// Drivers quote the URL that they cannot reach.
fn words(text: &str) -> String {
    one_line(&without_logins(text))
}

/// The figures of a connector, which only `rivven-worker` reports.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ConnectorStats {
    records: Option<u64>,
    pub records_per_second: Option<u64>,
    pub lag: Option<u64>,
    pub dead_letters: Option<u64>,
    pub retained_wal_bytes: Option<u64>,
    /// A CDC source has stopped, and waits for a person to let it start over.
    pub changes_missing: bool,
    /// When its count of errors was last seen to change.
    pub last_error_at: Option<Instant>,
    pub copy: Option<CopyProgress>,
    /// `None`: the source may not know them yet.
    pub stale_tables: Option<Vec<StaleTable>>,
    pub warnings: Vec<String>,
    pub comparison: Option<Verified>,
}

type Stats = BTreeMap<Connector, ConnectorStats>;

/// Identifies a start of the workers' broker. `None`: the cluster does not serve.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct BrokerStart(Option<(String, Option<DateTime<Utc>>)>);

impl BrokerStart {
    pub(crate) fn of(serving: Option<Pod>) -> Self {
        Self(serving.map(|pod| (pod.uid, pod.ready_changed)))
    }
}

/// The cached response of one worker container.
struct Cached {
    container_id: String,
    broker: BrokerStart,
    /// When `broker` was seen to change.
    broker_changed_at: Option<Instant>,
    answer: Answer,
    at: Instant,
    ttl: Duration,
    failed: BTreeMap<Connector, Errors>,
    stats: Stats,
}

/// The errors of a connector, as of the last response.
struct Errors {
    count: u64,
    /// When the count was observed to change.
    changed_at: Instant,
    /// Whether a higher count in the next response shows a new failure.
    is_baseline: bool,
}

/// The next response may count errors from while the broker was away, which say nothing about a connector.
fn without_baseline(mut failed: BTreeMap<Connector, Errors>) -> BTreeMap<Connector, Errors> {
    for errors in failed.values_mut() {
        errors.is_baseline = false;
    }
    failed
}

type Slot = Arc<tokio::sync::Mutex<Option<Cached>>>;

/// The workers, by namespace and Deployment.
#[derive(Default)]
pub(in crate::broker) struct Workers(Mutex<HashMap<(String, String), Slot>>);

impl Workers {
    pub(in crate::broker) async fn ask<F>(
        &self,
        namespace: &str,
        worker: &str,
        container_id: &str,
        broker: &BrokerStart,
        health: impl FnOnce() -> F,
    ) -> Answer
    where
        F: Future<Output = Result<WorkerHealth, Error>>,
    {
        let slot = {
            let mut all = self.0.lock();
            all.entry((namespace.to_owned(), worker.to_owned()))
                .or_default()
                .clone()
        };
        let mut slot = slot.lock().await;
        let before = slot
            .take()
            .filter(|cached| cached.container_id == container_id);
        let broker_changed_at = before.as_ref().and_then(|cached| {
            let has_changed = cached.broker != *broker;
            has_changed.then(Instant::now).or(cached.broker_changed_at)
        });
        let (mut failed, last) = match before {
            Some(cached) if cached.broker != *broker => (
                without_baseline(cached.failed),
                Some((cached.at, cached.stats)),
            ),
            Some(cached) if cached.at.elapsed() < cached.ttl => {
                return slot.insert(cached).answer.clone();
            }
            Some(cached) => (cached.failed, Some((cached.at, cached.stats))),
            None => (BTreeMap::new(), None),
        };
        let mut stats = Stats::new();
        let (answer, ttl) = match health().await {
            Ok(health)
                if health
                    .uptime_secs
                    .is_some_and(|uptime| uptime < MIN_UPTIME_SECS) =>
            {
                (
                    Answer::Missing {
                        why: "it started a moment ago".to_owned(),
                    },
                    RETRY,
                )
            }
            Ok(health) => {
                stats = stats_since(&health, last.as_ref());
                let mut connectors = health.sources.iter().chain(&health.sinks);
                let reconnects = connectors.any(|it| it.status == State::Unhealthy)
                    && broker_changed_at.is_some_and(|at| at.elapsed() < RECONNECTS_WITHIN);
                let reports = reports(health, &mut failed);
                for (id, stats) in &mut stats {
                    stats.last_error_at = failed.get(id).map(|it| it.changed_at);
                }
                let ttl = if reconnects { RETRY } else { TTL };
                (Answer::Reported(reports), ttl)
            }
            Err(error) => (
                Answer::Missing {
                    why: error_message(error),
                },
                RETRY,
            ),
        };
        let (container_id, at) = (container_id.to_owned(), Instant::now());
        slot.insert(Cached {
            container_id,
            broker: broker.clone(),
            broker_changed_at,
            answer,
            at,
            ttl,
            failed,
            stats,
        })
        .answer
        .clone()
    }

    /// Returns the figures of the last response.
    pub(in crate::broker) async fn stats(&self, namespace: &str, worker: &str) -> Option<Stats> {
        let key = (namespace.to_owned(), worker.to_owned());
        let slot = self.0.lock().get(&key).cloned()?;
        Some(slot.lock().await.as_ref()?.stats.clone())
    }

    pub(in crate::broker) fn forget(&self, namespace: &str, matches: impl Fn(&str) -> bool) {
        let mut all = self.0.lock();
        all.retain(|(ns, worker), _| ns != namespace || !matches(worker));
    }
}

fn stats_since(health: &WorkerHealth, last: Option<&(Instant, Stats)>) -> Stats {
    let sources = health.sources.iter().map(|source| (Role::Source, source));
    let sinks = health.sinks.iter().map(|sink| (Role::Sink, sink));
    let stats = |(role, connector): (Role, &ConnectorHealth)| {
        let name = connector.name.clone();
        let id = Connector { role, name };
        // The released worker stays in this state, and counts nothing.
        let records = connector
            .events_processed
            .filter(|_| connector.status != State::Starting);
        let records_per_second = last.and_then(|(at, stats)| {
            let added = records?.checked_sub(stats.get(&id)?.records?)?;
            Some(added.div_ceil(at.elapsed().as_secs().max(1)))
        });
        (
            id,
            ConnectorStats {
                records,
                records_per_second,
                lag: connector.lag,
                dead_letters: connector.dead_letters,
                retained_wal_bytes: connector.retained_wal_bytes,
                changes_missing: connector.changes_missing.is_some(),
                last_error_at: None,
                copy: copy(connector),
                stale_tables: stale_tables(connector),
                warnings: connector
                    .warnings
                    .iter()
                    .take(MAX_WARNINGS)
                    .map(|it| words(&it.message))
                    .collect(),
                comparison: connector.verify.as_ref().map(|it| Verified {
                    message: words(&it.message),
                    ..*it
                }),
            },
        )
    };
    sources
        .chain(sinks)
        .take(MAX_CONNECTORS)
        .map(stats)
        .collect()
}

fn reports(
    health: WorkerHealth,
    failed: &mut BTreeMap<Connector, Errors>,
) -> BTreeMap<Connector, Report> {
    let of = |role, connectors: Vec<ConnectorHealth>| {
        connectors
            .into_iter()
            .map(move |connector| (role, connector))
    };
    let reports: BTreeMap<_, _> = of(Role::Source, health.sources)
        .chain(of(Role::Sink, health.sinks))
        .take(MAX_CONNECTORS)
        .map(|(role, connector)| {
            let id = Connector {
                role,
                name: connector.name,
            };
            let errors = connector.errors_count;
            let last = failed.entry(id.clone()).or_insert(Errors {
                count: 0,
                changed_at: Instant::now(),
                is_baseline: false,
            });
            let has_failed_again = last.is_baseline && errors != last.count;
            if errors != last.count {
                (last.count, last.changed_at) = (errors, Instant::now());
            }
            last.is_baseline = true;
            let failing = match connector.status {
                State::Failed | State::Unhealthy => true,
                // A connector that fails again and again also runs in between.
                State::Running => has_failed_again,
                _ => errors > 0 && last.changed_at.elapsed() < FAILURE_WINDOW,
            };
            // The worker's error has the command too, but redaction could garble it.
            let stopped = connector.changes_missing.map(|cause| {
                format!("changes may be missing; its message in status.connectors has the command to continue without them. Cause: {cause}")
            });
            let last_error = stopped.or(connector.last_error).as_deref().map(words);
            (
                id,
                Report {
                    errors,
                    last_error,
                    failing,
                },
            )
        })
        .collect();
    failed.retain(|connector, _| reports.contains_key(connector));
    reports
}

/// Returns the message without the prefix that mentions a broker.
fn error_message(error: Error) -> String {
    match error {
        Error::Unreachable(words) | Error::Protocol(words) | Error::Refused { words, .. } => words,
        Error::Timeout(limit) => format!("no answer within {limit:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn health(errors: u64, uptime: u64) -> WorkerHealth {
        let body = format!(
            r#"{{"status":"unhealthy","broker_connected":false,"uptime_secs":{uptime},"sinks":[],
                "sources":[{{"name":"a","status":"starting","events_processed":0,"errors_count":{errors},"last_error":"no"}}]}}"#
        );
        serde_json::from_str(&body).unwrap()
    }

    fn failing(answer: &Answer) -> Option<bool> {
        let id = Connector {
            role: Role::Source,
            name: "a".to_owned(),
        };
        match answer {
            Answer::Reported(reports) => reports.get(&id).map(|report| report.failing),
            _ => None,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn throughput_is_measured_between_responses_of_one_container() {
        let workers = Workers::default();
        let rate = async |container_id: &str, records| {
            let mut health = health(0, 9);
            health.sources[0].status = State::Running;
            health.sources[0].events_processed = Some(records);
            tokio::time::advance(TTL).await;
            workers
                .ask(
                    "ns",
                    "w",
                    container_id,
                    &BrokerStart::default(),
                    async || Ok(health),
                )
                .await;
            workers
                .stats("ns", "w")
                .await?
                .pop_first()?
                .1
                .records_per_second
        };
        assert_eq!(rate("1", 50).await, None);
        assert_eq!(rate("1", 2550).await, Some(100));
        assert_eq!(rate("1", 2551).await, Some(1));
        assert_eq!(rate("2", 9000).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn connector_is_failing_until_error_count_is_stable() {
        let workers = Workers::default();
        let ask = async |container_id: &str, errors, uptime| {
            let answer = workers
                .ask(
                    "ns",
                    "w",
                    container_id,
                    &BrokerStart::default(),
                    async || Ok(health(errors, uptime)),
                )
                .await;
            failing(&answer)
        };
        assert_eq!(ask("1", 0, 1).await, None, "it started a moment ago");
        tokio::time::advance(RETRY).await;
        assert_eq!(ask("1", 0, 9).await, Some(false));
        assert_eq!(ask("1", 5, 9).await, Some(false), "the answer still counts");
        tokio::time::advance(TTL).await;
        assert_eq!(ask("1", 5, 9).await, Some(true));
        tokio::time::advance(FAILURE_WINDOW).await;
        assert_eq!(ask("1", 6, 9).await, Some(true), "it failed once more");
        tokio::time::advance(FAILURE_WINDOW).await;
        assert_eq!(ask("1", 6, 9).await, Some(false));
        assert_eq!(ask("2", 6, 9).await, Some(true), "another start of it");
    }

    #[tokio::test(start_paused = true)]
    async fn unreachable_worker_is_reported_missing() {
        let workers = Workers::default();
        let answer = workers
            .ask("ns", "w", "1", &BrokerStart::default(), async || {
                Err(Error::Unreachable("gone".to_owned()))
            })
            .await;
        assert!(matches!(answer, Answer::Missing { .. }));
        workers.forget("ns", |worker| worker == "w");
        assert!(workers.0.lock().is_empty());
    }

    #[test]
    fn url_credentials_in_connector_error_are_redacted() {
        let body = r#"{"sinks":[],"sources":[{"name":"a","errors_count":1,"last_error":"cannot reach postgres://app:p@ss/w@db:5432/x"}]}"#;
        let reports = reports(serde_json::from_str(body).unwrap(), &mut BTreeMap::new());
        let error = reports.into_values().next().unwrap().last_error.unwrap();
        assert_eq!(error, "cannot reach postgres://[redacted]@db:5432/x");
    }
}
