//! What the comparison of a table has shown, and its text.

use std::fmt::Write;

use crate::status::Verdict;

/// The most rows of each kind that are named.
pub(crate) const MAX_LISTED_ROWS: usize = 10;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Difference {
    Missing,
    Extra,
    Different,
}

#[derive(Default)]
pub(crate) struct Rows {
    pub(crate) count: u64,
    pub(crate) labels: Vec<String>,
}

#[derive(Default)]
pub(crate) struct Outcome {
    /// The rows in the database.
    pub(crate) rows: u64,
    /// The differing rows of each kind, indexed by [`Difference`].
    pub(crate) differences: [Rows; 3],
    /// Rows that were being written during each read.
    pub(crate) undecided: u64,
    /// Why the comparison must begin again.
    pub(crate) interruption: Option<String>,
    /// A partition of which retention has removed records that the table may need.
    pub(crate) expired_partition: Option<String>,
    pub(crate) is_keyed: bool,
    /// Some records omit columns, whose values are in older records.
    pub(crate) has_partial_rows: bool,
    pub(crate) unusable: Option<Unusable>,
    /// Different changes have the same position and sequence.
    pub(crate) is_ambiguous: bool,
}

/// Why some records do not say which row they are about.
#[derive(Clone, Copy)]
pub(crate) enum Unusable {
    /// The records have no key, and updates or deletes lack the old row.
    NoOldRows,
    /// Some records lack a column of the table's present key, because it had another key then.
    OtherKey,
}

impl Outcome {
    /// Returns the verdict, and the text to print after the table's name. `copy` is the command that copies
    /// the table again, and `cause` says why the source lists it as stale.
    pub(crate) fn describe(&self, copy: &str, cause: Option<&str>) -> (Verdict, String) {
        let unknown = |why: String| (Verdict::Unknown, format!("not compared, because {why}"));
        let [missing, extra, different] = self.differences.each_ref().map(|rows| rows.count);
        let counts = format!("{missing} missing, {extra} extra, {different} different");
        let differs = missing + extra + different > 0;
        // Retention removes the newest record of a key last. So it can explain a missing row or omitted
        // values, but no other difference.
        let is_certain = self.is_keyed && (extra > 0 || (!self.has_partial_rows && different > 0));
        match (&self.interruption, self.unusable, &self.expired_partition) {
            (Some(why), ..) => unknown(format!("{why}. Run verify again when no DDL runs")),
            (_, Some(Unusable::NoOldRows), _) => {
                // Only the source knows whether `REPLICA IDENTITY FULL` would make the application's updates fail.
                let remedy = cause.map_or_else(
                    || {
                        format!(
                            "publish the key, or run `{copy}` if the table logs old rows by now"
                        )
                    },
                    str::to_owned,
                );
                unknown(format!(
                    "its key is masked or excluded, and its updates and deletes lack the old row: {remedy}"
                ))
            }
            (_, Some(Unusable::OtherKey), _) => {
                unknown(format!("some records lack its present key: run `{copy}`"))
            }
            (_, _, Some(partition)) if differs && !is_certain => unknown(format!(
                "retention has removed records of {partition}. With the rest, rows are {counts}. To put all rows into the topic again, run `{copy}`"
            )),
            _ if differs || self.is_ambiguous => {
                let mut text = format!("differs ({} rows in the table; {counts})", self.rows);
                self.list(&mut text);
                if let Some(cause) = cause {
                    let _ = write!(text, "\n  The source reports: {cause}");
                }
                let _ = write!(text, "\n  To repair it, run `{copy}`");
                (Verdict::Differs, text)
            }
            _ if self.undecided > 0 => unknown(format!(
                "{} rows were being written during each read, or their commits wait for a standby: run verify again",
                self.undecided
            )),
            _ => (Verdict::Equal, format!("equal ({} rows)", self.rows)),
        }
    }

    fn list(&self, text: &mut String) {
        let kinds = ["missing", "extra", "different"];
        for (kind, rows) in kinds.iter().zip(&self.differences) {
            let mut labels: Vec<_> = rows.labels.iter().collect();
            labels.sort();
            for label in labels {
                let _ = write!(text, "\n  {kind}: {label}");
            }
        }
        if self.is_ambiguous {
            *text += "\n  Different changes have the same position and sequence, so readers drop some of them.";
        }
    }
}
