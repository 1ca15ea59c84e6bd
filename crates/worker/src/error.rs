//! The errors that are not retried.

/// Stops a connector until the worker restarts, because each retry would repeat the records before
/// the bad one and then fail again.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Permanent(pub(crate) String);

/// Formats an `anyhow::Error` that is [`Permanent`].
macro_rules! permanent {
    ($($argument:tt)*) => {
        anyhow::Error::new($crate::error::Permanent(format!($($argument)*)))
    };
}

/// Marks a [`Permanent`] error that concerns only one table, so that a source can go on with the others.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct OfTable(pub(crate) String);

/// Formats an `anyhow::Error` that is both [`Permanent`] and [`OfTable`].
macro_rules! table_error {
    ($($argument:tt)*) => {{
        let cause = format!($($argument)*);
        $crate::error::permanent!("{cause}").context($crate::error::OfTable(cause))
    }};
}

pub(crate) use {permanent, table_error};
