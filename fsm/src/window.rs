//! Maintenance windows: the times when an operation that takes a broker out of service may begin.

use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};

use crate::schedule;

/// A window that opens by a schedule and closes after some minutes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Window {
    /// A five-field cron expression.
    pub schedule: String,
    /// IANA name of the time zone of the schedule.
    pub time_zone: String,
    /// How long the window stays open, in minutes.
    pub minutes: u32,
    /// Standalone brokers restart in this window, which frees the disk space of their write-ahead log.
    pub frees_disk: bool,
}

impl Window {
    /// Returns a message if the schedule or the time zone is invalid, or the window never opens.
    pub fn problem(&self) -> Option<String> {
        schedule::problem(&self.schedule, &self.time_zone)
    }

    /// The time until the window opens; zero if it is open. `None`: it never opens, or is invalid.
    fn opens_in(&self, now: DateTime<Utc>) -> Option<Duration> {
        // A window that opened after this time is still open.
        let since = now.checked_sub_signed(TimeDelta::minutes(self.minutes.into()))?;
        let opening = schedule::next(&self.schedule, &self.time_zone, since)?;
        Some(
            opening
                .signed_duration_since(now)
                .to_std()
                .unwrap_or_default(),
        )
    }
}

/// The time until a window opens; zero if one is open or there are none. `None`: no window ever opens.
pub(crate) fn opens_in(windows: &[Window], now: DateTime<Utc>) -> Option<Duration> {
    if windows.is_empty() {
        return Some(Duration::ZERO);
    }
    windows
        .iter()
        .filter_map(|window| window.opens_in(now))
        .min()
}

/// Formats the time when the next window opens. `None`: a window is open, or there are no windows.
pub fn next_opening(windows: &[Window], now: DateTime<Utc>) -> Option<String> {
    match opens_in(windows, now) {
        Some(wait) if wait.is_zero() => None,
        Some(wait) => {
            let opens = (now + wait).format("%Y-%m-%d %H:%M UTC");
            Some(format!("the next maintenance window opens at {opens}"))
        }
        None => Some("no maintenance window ever opens".to_owned()),
    }
}

/// Whether a window is open in which brokers restart to free their disk.
pub fn frees_disk(windows: &[Window], now: DateTime<Utc>) -> bool {
    windows
        .iter()
        .any(|window| window.frees_disk && window.opens_in(now) == Some(Duration::ZERO))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn window(schedule: &str, time_zone: &str, minutes: u32) -> Window {
        Window {
            schedule: schedule.to_owned(),
            time_zone: time_zone.to_owned(),
            minutes,
            frees_disk: false,
        }
    }

    fn at(text: &str) -> DateTime<Utc> {
        text.parse().unwrap()
    }

    fn minutes(windows: &[Window], now: &str) -> Option<u64> {
        opens_in(windows, at(now)).map(|wait| wait.as_secs() / 60)
    }

    #[test]
    fn window_opens_on_schedule_and_closes_after_its_duration() {
        let nightly = [window("0 2 * * *", "UTC", 60)];
        assert_eq!(minutes(&nightly, "2026-03-01T01:00:00Z"), Some(60));
        assert_eq!(minutes(&nightly, "2026-03-01T02:00:00Z"), Some(0));
        assert_eq!(minutes(&nightly, "2026-03-01T02:59:59Z"), Some(0));
        assert_eq!(minutes(&nightly, "2026-03-01T03:00:00Z"), Some(23 * 60));
    }

    #[test]
    fn schedule_follows_its_time_zone_across_clock_changes() {
        let berlin = [window("30 3 * * *", "Europe/Berlin", 30)];
        assert_eq!(minutes(&berlin, "2026-01-10T02:30:00Z"), Some(0), "winter");
        assert_eq!(minutes(&berlin, "2026-07-10T01:30:00Z"), Some(0), "summer");
        assert_eq!(minutes(&berlin, "2026-07-10T02:30:00Z"), Some(23 * 60));
    }

    #[test]
    fn the_earliest_window_opens_next_and_an_empty_window_list_is_always_open() {
        let two = [
            window("0 2 * * 6", "UTC", 60),
            window("0 4 * * *", "UTC", 10),
        ];
        assert_eq!(minutes(&two, "2026-03-02T03:00:00Z"), Some(60));
        assert_eq!(minutes(&[], "2026-03-02T03:00:00Z"), Some(0));
    }

    #[test]
    fn invalid_window_is_reported_and_never_opens() {
        for (wrong, names) in [
            (window("every night", "UTC", 60), "cron"),
            (window("0 0 2 * * *", "UTC", 60), "five"),
            (window("0 2 * * *", "Berlin", 60), "zone"),
            (window("0 2 31 2 *", "UTC", 60), "never"),
        ] {
            let problem = wrong.problem().unwrap();
            assert!(problem.contains(names), "{problem}");
            assert_eq!(opens_in(&[wrong], at("2026-03-02T03:00:00Z")), None);
        }
        assert_eq!(
            window("0 2 * * 1-5", "America/New_York", 60).problem(),
            None
        );
    }
}
