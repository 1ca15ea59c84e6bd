//! Asks the broker for its version, which decides whether the workarounds apply.

use std::net::SocketAddrV4;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use http_body_util::BodyExt;
use rivven_contract::versions::is_tested;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use crate::broker::{self, OWN_SOURCE};

/// No container is replaced faster, so a new connection never gets the version of an earlier one.
const MAX_AGE: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(10);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Version {
    broker: SocketAddrV4,
    broker_http: SocketAddrV4,
    last: Mutex<Option<(String, Instant)>>,
}

impl Version {
    pub(crate) fn new(broker: SocketAddrV4, broker_http: SocketAddrV4) -> Self {
        Self {
            broker,
            broker_http,
            last: Mutex::default(),
        }
    }

    /// Fails if the broker does not answer, because a guess could leave a client unprotected.
    pub(crate) async fn needs_workarounds(&self) -> Result<bool> {
        let version = timeout(TIMEOUT, self.current()).await.ok();
        let version = version.context("the broker's /metrics does not answer: see its log")??;
        Ok(is_tested(&version))
    }

    /// Whether the broker reports a version without workarounds, within the time that a probe can wait.
    pub(crate) async fn is_known_to_be_other(&self) -> bool {
        let answer = timeout(PROBE_TIMEOUT, self.needs_workarounds()).await;
        matches!(answer, Ok(Ok(false)))
    }

    async fn current(&self) -> Result<String> {
        let mut last = self.last.lock().await;
        if let Some((version, asked)) = &*last
            && asked.elapsed() < MAX_AGE
        {
            return Ok(version.clone());
        }
        let version = loop {
            if let Ok(version) = self.ask().await {
                break version;
            }
            // A starting broker can open its client port first.
            let open = broker::connect(OWN_SOURCE, self.broker).await;
            drop(open.context("cannot connect to the broker")?);
            sleep(Duration::from_millis(100)).await;
        };
        if last.as_ref().is_none_or(|(before, _)| *before != version) {
            let workarounds = is_tested(&version);
            tracing::info!(version, workarounds, "found the broker");
        }
        *last = Some((version.clone(), Instant::now()));
        Ok(version)
    }

    async fn ask(&self) -> Result<String> {
        let response = broker::get(self.broker_http, "/metrics").await?;
        ensure!(!response.status().is_server_error());
        let body = response.into_body().collect().await?.to_bytes();
        let text = String::from_utf8_lossy(&body);
        let version = text.lines().find_map(|line| {
            let mut labels = line.strip_prefix("rivven_info{")?.split([',', '}']);
            labels.find_map(|label| label.strip_prefix("version=\"")?.strip_suffix('"'))
        });
        Ok(version.unwrap_or("unknown").to_owned())
    }
}
