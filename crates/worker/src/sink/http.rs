//! The sink `http`: sends records to a webhook.

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use async_trait::async_trait;
use base64::prelude::{BASE64_STANDARD, Engine};
use reqwest::{Method, Response, Url};
use rivven_protocol::MessageData;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::Mutex;

use super::destination::{Batch, Batching, Destination};
use super::envelope;
use crate::config::{default_true, number};
use crate::http::{self, Auth, Client, Headers};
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
    #[serde(default = "default_true")]
    include_metadata: bool,
    #[serde(default)]
    include_key: bool,
    #[serde(default = "bad_record_statuses")]
    reject_statuses: Vec<u16>,
}

/// Only these statuses always mean a bad record. An expired token must not cause dead letters.
fn bad_record_statuses() -> Vec<u16> {
    vec![400, 413, 422]
}

struct Accepted {
    topic: String,
    record: MessageData,
}

pub(crate) struct Webhook {
    client: Client,
    method: Method,
    url: Url,
    config: Config,
    /// The topic and the last record that the receiver has accepted.
    last_accepted: Mutex<Option<Accepted>>,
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
        ensure!(
            config
                .reject_statuses
                .iter()
                .all(|status| (400..600).contains(status)),
            "reject_statuses is invalid: list statuses from 400 to 599"
        );
        ensure!(
            config.include_metadata || !config.include_key,
            "include_key adds the key to the metadata's envelope: remove include_metadata: false"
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
            last_accepted: Mutex::default(),
        })
    }

    async fn send(&self, topic: &str, records: &[&MessageData]) -> Result<Response> {
        let request = self.client.request(self.method.clone(), self.url.clone());
        http::send(request.body(self.body(topic, records)?)).await
    }

    fn body(&self, topic: &str, records: &[&MessageData]) -> Result<Vec<u8>> {
        let is_array = self.config.batch_size > 1;
        let mut body = Vec::new();
        for record in records {
            if is_array {
                body.push(if body.is_empty() { b'[' } else { b',' });
            }
            envelope::write(&mut body, topic, record, self.config.include_metadata)?;
            if self.config.include_key {
                add_key(&mut body, record.key.as_deref())?;
            }
        }
        body.extend(is_array.then_some(b']'));
        Ok(body)
    }
}

/// Adds a field to the envelope with which `body` ends.
fn add_key(body: &mut Vec<u8>, key: Option<&[u8]>) -> Result<()> {
    let (name, value) = match key.map(|key| envelope::as_text(key).ok_or(key)).transpose() {
        Ok(text) => ("key", json!(text)),
        Err(bytes) => ("key_base64", json!(BASE64_STANDARD.encode(bytes))),
    };
    body.pop();
    Ok(write!(body, r#","{name}":{value}}}"#)?)
}

#[async_trait]
impl Destination for Webhook {
    fn batching(&self) -> Batching {
        Batching::ordered(
            self.config.batch_size,
            Duration::from_millis(self.config.batch_timeout_ms),
        )
    }

    async fn write(&self, batch: Arc<Batch>) -> Result<()> {
        while let Some(records) = batch.next_request() {
            let topic = &batch.partition.topic;
            let response = self.send(topic, &records).await?;
            let status = response.status();
            let failure = self.client.failure(
                &response,
                "the receiver",
                "check url, auth and the receiver; if this status means a bad record, add it to reject_statuses",
            );
            // Read only so that the connection can be reused.
            let _ = http::body(response, 64 << 10).await;
            match status.as_u16() {
                200..300 => {
                    *self.last_accepted.lock().await = records.last().map(|last| Accepted {
                        topic: topic.clone(),
                        record: (*last).clone(),
                    });
                    batch.delivery.grow_requests();
                    for record in records {
                        batch.delivery.accept(record);
                    }
                }
                code if self.config.reject_statuses.contains(&code) => {
                    batch.delivery.split_or_reject(&records, &status);
                }
                _ => {
                    batch.delivery.fail(&records, &failure);
                    return Err(failure);
                }
            }
        }
        Ok(())
    }

    fn needs_truncates_in_order(&self) -> bool {
        true
    }

    /// Repeats the last delivered record, which a receiver must expect after any restart.
    async fn probe(
        &self,
        batch: &Batch,
        _suspect: &MessageData,
        previous: Option<&MessageData>,
    ) -> Result<bool> {
        let response = match (&*self.last_accepted.lock().await, previous) {
            (Some(Accepted { topic, record }), _) => self.send(topic, &[record]).await?,
            (None, Some(record)) => self.send(&batch.partition.topic, &[record]).await?,
            (None, None) => return Ok(false),
        };
        Ok(response.status().is_success())
    }

    fn warnings(&self) -> Vec<String> {
        Vec::from_iter(http::unused_tls(&self.url, &self.config.tls))
    }
}
