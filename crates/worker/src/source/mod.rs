//! Connectors that write to topics.

mod address;
mod after_checkpoint;
mod capture_settings;
mod cdc;
mod change;
pub(crate) mod checkpoint;
pub(crate) mod command;
mod copy_times;
mod datagen;
mod event;
mod existing_name;
mod hidden_by_table;
mod http;
mod last_records;
mod mysql;
mod overlap;
mod pacing;
mod postgres;
mod publisher;
mod read_backwards;
mod registry;
mod routing;
mod rule;
mod schema_history;
mod selection;
mod table;
mod table_state;
mod topic_scan;
mod verify_results;
mod watchdog;
mod webhook;

use anyhow::{Result, bail};
use serde::Deserialize;
use serde_json::Value;

use self::publisher::{Order, Target, TopicConfig};
use self::selection::SinkGroups;
use crate::broker::check_topic_name;
use crate::config::parse;
use crate::connector::Connector;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    connector: String,
    topic: String,
    #[serde(default)]
    topic_config: TopicConfig,
    #[serde(default)]
    copy_for_groups: SinkGroups,
    #[serde(default)]
    config: Value,
}

pub(crate) fn create(entry: &Value) -> Result<Box<dyn Connector>> {
    let Entry {
        connector,
        topic,
        topic_config,
        copy_for_groups,
        mut config,
    } = parse(entry)?;
    check_topic_name(&topic)?;
    let mut take = |name| config.as_object_mut()?.remove(name);
    // Every source has this setting.
    let ordering = take("ordering");
    let mut target = Target {
        topic,
        config: topic_config,
        sink_groups: copy_for_groups,
        ordering: serde_json::from_value(ordering.unwrap_or_else(|| "partition".into()))
            .map_err(|_| anyhow::anyhow!("invalid setting ordering: expected partition or row"))?,
    };
    if connector.ends_with("-cdc") {
        match take("pack_changes") {
            Some(Value::Bool(true)) => target.ordering = Order::Packed,
            Some(Value::Bool(false)) | None => {}
            Some(_) => bail!("invalid setting pack_changes: expected true or false"),
        }
    }
    Ok(match connector.as_str() {
        "postgres-cdc" => {
            let config = address::expand(config, ["postgresql", "postgres"])?;
            Box::new(postgres::Postgres::new(target, parse(&config)?)?)
        }
        "mysql-cdc" => {
            let config = address::expand(config, ["mysql", "mariadb"])?;
            Box::new(mysql::Mysql::new(target, parse(&config)?)?)
        }
        "datagen" => Box::new(datagen::Datagen::new(target, parse(&config)?)),
        "http" => Box::new(http::Poller::new(target, &parse(&config)?)?),
        "webhook" => Box::new(webhook::Webhook::new(target, &parse(&config)?)?),
        other => {
            bail!(
                "there is no source {other:?}: use postgres-cdc, mysql-cdc, webhook, http or datagen"
            )
        }
    })
}
