//! The names of users, databases and publications, which can come from a Secret with a line break.
//!
//! Such a name is trimmed. But the database can have an object under the untrimmed name, for example if it was
//! set up from the same Secret. A source keeps using that object, because a switch would change what it
//! publishes.

use std::ops::Deref;
use std::sync::OnceLock;

use anyhow::Result;
use rivven_contract::trim::trim;
use serde::Deserialize;

use crate::status::Status;

const REASON: &str = "NameUntrimmed";

/// Dereferences to the trimmed name, unless the database is known to have the untrimmed one.
#[derive(Deserialize)]
#[serde(from = "String")]
pub(crate) struct ExistingName {
    untrimmed: String,
    has_untrimmed: OnceLock<bool>,
}

impl From<String> for ExistingName {
    fn from(untrimmed: String) -> Self {
        let has_untrimmed = if trim(&untrimmed) == untrimmed {
            OnceLock::from(false)
        } else {
            OnceLock::new()
        };
        Self {
            untrimmed,
            has_untrimmed,
        }
    }
}

impl Deref for ExistingName {
    type Target = str;

    fn deref(&self) -> &str {
        if self.is_untrimmed() {
            &self.untrimmed
        } else {
            trim(&self.untrimmed)
        }
    }
}

impl ExistingName {
    pub(crate) fn untrimmed(&self) -> &str {
        &self.untrimmed
    }

    pub(crate) fn is_decided(&self) -> bool {
        self.has_untrimmed.get().is_some()
    }

    /// Notes whether the database has the untrimmed name. The first answer holds until the worker restarts.
    pub(crate) fn decide(&self, has_untrimmed: bool) {
        self.has_untrimmed.get_or_init(|| has_untrimmed);
    }

    fn is_untrimmed(&self) -> bool {
        self.has_untrimmed.get() == Some(&true)
    }
}

/// Logs in with the untrimmed names if the server accepts those, and otherwise with the trimmed ones.
pub(super) async fn log_in<'a, T, F: Future<Output = Result<T>>, const N: usize>(
    names: [&'a ExistingName; N],
    attempt: impl Fn([&'a str; N]) -> F,
) -> Result<T> {
    let decide = |has_untrimmed| {
        for name in names {
            name.decide(has_untrimmed);
        }
    };
    if !names.iter().all(|name| name.is_decided())
        && let Ok(connection) = attempt(names.map(ExistingName::untrimmed)).await
    {
        decide(true);
        return Ok(connection);
    }
    let connection = attempt(names.map(Deref::deref)).await?;
    decide(false);
    Ok(connection)
}

/// Warns of the settings whose names stay untrimmed. Call it after a login.
pub(super) fn report(status: &Status, settings: &[(&str, &ExistingName)]) {
    let untrimmed = settings.iter().filter(|(_, name)| name.is_untrimmed());
    let messages: Vec<_> = untrimmed
        .map(|(setting, name)| {
            format!(
                "{setting} is {:?}, and stays untrimmed because the database has that name: if you meant {:?}, correct the setting",
                name.untrimmed,
                trim(&name.untrimmed)
            )
        })
        .collect();
    let message = (!messages.is_empty()).then(|| messages.join("; and "));
    status.set_warning(REASON, message.as_deref());
}
