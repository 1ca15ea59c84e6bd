//! The sink `http`: sends records to a webhook.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use async_trait::async_trait;
use reqwest::{Client, Method, StatusCode, Url};
use rivven_protocol::MessageData;
use serde::Deserialize;

use super::destination::{Batch, Batching, Destination, Rejection};
use super::envelope;
use crate::config::{number, yes};
use crate::http::{self, Auth, Headers};
use crate::tls::Tls;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    url: String,
    method: Option<String>,
    #[serde(default)]
    headers: Headers,
    auth: Option<Auth>,
    #[serde(default)]
    tls: Tls,
    #[serde(default = "number::<30>")]
    timeout_secs: u64,
    #[serde(default = "number::<1>")]
    batch_size: u64,
    #[serde(default = "number::<1000>")]
    batch_timeout_ms: u64,
    #[serde(default = "yes")]
    include_metadata: bool,
}

pub(crate) struct Webhook {
    client: Client,
    method: Method,
    url: Url,
    config: Config,
}

impl Webhook {
    pub(crate) fn new(config: Config) -> Result<Self> {
        let method = match config.method.as_deref() {
            None | Some("POST") => Method::POST,
            Some("PUT") => Method::PUT,
            Some("PATCH") => Method::PATCH,
            Some(_) => bail!("method is unsupported: use POST, PUT or PATCH"),
        };
        ensure!(
            !config.url.contains('{'),
            "placeholders in url are unsupported: use one sink for each URL"
        );
        let client = http::client(
            &config.headers,
            config.auth.as_ref(),
            &config.tls,
            config.timeout_secs,
        )?;
        Ok(Self {
            client,
            method,
            url: http::url(&config.url)?,
            config,
        })
    }

    async fn send(&self, topic: &str, records: &[MessageData]) -> Result<StatusCode> {
        let items = records
            .iter()
            .map(|record| envelope::encode(topic, record, self.config.include_metadata));
        let mut body = items.collect::<Result<Vec<_>>>()?.join(",");
        if self.config.batch_size > 1 {
            body = format!("[{body}]");
        }
        let response = http::send(
            self.client
                .request(self.method.clone(), self.url.clone())
                .body(body),
        )
        .await?;
        let status = response.status();
        // Read only so that the connection can be reused.
        let _ = http::body(response, 64 << 10).await;
        Ok(status)
    }
}

#[async_trait]
impl Destination for Webhook {
    fn batching(&self) -> Batching {
        Batching::ordered(
            self.config.batch_size,
            Duration::from_millis(self.config.batch_timeout_ms),
        )
    }

    async fn write(&self, batch: Arc<Batch>) -> Result<Vec<Rejection>> {
        let mut rejections = Vec::new();
        let mut pending = vec![&batch.records[..]];
        while let Some(records) = pending.pop() {
            let status = self.send(&batch.partition.topic, records).await?;
            // Only these blame the record. An expired token must not cause dead letters.
            let is_rejected = matches!(status.as_u16(), 400 | 413 | 422);
            match records {
                _ if status.is_success() => {}
                _ if !is_rejected => {
                    bail!("the receiver answered {status}: check url, auth and the receiver")
                }
                [record] => rejections.push(Rejection {
                    record: record.clone(),
                    reason: status.to_string(),
                }),
                _ => {
                    let (first, second) = records.split_at(records.len() / 2);
                    pending.extend([second, first]);
                }
            }
        }
        Ok(rejections)
    }
}
