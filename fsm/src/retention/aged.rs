//! Determines from record timestamps which records of a partition have expired.

/// Milliseconds since 1970, the unit of record timestamps.
pub type Millis = i64;

/// A query for the records of a partition that are older than a cutoff.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: u32,
    /// The cutoff time.
    pub before: Millis,
}

/// A record, and when it was published according to the broker's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dated {
    /// Its offset.
    pub offset: u64,
    /// Its timestamp.
    pub at: Millis,
}

/// What a partition holds from before a cutoff time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Aged {
    /// The first offset that can be read.
    pub first: u64,
    /// The offset that the next record gets.
    pub next: u64,
    /// The first record.
    pub oldest: Option<Dated>,
    /// The first record that is not older than the cutoff. `None`: all are older, or the query was
    /// skipped because even the oldest record is too new.
    pub cut: Option<u64>,
    /// The last few records before `cut`.
    pub last: Vec<Dated>,
}

impl Aged {
    /// The offset below which all records are proven to be older than `before`, if there are any.
    pub fn until(&self, before: Millis) -> Option<u64> {
        if self.oldest.is_some_and(|oldest| oldest.at >= before) {
            return None;
        }
        let is_old = |record: &Dated| (1..before).contains(&record.at);
        let until = match (self.last.last(), self.cut) {
            // Records that were published after the read have higher offsets than `last`.
            (Some(last), cut) if self.last.iter().all(is_old) => cut.unwrap_or(last.offset + 1),
            // Compaction removed the records just before `cut`.
            (None, Some(cut)) if self.oldest.as_ref().is_some_and(is_old) => cut,
            _ => return None,
        };
        (until > self.first).then_some(until)
    }

    /// Returns the first record if all are older than `before`, but the last offsets have no record to prove that.
    pub fn oldest_before_gap(&self, before: Millis) -> Option<Dated> {
        self.oldest
            .filter(|it| it.at < before && self.cut.is_none() && self.last.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::super::samples::{NOW, aged, dated};
    use super::*;

    #[test]
    fn only_records_known_to_be_older_than_the_retention_expire() {
        assert_eq!(aged().until(NOW), Some(17));
        assert_eq!(
            Aged {
                cut: None,
                ..aged()
            }
            .until(NOW),
            Some(17),
            "what came since it was read stays"
        );
        assert_eq!(
            Aged {
                last: vec![],
                ..aged()
            }
            .until(NOW),
            Some(17),
            "compacted away"
        );
        assert_eq!(
            Aged {
                cut: None,
                last: vec![],
                ..aged()
            }
            .until(NOW),
            None
        );
        assert_eq!(
            Aged {
                oldest: Some(dated(10, NOW)),
                ..aged()
            }
            .until(NOW),
            None,
            "the first is not old"
        );
        assert_eq!(
            Aged {
                cut: Some(10),
                ..aged()
            }
            .until(NOW),
            None,
            "nothing is before the first"
        );
        assert_eq!(
            Aged {
                first: 20,
                oldest: None,
                cut: None,
                last: vec![],
                ..aged()
            }
            .until(NOW),
            None,
            "empty"
        );
        for odd in [-1, 0, Millis::MIN, NOW, Millis::MAX] {
            let mut seen = aged();
            seen.last[2].at = odd;
            assert_eq!(seen.until(NOW), None, "{odd}");
            let seen = Aged {
                last: vec![],
                oldest: Some(dated(10, odd)),
                ..aged()
            };
            assert_eq!(seen.until(NOW), None, "{odd}");
        }
    }
}
