//! The retention of restore points.

use chrono::{Duration, Utc};
use clap::Args;

use crate::format::point::name;

/// What is kept: a point that either of the two keeps.
#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct Keep {
    /// Delete restore points, but not so many, the newest
    #[arg(long, value_name = "N")]
    pub keep_last: Option<usize>,
    /// Delete restore points, but not those of so many days
    #[arg(long, value_name = "D")]
    pub keep_days: Option<u32>,
}

impl Keep {
    /// Whether anything is said. Without, nothing is deleted.
    pub fn is_given(self) -> bool {
        self.keep_last.is_some() || self.keep_days.is_some()
    }

    /// Whether it keeps a restore point that so many `newer` ones follow.
    pub(super) fn keeps(self, point: &str, newer: usize) -> bool {
        !self.is_given() || newer < self.keep_last.unwrap_or(0) || is_within(self.keep_days, point)
    }
}

pub(super) fn is_within(days: Option<u32>, point: &str) -> bool {
    days.map(|days| Utc::now().checked_sub_signed(Duration::days(days.into())))
        .is_some_and(|oldest| *point >= *name(oldest.unwrap_or_default()))
}
