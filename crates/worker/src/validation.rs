//! Tells the operator which connectors are invalid, and the user where the invalid settings came from.

use std::path::Path;

use anyhow::{Context as _, Error, Result, anyhow};
use rivven_contract::worker::ValidationErrors;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::config::{FROM_SECRET, InvalidSetting};
use crate::status::{Role, Status};

/// Kubernetes cuts a longer termination message.
const MAX_RESULT_BYTES: usize = 4096;
/// The lengths to which errors are cut in turn, until the result fits.
const ERROR_CHARS: [usize; 4] = [1000, 500, 250, 100];

#[derive(Deserialize)]
struct Secret {
    name: String,
    /// Paths within `config`, such as `password` or `s3.endpoint`.
    keys: Vec<String>,
}

/// The operator validates in a pod without the worker's volumes, so a missing file proves nothing.
fn is_about_file(error: &Error) -> bool {
    error
        .chain()
        .any(<dyn std::error::Error>::is::<std::io::Error>)
}

/// Adds to the error of an invalid entry which settings came from its Secret.
pub(crate) fn with_origin(error: Error, entry: &Value) -> Error {
    let secret = Secret::deserialize(&entry[FROM_SECRET]).ok();
    let Some(Secret { name, keys }) =
        secret.filter(|it| !it.keys.is_empty() && !is_about_file(&error))
    else {
        return error;
    };
    let path = error.downcast_ref::<InvalidSetting>().map(|it| &it.path);
    if let Some(key) = path.filter(|it| keys.contains(it)) {
        // This comes first, because a status cuts a long list of the valid settings.
        return anyhow!("{key} comes from the Secret {name}: {error:#}");
    }
    anyhow!(
        "{error:#} (the Secret {name} sets only {})",
        keys.join(", ")
    )
}

/// What `validate --result` writes.
#[derive(Default, Serialize)]
pub(crate) struct Outcome(ValidationErrors);

impl Outcome {
    pub(crate) fn refusal(error: String) -> Self {
        Self(ValidationErrors {
            error: Some(error),
            ..ValidationErrors::default()
        })
    }

    pub(crate) fn add(&mut self, status: &Status, error: &Error) {
        if is_about_file(error) {
            return;
        }
        let errors = match status.role {
            Role::Source => &mut self.0.sources,
            Role::Sink => &mut self.0.sinks,
        };
        errors.insert(status.name.clone(), status.redactor.message(error));
    }

    pub(crate) fn write(self, path: &Path) -> Result<()> {
        std::fs::write(path, self.into_json()?)
            .with_context(|| format!("cannot write {}; check --result", path.display()))
    }

    fn into_json(mut self) -> serde_json::Result<String> {
        for length in ERROR_CHARS {
            let errors = self.0.sources.values_mut().chain(self.0.sinks.values_mut());
            for error in errors.chain(&mut self.0.error) {
                if error.chars().count() > length {
                    *error = format!("{error:.length$}…");
                }
            }
            let text = serde_json::to_string(&self)?;
            if text.len() < MAX_RESULT_BYTES {
                return Ok(text);
            }
        }
        // A part of the list would let the other invalid connectors pass for valid.
        let count = self.0.sources.len() + self.0.sinks.len();
        let (name, error) = self
            .0
            .sources
            .into_iter()
            .chain(self.0.sinks)
            .next()
            .unwrap_or_default();
        serde_json::to_string(&Self::refusal(format!(
            "{count} connectors are invalid, such as {name:.100}: {error}"
        )))
    }
}
