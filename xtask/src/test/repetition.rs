//! Limits a part to what has failed in it, while the check of a release repeats that part.

use std::sync::{Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};

/// What a failed part must run again.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(super) struct Repetition {
    /// The seed of the failure. With a new one, a campaign could pass without the case that has failed.
    pub(super) seed: u64,
    /// `None`: all tests of the part.
    pub(super) tests: Option<Vec<String>>,
}

pub(super) fn current() -> MutexGuard<'static, Option<Repetition>> {
    static CURRENT: Mutex<Option<Repetition>> = Mutex::new(None);
    CURRENT.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns false for a test that has already passed.
pub(super) fn is_due(test: &str) -> bool {
    let current = current();
    let failed = current.as_ref().and_then(|it| it.tests.as_ref());
    failed.is_none_or(|failed| failed.iter().any(|it| it == test))
}
