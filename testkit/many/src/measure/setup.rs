//! The two kinds of cluster that are measured.

use clap::ValueEnum;
use serde_json::{Value, json};

#[derive(Clone, Copy, Default, ValueEnum)]
pub enum Setup {
    /// Neither TLS nor logins.
    #[default]
    Plain,
    /// The operator's own CA, and logins with rules.
    Secured,
}

impl Setup {
    /// Adds the settings to the spec of a cluster.
    pub fn of(self, mut spec: Value) -> Value {
        if let Self::Secured = self {
            spec["tls"] = json!({ "enabled": true });
            spec["auth"] = json!({ "enabled": true, "mechanism": "scram" });
        }
        spec
    }
}
