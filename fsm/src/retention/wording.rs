//! Retention limits as messages state them.

use super::aged::Millis;
use super::kept::{Kept, NO_LIMIT};
use crate::facts::quantity;

impl Kept {
    /// Returns the words that follow "its records".
    pub(crate) fn describe(self) -> String {
        match (self.time, self.bytes) {
            (NO_LIMIT, NO_LIMIT) => "do not expire".to_owned(),
            (time, NO_LIMIT) => format!("are kept {}", span(time)),
            (NO_LIMIT, bytes) => format!("are kept {}", size(bytes)),
            (time, bytes) => format!("are kept {} and {}", span(time), size(bytes)),
        }
    }
}

/// Formats a retention time for a message.
pub(super) fn span(time: Millis) -> String {
    const UNITS: [(Millis, &str); 4] = [
        (86_400_000, "days"),
        (3_600_000, "hours"),
        (60_000, "minutes"),
        (1000, "seconds"),
    ];
    if time == NO_LIMIT {
        return "forever".to_owned();
    }
    let unit = UNITS
        .iter()
        .find(|(unit, _)| time >= 2 * unit && time % unit == 0);
    unit.map_or_else(
        || format!("for {time} ms"),
        |(unit, name)| format!("for {} {name}", time / unit),
    )
}

/// Formats a size limit for a message.
pub(super) fn size(bytes: i64) -> String {
    match u64::try_from(bytes) {
        Ok(bytes) if bytes < NO_LIMIT.unsigned_abs() => {
            format!("up to {} per partition", quantity(bytes))
        }
        _ => "at any size".to_owned(),
    }
}
