//! Schedules, as cron has them.

use std::str::FromStr;

use chrono::{DateTime, Datelike, TimeZone, Utc};
use chrono_tz::Tz;
use croner::parser::{CronParser, Seconds, Year};
use croner::{Cron, JobType, YEAR_UPPER_LIMIT};

/// A cron expression of five fields, and the IANA name of its time zone.
fn read(schedule: &str, time_zone: &str) -> Result<(Cron, Tz), String> {
    let parser = CronParser::builder()
        .seconds(Seconds::Disallowed)
        .year(Year::Disallowed)
        .build();
    let cron = parser.parse(schedule).map_err(|error| {
        format!("schedule {schedule:?} is no cron expression of five fields: {error}")
    })?;
    let zone = Tz::from_str(time_zone).map_err(|_| {
        format!("timeZone {time_zone:?} is no time zone; write one such as Europe/Berlin")
    })?;
    Ok((cron, zone))
}

/// What is wrong with a schedule, for a person: the expression, the zone, or that it never comes.
pub fn problem(schedule: &str, time_zone: &str) -> Option<String> {
    match read(schedule, time_zone) {
        Err(problem) => Some(problem),
        Ok((cron, _)) => (!has_a_date(&cron)).then(|| format!("schedule {schedule:?} never comes")),
    }
}

/// The first time after another one. `None`: it never comes, or cannot be read.
pub fn next(schedule: &str, time_zone: &str, after: DateTime<Utc>) -> Option<DateTime<Utc>> {
    // chrono panics if a time zone moves a date beyond the range that it supports.
    if !(1..=9999).contains(&after.year()) {
        return None;
    }
    let (cron, zone) = read(schedule, time_zone).ok()?;
    if !has_a_date(&cron) || is_always_skipped(&cron, zone, after) {
        return None;
    }
    let next = cron.find_next_occurrence(&after.with_timezone(&zone), false);
    Some(next.ok()?.with_timezone(&Utc))
}

/// croner searches up to its last year, which takes tens of milliseconds for a date that does not
/// exist. Dates and weekdays repeat after 28 years, so the last three decades give the same answer.
fn has_a_date(cron: &Cron) -> bool {
    let late = Utc.with_ymd_and_hms(YEAR_UPPER_LIMIT - 30, 1, 1, 0, 0, 0);
    late.single()
        .is_some_and(|late| cron.find_next_occurrence(&late, true).is_ok())
}

/// Whether the schedule names only the hour that summer time skips, year after year. croner would
/// search until the table of time zones ends. It moves a fixed time to the end of that hour.
fn is_always_skipped(cron: &Cron, zone: Tz, after: DateTime<Utc>) -> bool {
    let wall_clock = after.with_timezone(&zone).naive_local().and_utc();
    let next = |time: &DateTime<Utc>| cron.find_next_occurrence(time, false).ok();
    let mut skipped = std::iter::successors(next(&wall_clock), next).take_while(|time| {
        zone.from_local_datetime(&time.naive_utc())
            .earliest()
            .is_none()
    });
    cron.determine_job_type() != JobType::FixedTime
        && skipped.any(|time| time.year() > after.year() + 2)
}
