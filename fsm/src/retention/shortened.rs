//! The announcement before a lower retention limit takes effect.

use std::time::Duration;

use super::kept::Kept;
use super::wording::{size, span};
use crate::status::Reason;

/// A topic whose retention limits were lowered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shortened {
    /// The topic.
    pub topic: String,
    /// The previous limits.
    pub before: Kept,
    /// The new limits.
    pub now: Kept,
}

impl Shortened {
    /// The reason and message that announce the change, which takes effect after `grace`.
    pub fn announcement(&self, grace: Duration) -> (Reason, String) {
        let (before, now) = (self.before, self.now);
        let time = (now.time < before.time).then(|| (span(before.time), span(now.time)));
        let bytes = (now.bytes < before.bytes).then(|| (size(before.bytes), size(now.bytes)));
        let changes = time
            .into_iter()
            .chain(bytes)
            .map(|(was, is)| format!("were kept {was} and are now kept {is}"));
        let note = format!(
            "records of topic {} {}: older ones are deleted in {} minutes; set the retention back to keep them",
            self.topic,
            changes.collect::<Vec<_>>().join(", and "),
            grace.as_secs().div_ceil(60),
        );
        (Reason::RetentionShortened, note)
    }
}

#[cfg(test)]
mod tests {
    use super::super::samples::{GRACE, HOUR};
    use super::*;

    #[test]
    fn announcement_names_the_reduced_retention_limits() {
        let reported = |before, now| {
            Shortened {
                topic: "orders".to_owned(),
                before,
                now,
            }
            .announcement(GRACE)
            .1
        };
        let day = Kept {
            time: 24 * HOUR,
            ..Kept::ALL
        };
        let end = "older ones are deleted in 10 minutes; set the retention back to keep them";
        let time = "records of topic orders were kept forever and are now kept for 24 hours";
        assert_eq!(reported(Kept::ALL, day), format!("{time}: {end}"));
        let small = Kept {
            bytes: 1 << 20,
            ..day
        };
        let bytes = "were kept at any size and are now kept up to 1Mi per partition";
        assert_eq!(
            reported(day, small),
            format!("records of topic orders {bytes}: {end}")
        );
        assert_eq!(
            reported(Kept::ALL, small),
            format!("{time}, and {bytes}: {end}")
        );
    }
}
