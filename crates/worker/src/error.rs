//! The failures of a running connector. A function's signature shows whether a retry can help:
//!
//! | Returns | An error means |
//! |---|---|
//! | `anyhow::Result<T>` | the connector retries |
//! | `Result<T, TableFailure>` | it retries, or one table cannot go on |
//! | `Result<T, Failure>` | it retries, or the whole connector cannot go on |
//!
//! `?` converts only downwards in this table. The two enums must never implement `std::error::Error` or
//! `Display`. Without these traits, a `?`, `.context()` or `anyhow!` that would make a permanent failure
//! retriable does not compile.

/// Why a run of a connector has ended early.
pub(crate) enum Failure {
    /// The connector restarts at its last durable position, after a backoff.
    Retriable(anyhow::Error),
    /// The connector stops until the worker restarts, because each retry would repeat the records before
    /// the bad one and then fail again.
    Permanent(String),
    /// The worker is shutting down. Nothing is reported.
    Shutdown,
}

/// Why a row or a change of one table was not published.
pub(crate) enum TableFailure {
    /// The database or the broker has failed, and the row is not at fault.
    Retriable(anyhow::Error),
    /// The row can never be published with these settings, for example because it is too large. A caller
    /// may report the table and go on with the others. Otherwise this stops the source.
    Permanent(String),
}

impl<E: Into<anyhow::Error>> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::Retriable(error.into())
    }
}

impl<E: Into<anyhow::Error>> From<E> for TableFailure {
    fn from(error: E) -> Self {
        Self::Retriable(error.into())
    }
}

impl From<TableFailure> for Failure {
    fn from(failure: TableFailure) -> Self {
        match failure {
            TableFailure::Retriable(error) => Self::Retriable(error),
            TableFailure::Permanent(cause) => Self::Permanent(cause),
        }
    }
}
