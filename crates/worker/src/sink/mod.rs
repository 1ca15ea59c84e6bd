//! Connectors that read from topics.

mod dead_letters;
mod delivery;
mod destination;
mod elasticsearch;
mod entry;
mod envelope;
mod formats;
mod http;
mod json;
mod last_delivered;
mod missing_rows;
mod names;
mod objects;
mod poison_record;
mod portable_json;
mod rate;
mod reader;
mod runner;
mod stdout;
mod stores;
mod subscription;
mod tables;
mod truncate_order;
mod untrimmed;

use std::sync::Arc;

use anyhow::{Result, bail};
use rivven_contract::trim::trim;
use serde_json::Value;

use self::destination::Destination;
use self::entry::Entry;
use self::objects::Objects;
use self::runner::Sink;
use self::stores::Provider;
use self::untrimmed::Untrimmed;
use crate::config::parse;
use crate::connector::Connector;

/// The settings that name where a sink stores its data. A sink has at most one of them.
const PLACES: [&str; 2] = ["prefix", "index"];

pub(crate) fn create(entry: &Value) -> Result<Box<dyn Connector>> {
    let untrimmed = PLACES.into_iter().find_map(|setting| {
        let name = entry["config"][setting].as_str()?;
        (trim(name) != name).then_some((setting, name))
    });
    let Some((setting, name)) = untrimmed else {
        return Ok(Box::new(sink(entry)?));
    };
    let mut trimmed = entry.clone();
    trimmed["config"][setting] = trim(name).into();
    let trimmed = sink(&trimmed)?;
    Ok(match sink(entry) {
        Ok(as_given) => Box::new(Untrimmed::new(setting, as_given, trimmed)),
        // A name that is refused has no data.
        Err(_) => Box::new(trimmed),
    })
}

fn sink(entry: &Value) -> Result<Sink> {
    let entry: Entry = parse(entry)?;
    entry.check()?;
    let config = &entry.config;
    let destination: Arc<dyn Destination> = match entry.connector.as_str() {
        "s3" => Arc::new(Objects::new(Provider::S3, parse(config)?)?),
        "gcs" => Arc::new(Objects::new(Provider::Gcs, parse(config)?)?),
        "azure" | "azure-blob" => Arc::new(Objects::new(Provider::Azure, parse(config)?)?),
        "http" | "http-webhook" => Arc::new(http::Webhook::new(parse(config)?)?),
        "elasticsearch" => Arc::new(elasticsearch::Elasticsearch::new(parse(config)?)?),
        "stdout" => Arc::new(parse::<stdout::Stdout>(config)?.checked()?),
        other => {
            bail!("there is no sink {other:?}: use s3, gcs, azure, http, elasticsearch or stdout")
        }
    };
    Ok(Sink::new(entry, destination))
}
