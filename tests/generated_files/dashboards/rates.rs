//! `$rate_from_zero(SELECTOR)`: the rate of a counter that exists only from its first event on.
//!
//! `rate` cannot see the step from an absent series. Such counters cannot be exported at zero either, because idle
//! topics would use up the proxy's labels.

/// Replaces each call by its query.
pub fn expand(query: &str) -> String {
    let Some((before, call)) = query.split_once("$rate_from_zero(") else {
        return query.to_owned();
    };
    let (counter, after) = call.split_once(')').unwrap_or((call, ""));
    format!("{before}{}{}", rate_from_zero(counter), expand(after))
}

/// A counter that a successful scrape of the interval lacks has begun within it, so its whole value counts. Its mere
/// absence before the interval would not do: after a gap in the scrapes, an old total would show as a burst.
fn rate_from_zero(counter: &str) -> String {
    const TARGET: &str = "job, instance, pod";
    let in_every_scrape = if counter.starts_with("rivven_proxy_") {
        "rivven_proxy_connections{$chosen}"
    } else {
        "rivven_operator_leader"
    };
    let scrapes = |series: &str| format!("count_over_time({series}[$__rate_interval])");
    let is_new = format!(
        "{} < on ({TARGET}) group_left () max by ({TARGET}) ({})",
        scrapes(counter),
        scrapes(in_every_scrape)
    );
    format!(
        "(({counter} * 1000 / $__rate_interval_ms and {is_new}) or rate({counter}[$__rate_interval]))"
    )
}
