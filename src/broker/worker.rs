//! The workers of connects: what each says of its connectors, and since when one has not failed any
//! more.
//!
//! The released worker says "starting" of a connector for ever, and counts how often it failed. So
//! a connector whose count has just grown may be failing still, and one whose count has stood for
//! longer than its worker ever waits before it starts it again is running. That the count has stood
//! is remembered here; a new process takes any failure for a new one.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rivven_fsm::connect::{Answer, Connector, Report, Role};
use serde::Deserialize;
use tokio::time::Instant;

use super::error::Error;
use super::secrets::without_logins;
use super::text::one_line;

/// How long an answer counts. Shorter than the time after which connects are looked at again.
const COUNTS: Duration = Duration::from_secs(25);
/// How soon one that did not answer is asked again.
const RETRY: Duration = Duration::from_secs(1);
/// How long after a failure a connector may be waiting for its next start: the worker waits a
/// minute at most, and the start may take as long.
const FAILS_FOR: Duration = Duration::from_secs(150);
/// How long after its start a worker is not believed that nothing failed: the first attempts may
/// still be going on.
const SETTLES_AFTER: u64 = 5;
/// How many connectors a worker is believed to run.
const MOST_CONNECTORS: usize = 1000;

/// What `/health` says.
#[derive(Debug, Deserialize)]
pub(super) struct WorkerHealth {
    sources: Vec<ConnectorHealth>,
    sinks: Vec<ConnectorHealth>,
    uptime_secs: Option<u64>,
}

#[derive(Debug, Deserialize)]
struct ConnectorHealth {
    name: String,
    errors_count: u64,
    last_error: Option<String>,
}

/// What one start of a worker answered.
struct Remembered {
    container_id: String,
    answer: Answer,
    at: Instant,
    counts_for: Duration,
    /// How often each connector had failed when it last failed, and when that was seen.
    failed: BTreeMap<Connector, (u64, Instant)>,
}

type Slot = Arc<tokio::sync::Mutex<Option<Remembered>>>;

/// The workers, by namespace and Deployment.
#[derive(Default)]
pub(super) struct Workers(Mutex<HashMap<(String, String), Slot>>);

impl Workers {
    pub(super) async fn ask<F>(
        &self,
        namespace: &str,
        worker: &str,
        container_id: &str,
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
            .filter(|remembered| remembered.container_id == container_id);
        let mut failed = match before {
            Some(remembered) if remembered.at.elapsed() < remembered.counts_for => {
                return slot.insert(remembered).answer.clone();
            }
            before => before
                .map(|remembered| remembered.failed)
                .unwrap_or_default(),
        };
        let (answer, counts_for) = match health().await {
            Ok(health)
                if health
                    .uptime_secs
                    .is_some_and(|uptime| uptime < SETTLES_AFTER) =>
            {
                (
                    Answer::Missing {
                        why: "it started a moment ago".to_owned(),
                    },
                    RETRY,
                )
            }
            Ok(health) => (Answer::Reported(reports(health, &mut failed)), COUNTS),
            Err(error) => (
                Answer::Missing {
                    why: of_a_worker(error),
                },
                RETRY,
            ),
        };
        let (container_id, at) = (container_id.to_owned(), Instant::now());
        slot.insert(Remembered {
            container_id,
            answer,
            at,
            counts_for,
            failed,
        })
        .answer
        .clone()
    }

    pub(super) fn forget(&self, namespace: &str, is_one: impl Fn(&str) -> bool) {
        let mut all = self.0.lock();
        all.retain(|(home, worker), _| home != namespace || !is_one(worker));
    }
}

fn reports(
    health: WorkerHealth,
    failed: &mut BTreeMap<Connector, (u64, Instant)>,
) -> BTreeMap<Connector, Report> {
    let of = |role, connectors: Vec<ConnectorHealth>| {
        connectors
            .into_iter()
            .map(move |connector| (role, connector))
    };
    let reports: BTreeMap<_, _> = of(Role::Source, health.sources)
        .chain(of(Role::Sink, health.sinks))
        .take(MOST_CONNECTORS)
        .map(|(role, connector)| {
            let id = Connector {
                role,
                name: connector.name,
            };
            let errors = connector.errors_count;
            let last = failed.entry(id.clone()).or_insert((0, Instant::now()));
            if errors != last.0 {
                *last = (errors, Instant::now());
            }
            let failing = errors > 0 && last.1.elapsed() < FAILS_FOR;
            // Drivers quote the URL that they cannot reach.
            let last_error = connector
                .last_error
                .map(|words| one_line(&without_logins(&words)));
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

/// The error in words that do not speak of a broker.
fn of_a_worker(error: Error) -> String {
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
    async fn a_connector_fails_until_its_count_has_stood() {
        let workers = Workers::default();
        let ask = async |container_id: &str, errors, uptime| {
            let answer = workers
                .ask("ns", "w", container_id, async || Ok(health(errors, uptime)))
                .await;
            failing(&answer)
        };
        assert_eq!(ask("1", 0, 1).await, None, "it started a moment ago");
        tokio::time::advance(RETRY).await;
        assert_eq!(ask("1", 0, 9).await, Some(false));
        assert_eq!(ask("1", 5, 9).await, Some(false), "the answer still counts");
        tokio::time::advance(COUNTS).await;
        assert_eq!(ask("1", 5, 9).await, Some(true));
        tokio::time::advance(FAILS_FOR).await;
        assert_eq!(ask("1", 6, 9).await, Some(true), "it failed once more");
        tokio::time::advance(FAILS_FOR).await;
        assert_eq!(ask("1", 6, 9).await, Some(false));
        assert_eq!(ask("2", 6, 9).await, Some(true), "another start of it");
    }

    #[tokio::test(start_paused = true)]
    async fn one_that_does_not_answer_is_not_believed_to_run() {
        let workers = Workers::default();
        let answer = workers
            .ask("ns", "w", "1", async || {
                Err(Error::Unreachable("gone".to_owned()))
            })
            .await;
        assert!(matches!(answer, Answer::Missing { .. }));
        workers.forget("ns", |worker| worker == "w");
        assert!(workers.0.lock().is_empty());
    }

    #[test]
    fn the_login_in_a_url_is_not_told() {
        let body = r#"{"sinks":[],"sources":[{"name":"a","errors_count":1,"last_error":"cannot reach postgres://app:p@ss/w@db:5432/x"}]}"#;
        let reports = reports(serde_json::from_str(body).unwrap(), &mut BTreeMap::new());
        let told = reports.into_values().next().unwrap().last_error.unwrap();
        assert_eq!(told, "cannot reach postgres://[redacted]@db:5432/x");
    }
}
