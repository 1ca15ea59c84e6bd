//! Parses the durations in flags.

use std::time::Duration;

/// Parses numbers of seconds, minutes, hours or days, such as `1h30m`.
pub fn parse(text: &str) -> Result<Duration, &'static str> {
    let part = |part: &str| {
        let parse = |(unit, seconds)| {
            Some(Duration::from_secs(seconds) * part.strip_suffix(unit)?.parse::<u32>().ok()?)
        };
        [('s', 1), ('m', 60), ('h', 3600), ('d', 86_400)]
            .into_iter()
            .find_map(parse)
    };
    text.split_inclusive(char::is_alphabetic)
        .try_fold(Duration::ZERO, |sum, text| sum.checked_add(part(text)?))
        .filter(|duration| !duration.is_zero())
        .ok_or("write it like 90s, 30m or 2h")
}
