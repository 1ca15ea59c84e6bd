//! The sink `stdout`.

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use async_trait::async_trait;
use rivven_protocol::MessageData;
use serde::Deserialize;

use super::destination::{Batch, Batching, Destination};
use super::envelope;
use super::json::indented;
use crate::config::default_true;

#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Format {
    #[default]
    Pretty,
    Json,
    Text,
    Tsv,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Stdout {
    #[serde(default)]
    format: Format,
    #[serde(default)]
    pretty: bool,
    #[serde(default = "default_true")]
    include_metadata: bool,
    #[serde(default)]
    color: bool,
}

impl Stdout {
    pub(crate) fn checked(mut self) -> Result<Self> {
        ensure!(!self.color, "color is unsupported: remove it");
        if self.pretty {
            ensure!(
                matches!(self.format, Format::Json | Format::Pretty),
                "pretty applies only to the format json: remove it"
            );
            self.format = Format::Pretty;
        }
        Ok(self)
    }

    fn format(&self, topic: &str, record: &MessageData) -> Result<String> {
        let is_json = matches!(self.format, Format::Json | Format::Pretty);
        let json = envelope::encode(topic, record, is_json && self.include_metadata)?;
        Ok(match self.format {
            Format::Pretty => indented(&json).unwrap_or(json),
            Format::Text if self.include_metadata => format!("record {topic} {json}"),
            Format::Tsv if self.include_metadata => {
                let time = envelope::time(record).to_rfc3339();
                format!("{time}\trecord\t{topic}\t{}", json.replace('\t', " "))
            }
            Format::Json | Format::Text | Format::Tsv => json,
        })
    }
}

#[async_trait]
impl Destination for Stdout {
    fn batching(&self) -> Batching {
        Batching::ordered(1000, Duration::ZERO)
    }

    async fn write(&self, batch: Arc<Batch>) -> Result<()> {
        let mut text = String::new();
        for record in &batch.records {
            text.extend([&self.format(&batch.partition.topic, record)?, "\n"]);
        }
        // One locked write, so that the lines of several sinks do not mix.
        let print = move || std::io::stdout().write_all(text.as_bytes());
        tokio::task::spawn_blocking(print)
            .await?
            .context("cannot write to standard output; check what reads it")?;
        Ok(())
    }
}
