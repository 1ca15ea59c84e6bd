//! The settings of `mysql-cdc`.

use anyhow::Result;
use rivven_contract::trim;
use serde::Deserialize;
use serde_json::Value;

use super::binlog::effect::Name;
use crate::config::number;
use crate::source::existing_name::ExistingName;
use crate::source::rule::Rule;
use crate::source::selection::{Selection, Snapshot, parse_rules};
use crate::tls::Tls;

const SYSTEM_SCHEMAS: [&str; 4] = ["information_schema", "mysql", "performance_schema", "sys"];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    pub(crate) host: String,
    port: Option<u16>,
    #[serde(default, deserialize_with = "trim::optional")]
    pub(crate) database: Option<String>,
    pub(crate) user: ExistingName,
    pub(crate) password: Option<String>,
    #[serde(default)]
    pub(crate) tls: Tls,
    #[serde(default = "number::<10>")]
    pub(crate) connect_timeout_secs: u64,
    pub(crate) server_id: Option<u32>,
    #[serde(default, alias = "tables")]
    include_tables: Vec<Value>,
    #[serde(default)]
    exclude_tables: Vec<Value>,
    #[serde(default)]
    pub(crate) skip_failing_tables: bool,
    #[serde(default, deserialize_with = "trim::optional")]
    topic_routing: Option<String>,
    #[serde(default)]
    pub(crate) snapshot: Snapshot,
    pub(crate) include_types: Option<bool>,
}

impl Config {
    pub(crate) fn port(&self) -> u16 {
        self.port.unwrap_or(3306)
    }
}

/// Which of the server's tables are captured.
pub(crate) struct Filter {
    pub(crate) selection: Selection,
    database: Option<String>,
}

impl Filter {
    pub(crate) fn new(config: &Config, topic: &str) -> Result<Self> {
        let rules = |entries| parse_rules(entries, config.database.as_deref());
        let mut selection = Selection::new(
            rules(&config.include_tables)?,
            rules(&config.exclude_tables)?,
            config.topic_routing.as_deref().unwrap_or(topic),
        )?;
        for rule in selection.rules.iter_mut().chain([&mut selection.wildcard]) {
            rule.ignores_case = true;
        }
        Ok(Self {
            selection,
            database: config.database.clone(),
        })
    }

    pub(crate) fn rule(&self, name: &Name) -> Option<Rule> {
        let is_selected = !self.selection.rules.is_empty() || self.has_schema(&name.schema);
        if !is_selected || self.is_excluded(name) {
            return None;
        }
        self.selection.rule(&name.schema, &name.table)
    }

    /// Whether the tables of this schema are captured if none is listed.
    pub(crate) fn has_schema(&self, schema: &str) -> bool {
        let database = self.database.as_ref();
        database.map_or(!SYSTEM_SCHEMAS.contains(&schema), |own| own == schema)
    }

    pub(crate) fn is_listed(&self, name: &Name) -> bool {
        let mut rules = self.selection.rules.iter();
        rules.any(|rule| rule.is_for(&name.schema, &name.table))
    }

    /// Also true for an excluded table's shadow table, to which an online schema change copies all rows.
    pub(crate) fn is_excluded(&self, name: &Name) -> bool {
        let names = |table: &str| self.selection.excludes(&name.schema, table);
        names(&name.table) || (!self.is_listed(name) && originals(&name.table).any(names))
    }

    pub(crate) fn topic(&self, rule: &Rule) -> String {
        self.selection.topic(&rule.schema, rule)
    }
}

/// The tables for which gh-ost or pt-online-schema-change would create a shadow table with this name.
pub(crate) fn originals(table: &str) -> impl Iterator<Item = &str> {
    let suffixes = ["_gho", "_ghc", "_ghk", "_del", "_new", "_old"];
    let rest = suffixes
        .iter()
        .find_map(|suffix| table.strip_suffix(suffix));
    // gh-ost can add the time to the name of the old table.
    let untimed = rest
        .and_then(|rest| rest.rsplit_once('_'))
        .and_then(|(rest, time)| {
            (time.len() == 14 && time.bytes().all(|byte| byte.is_ascii_digit())).then_some(rest)
        });
    // pt-online-schema-change adds underscores until the name is free.
    [rest, untimed].into_iter().flatten().flat_map(|rest| {
        std::iter::successors(rest.strip_prefix('_'), |rest| rest.strip_prefix('_'))
    })
}
