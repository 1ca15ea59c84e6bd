//! Why a merge ends without a result.

/// The cause of [`MergeFailure::Postponed`].
pub(super) const LACKS_LARGE_VALUES: &str = "a row lacks large values since its key was changed";

/// None of these stops the sink. Like [`crate::error::Failure`], it does not convert into `anyhow::Error`.
pub(super) enum MergeFailure {
    /// The merge is reported as failed, and repeated after a pause.
    Retriable(anyhow::Error),
    /// The merge must wait for a change that is on its way. That is no error.
    Postponed,
    /// The objects of the table do not give its rows. A retry does not help, but a new copy does.
    Permanent(String),
}

impl MergeFailure {
    pub(super) fn bad_object(name: &str, state: &str) -> Self {
        Self::Permanent(format!("its object {name} is {state}"))
    }
}

impl From<anyhow::Error> for MergeFailure {
    fn from(error: anyhow::Error) -> Self {
        Self::Retriable(error)
    }
}
