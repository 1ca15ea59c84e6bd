//! The settings of `postgres-cdc`.

use rivven_contract::trim;
use serde::Deserialize;
use serde_json::Value;

use crate::config::{default_true, number};
use crate::source::existing_name::ExistingName;
use crate::source::rule::Rule;
use crate::source::selection::{Selection, Snapshot};
use crate::tls::Tls;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(clippy::struct_excessive_bools, reason = "they are settings")]
pub(crate) struct Config {
    pub(crate) host: String,
    port: Option<u16>,
    pub(crate) database: ExistingName,
    pub(crate) user: ExistingName,
    #[serde(default)]
    pub(crate) password: String,
    #[serde(default)]
    pub(crate) tls: Tls,
    #[serde(default)]
    pub(crate) channel_binding: Binding,
    #[serde(default = "number::<10>")]
    pub(crate) connect_timeout_secs: u64,
    #[serde(default = "default_slot", deserialize_with = "trim::text")]
    pub(crate) slot_name: String,
    #[serde(default = "default_publication")]
    pub(crate) publication_name: ExistingName,
    #[serde(default = "default_true")]
    pub(crate) auto_create_slot: bool,
    #[serde(default = "default_true")]
    pub(crate) auto_create_publication: bool,
    #[serde(default)]
    pub(crate) schemas: Vec<String>,
    #[serde(default)]
    pub(crate) tables: Vec<Value>,
    #[serde(default)]
    pub(crate) exclude_tables: Vec<Value>,
    #[serde(default)]
    pub(crate) skip_failing_tables: bool,
    #[serde(default, deserialize_with = "trim::optional")]
    pub(crate) topic_routing: Option<String>,
    #[serde(default)]
    pub(crate) snapshot: Snapshot,
    pub(crate) include_types: Option<bool>,
    #[serde(default = "number::<900>")]
    pub(crate) replay_window_secs: u64,
    #[serde(default = "number::<{ 512 << 20 }>")]
    replay_window_bytes: u64,
    /// What `tables`, `exclude_tables` and `topic_routing` say.
    #[serde(skip)]
    pub(crate) selection: Selection,
}

/// The values of libpq's `channel_binding`.
#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Binding {
    /// `prefer` promises nothing, because whoever intercepts the connection can decline it.
    #[default]
    #[serde(alias = "prefer")]
    Disable,
    Require,
}

impl Config {
    pub(crate) fn port(&self) -> u16 {
        self.port.unwrap_or(5432)
    }

    /// The most WAL that the slot retains for changes that the broker already has.
    pub(crate) fn replay_bytes(&self) -> u64 {
        if self.replay_window_secs == 0 {
            0
        } else {
            self.replay_window_bytes
        }
    }

    /// `schemas` selects tables only where `tables` does not.
    pub(crate) fn rule(&self, schema: &String, table: &str) -> Option<Rule> {
        let has_schema = self.schemas.is_empty() || self.schemas.contains(schema);
        if !has_schema && self.selection.rules.is_empty() {
            return None;
        }
        self.selection.rule(schema, table)
    }
}

fn default_slot() -> String {
    "rivven_slot".to_owned()
}

fn default_publication() -> ExistingName {
    "rivven_pub".to_owned().into()
}
