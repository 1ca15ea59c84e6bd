//! Asks the running worker how far the source has come.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use rivven_contract::worker::{ConnectorHealth, WorkerHealth};

use super::idle_timeout::with_idle_timeout;
use crate::config::Listener;
use crate::database::Database;
use crate::status::{CopyProgress, State, Status};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// A longer wait is logged, so that the command does not seem to hang.
const LONG_WAIT: Duration = Duration::from_secs(5);

/// The health endpoint of a worker in another process.
struct Remote {
    address: SocketAddr,
    client: reqwest::Client,
}

pub(crate) struct RunningSource<'a> {
    status: &'a Status,
    database: &'a dyn Database,
    /// Where the source runs, unless that is this process.
    remote: Option<Remote>,
    timeout: Duration,
}

impl<'a> RunningSource<'a> {
    pub(crate) fn new(status: &'a Status, database: &'a dyn Database, timeout: Duration) -> Self {
        Self {
            status,
            database,
            remote: None,
            timeout,
        }
    }

    pub(crate) fn in_other_process(mut self, health: &Listener) -> Result<Self> {
        ensure!(
            health.enabled,
            "verify asks the running worker how far the source has come: set settings.health.enabled"
        );
        let host = health.address.filter(|host| !host.is_unspecified());
        let host = host.unwrap_or(Ipv4Addr::LOCALHOST.into());
        let client = reqwest::Client::builder().no_proxy().tls_certs_only([]);
        let address = SocketAddr::new(host, health.port.unwrap_or(8080));
        self.remote = Some(Remote {
            address,
            client: client.timeout(REQUEST_TIMEOUT).build()?,
        });
        Ok(self)
    }

    /// Waits until the topics have every commit that a query has seen so far, and no copy is pending.
    pub(crate) async fn catch_up(&self) -> Result<ConnectorHealth> {
        let is_reached = with_idle_timeout(self.database.log_end(), || 0).await?;
        let started = Instant::now();
        let mut is_logged = false;
        loop {
            let obstacle = match self.report().await {
                Ok(report) => {
                    ensure!(report.status != State::Failed, obstacle(&report));
                    let position = report.log_position.as_deref();
                    if report.copy.is_none() && position.is_some_and(&is_reached) {
                        return Ok(report);
                    }
                    obstacle(&report)
                }
                Err(error) => error.to_string(),
            };
            ensure!(started.elapsed() < self.timeout, obstacle);
            if started.elapsed() > LONG_WAIT && !is_logged {
                is_logged = true;
                tracing::info!("waiting for the source {}", self.status.name);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn report(&self) -> Result<ConnectorHealth> {
        let Some(Remote { address, client }) = &self.remote else {
            return Ok(self.status.report().health);
        };
        let name = self.status.name.as_str();
        let request = async {
            let response = client.get(format!("http://{address}/health")).send();
            let health: WorkerHealth = serde_json::from_slice(&response.await?.bytes().await?)?;
            anyhow::Ok(health.sources.into_iter().find(|it| it.name == name))
        };
        request.await.ok().flatten().with_context(|| {
            format!(
                "no worker with the source {name} answers at {address}: run verify where that worker runs"
            )
        })
    }
}

fn obstacle(source: &ConnectorHealth) -> String {
    const WAIT: &str = "run verify again later, or by hand with a higher --timeout-secs";
    const BEHIND: &str = "the source has not reached the end of the database's log";
    let state = <&str>::from(source.status);
    match (source.status, &source.copy) {
        (State::Unhealthy | State::Failed, _) => {
            let error = source
                .last_error
                .as_deref()
                .unwrap_or("see the worker's log");
            format!("{BEHIND}, because its state is {state}: {error}")
        }
        (_, Some(CopyProgress { table, rows, .. })) => {
            format!("a copy of {table} is still running ({rows} rows so far): {WAIT}")
        }
        (_, None) => format!("{BEHIND}, and its state is {state}: {WAIT}"),
    }
}
