//! The source `http`: polls a URL and publishes each response body as it is.

use std::time::Duration;

use anyhow::Result;
use async_trait::async_trait;
use reqwest::{Method, Url};
use rivven_protocol::BatchRecord;
use serde::Deserialize;

use super::publisher::{MAX_RECORD_BYTES, Publisher, Route, Target};
use crate::config::number;
use crate::connector::Connector;
use crate::context::Context;
use crate::error::Failure;
use crate::http::{self, Auth, Client, Headers};
use crate::status::State;
use crate::tls::Tls;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    url: String,
    #[serde(default = "number::<5000>")]
    poll_interval_ms: u64,
    #[serde(default = "number::<30>")]
    timeout_secs: u64,
    #[serde(default)]
    headers: Headers,
    auth: Option<Auth>,
    #[serde(default)]
    tls: Tls,
}

pub(crate) struct Poller {
    target: Target,
    client: Client,
    url: Url,
    interval: Duration,
}

impl Poller {
    pub(crate) fn new(target: Target, config: &Config) -> Result<Self> {
        Ok(Self {
            target,
            client: http::client(
                &config.headers,
                config.auth.as_ref(),
                &config.tls,
                config.timeout_secs,
            )?,
            url: http::url(&config.url)?,
            interval: Duration::from_millis(config.poll_interval_ms),
        })
    }
}

#[async_trait]
impl Connector for Poller {
    async fn run(&self, context: &Context) -> Result<(), Failure> {
        let mut publisher = Publisher::open(context, &self.target).await?;
        loop {
            let request = self.client.request(Method::GET, self.url.clone());
            let response = http::send(request).await?;
            if !response.status().is_success() {
                let remedy = "check url, auth and the server";
                return Err(self.client.failure(&response, "the server", remedy).into());
            }
            let body = http::body(response, MAX_RECORD_BYTES).await?;
            if !body.is_empty() {
                let record = BatchRecord {
                    key: None,
                    value: body.into(),
                };
                publisher
                    .push(&self.target.topic, Route::Hash(0), record)
                    .await?;
                publisher.flush().await?;
            }
            context.status.add_progress();
            context.status.set(State::Running);
            if !context.pause(self.interval).await {
                return Ok(());
            }
        }
    }

    fn warnings(&self, _context: &Context) -> Vec<String> {
        let warning = "with poll_interval_ms: 0 the source polls without a pause: set an interval";
        Vec::from_iter(self.interval.is_zero().then(|| warning.to_owned()))
    }
}
