//! Decides when a user's Secrets are read again. The operator may not watch Secrets, so all users take turns.

use std::time::Duration;

const USERS_PER_MINUTE: usize = 200;
/// However many users one team creates, the others wait no longer than this.
const MAX_ROUND_MINUTES: usize = 5;
/// A read this shortly before a turn counts for it, so that no turn reads twice.
const TOLERANCE: Duration = Duration::from_secs(1);
/// The user's own Secret is not read again this soon, because a turn can come just after the read that follows a write.
const MIN_OWN_AGE: Duration = Duration::from_secs(10);

/// Where a user stands between two of its turns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Turn {
    /// An older copy of a Secret is from before the last turn.
    pub max_age: Duration,
    pub next_in: Duration,
}

impl Turn {
    /// `users` counts those of all clusters. The `hash` of a user gives it a fixed place in each round, so
    /// that an event which reconciles all users does not make them read together.
    pub fn new(users: usize, hash: u32, uptime: Duration) -> Self {
        // Whole minutes, because every change of the length moves all turns.
        let minutes = users.div_ceil(USERS_PER_MINUTE).clamp(1, MAX_ROUND_MINUTES);
        let round = Duration::from_mins(minutes as u64);
        let millis = (uptime.as_millis() + u128::from(hash)) % round.as_millis();
        let since = Duration::from_millis(millis.try_into().unwrap_or_default());
        Self {
            max_age: since + TOLERANCE,
            next_in: round.saturating_sub(since),
        }
    }

    /// Like `max_age`, for the Secret that the operator writes.
    pub fn max_own_age(self) -> Duration {
        self.max_age.max(MIN_OWN_AGE)
    }
}
