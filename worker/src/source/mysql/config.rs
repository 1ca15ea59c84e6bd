//! The settings of `mysql-cdc`.

use anyhow::Result;
use serde::Deserialize;
use serde_json::Value;

use crate::config::number;
use crate::source::selection::{Rule, Selection, Snapshot, parse_rules};
use crate::tls::Tls;

const SYSTEM_SCHEMAS: [&str; 4] = ["information_schema", "mysql", "performance_schema", "sys"];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    pub(crate) host: String,
    pub(crate) port: Option<u16>,
    database: Option<String>,
    pub(crate) user: String,
    pub(crate) password: Option<String>,
    #[serde(default)]
    pub(crate) tls: Tls,
    #[serde(default = "number::<10>")]
    pub(crate) connect_timeout_secs: u64,
    #[serde(default = "default_server_id")]
    pub(crate) server_id: u32,
    #[serde(default, alias = "tables")]
    include_tables: Vec<Value>,
    #[serde(default)]
    exclude_tables: Vec<Value>,
    topic_routing: Option<String>,
    #[serde(default)]
    pub(crate) snapshot: Snapshot,
}

fn default_server_id() -> u32 {
    1001
}

/// Which of the server's tables are captured.
pub(crate) struct Filter {
    pub(crate) selection: Selection,
    excluded: Vec<Rule>,
    database: Option<String>,
}

impl Filter {
    pub(crate) fn new(config: &Config, topic: &str) -> Result<Self> {
        let rules = |entries| parse_rules(entries, config.database.as_deref());
        Ok(Self {
            selection: Selection::new(
                rules(&config.include_tables)?,
                config.topic_routing.as_deref().unwrap_or(topic),
            )?,
            excluded: rules(&config.exclude_tables)?,
            database: config.database.clone(),
        })
    }

    pub(crate) fn rule(&self, schema: &str, table: &str) -> Option<Rule> {
        let by_default = self
            .database
            .as_ref()
            .map_or(!SYSTEM_SCHEMAS.contains(&schema), |database| {
                database == schema
            });
        let is_excluded = self.excluded.iter().any(|rule| rule.is_for(schema, table));
        self.selection
            .rule(schema, table)
            .filter(|_| !is_excluded && (by_default || !self.selection.rules.is_empty()))
    }
}
