//! The error that is not retried.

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

pub(crate) use permanent;
