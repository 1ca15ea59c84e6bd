//! Assertions on exact error messages, which are a client's only way to distinguish errors.

use std::fmt::Debug;

use anyhow::{Result, bail, ensure};
use rivven_client::Error;
use serde_json::Value;

/// Checks that the broker refused the request with exactly this message.
pub fn refused<T: Debug>(answer: rivven_client::Result<T>, message: &str) -> Result<()> {
    same("refusal", &refusal(answer)?.as_str(), &message)
}

/// Checks that the broker refused the request with a message that begins with `prefix`.
pub fn refused_with<T: Debug>(answer: rivven_client::Result<T>, prefix: &str) -> Result<()> {
    let found = refusal(answer)?;
    ensure!(
        found.starts_with(prefix),
        "refused with {found:?} and not {prefix:?}…"
    );
    Ok(())
}

fn refusal<T: Debug>(answer: rivven_client::Result<T>) -> Result<String> {
    match answer {
        Err(Error::ServerError(found)) => Ok(found),
        Err(other) => Err(other.into()),
        Ok(answer) => bail!("not refused: {answer:?}"),
    }
}

/// Fails unless `found` has all fields of the object `expected`. An absent field counts as null.
pub(crate) fn has_fields(found: &Value, expected: &Value) -> Result<()> {
    let mut fields = expected.as_object().into_iter().flatten();
    fields.try_for_each(|(name, value)| same(name, &found[name], value))
}

/// Fails unless `found` equals `expected`.
pub fn same<T: PartialEq + Debug>(what: &str, found: &T, expected: &T) -> Result<()> {
    ensure!(found == expected, "{what}: {found:?} and not {expected:?}");
    Ok(())
}
