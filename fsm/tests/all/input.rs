//! Patterns and schedules that users write take bounded time and cause no panic.

use chrono::{DateTime, Utc};
use proptest::prelude::*;
use rivven_contract::pattern::{matches, overlap};
use rivven_fsm::schedule;

use crate::runner;
use crate::seed::sample;

/// The reference implementation, which takes exponential time.
fn backtracks(pattern: &[u8], name: &[u8]) -> bool {
    match pattern {
        [] => name.is_empty(),
        [b'*', rest @ ..] => (0..=name.len()).any(|skip| backtracks(rest, &name[skip..])),
        [first, rest @ ..] => name.first() == Some(first) && backtracks(rest, &name[1..]),
    }
}

#[test]
fn pattern_matching_agrees_with_the_backtracking_reference() {
    let outcome = runner(sample(20_000)).run(&("[aä*]{0,8}", "[aä]{0,8}"), |(pattern, name)| {
        prop_assert_eq!(
            matches(&pattern, &name),
            backtracks(pattern.as_bytes(), name.as_bytes())
        );
        Ok(())
    });
    outcome.unwrap();
}

#[test]
fn patterns_overlap_exactly_if_a_name_matches_both() {
    let words = |letters: &str, most: usize| {
        let mut all = vec![String::new()];
        for length in 0..most {
            let longest = all.clone().into_iter().filter(|it| it.len() == length);
            all.extend(
                longest.flat_map(|it| letters.chars().map(move |next| format!("{it}{next}"))),
            );
        }
        all
    };
    let (patterns, names) = (words("ab*", 3), words("ab", 6));
    for one in &patterns {
        for other in &patterns {
            let expected = names
                .iter()
                .any(|it| matches(one, it) && matches(other, it));
            assert_eq!(overlap(one, other), expected, "{one} {other}");
        }
    }
}

#[test]
fn patterns_of_maximum_length_are_matched_correctly() {
    let name = "a".repeat(255);
    assert!(!matches(&("*".repeat(254) + "x"), &name));
    assert!(!matches(&("*a".repeat(126) + "*x*"), &name));
    assert!(matches(&"*a".repeat(127), &name));
}

#[test]
fn the_next_run_of_any_schedule_is_in_the_future_or_absent() {
    let (first, last) = (
        DateTime::<Utc>::MIN_UTC.timestamp(),
        DateTime::<Utc>::MAX_UTC.timestamp(),
    );
    let times = prop_oneof![Just(first), Just(last), first..last, 0..4_000_000_000_i64];
    let field = r"(\*|\*|\*|[0-7]|31|L|5L|31W|1#5|\*/[0-3]|1-7/255|5-1|65535|ä)";
    let zones = prop::sample::select(&["Asia/Tokyo", "Pacific/Apia", "America/St_Johns"][..]);
    let outcome = runner(sample(5000)).run(&([field; 5], zones, times), |(fields, zone, time)| {
        let after = DateTime::from_timestamp(time, 0).unwrap();
        prop_assert!(
            schedule::next(&fields.join(" "), zone, after).is_none_or(|next| next > after)
        );
        Ok(())
    });
    outcome.unwrap();
    assert_eq!(
        schedule::next("0 3 * * *", "Asia/Tokyo", DateTime::<Utc>::MAX_UTC),
        None
    );
    // The rarest possible date: a fifth Monday in February.
    assert_eq!(schedule::problem("0 0 * 2 1#5", "Etc/UTC"), None);
}

#[test]
fn a_schedule_that_summer_time_skips_for_two_years_still_fires_in_the_third() {
    // Until 2006, New York skipped this hour of the first Sunday in April.
    let after = "2004-06-01T00:00:00Z".parse().unwrap();
    assert_eq!(
        schedule::next("*/30 2 * 4 0#1", "America/New_York", after),
        "2007-04-01T06:00:00Z".parse().ok()
    );
}
