//! Rates and the disk's trend, from successive scrapes of the proxy.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use rivven_broker_client::access::Usage;

use crate::metrics::Metrics;

/// Retention frees space in steps, so the trend needs more than the last interval.
const TREND: Duration = Duration::from_mins(10);
/// The outcomes that healthy clients cause.
const ROUTINE: [&str; 5] = [
    "ok",
    "not_found",
    "already_exists",
    "rebalance",
    "disconnected",
];

/// Increases per second, by the value of a label.
pub type Rates = BTreeMap<String, f64>;

/// What is `None` is unknown.
#[derive(Default)]
pub struct Traffic {
    pub connections: Option<u64>,
    pub disk: Option<Disk>,
    pub sizes: BTreeMap<String, u64>,
    pub records_in: Option<Rates>,
    pub records_out: Option<Rates>,
    pub bytes_in: Option<Rates>,
    pub bytes_out: Option<Rates>,
    /// The bytes of the requests of each login.
    pub requests: Option<Rates>,
    /// The bytes of the answers to each login.
    pub responses: Option<Rates>,
    /// What each guest namespace stores.
    pub guests: BTreeMap<String, Usage>,
    /// Failed requests, by outcome.
    pub errors: Option<Rates>,
    /// The logins that a quota delays, each with its share of the time.
    pub limited: Rates,
}

pub struct Disk {
    pub used: u64,
    pub writable: u64,
    /// It is infinite unless the disk fills, and `None` at the first scrape.
    pub seconds_until_full: Option<f64>,
}

#[derive(Default)]
pub struct History {
    last: Option<(Instant, Metrics)>,
    /// The writable bytes within [`TREND`].
    writable: VecDeque<(Instant, u64)>,
}

#[allow(
    clippy::cast_precision_loss,
    reason = "rates are shown with few digits"
)]
impl History {
    pub fn add(&mut self, now: Instant, metrics: Metrics) -> Traffic {
        // Only a proxy that measures traffic counts connections.
        let connections = metrics.value("connections");
        let last = self.last.take().filter(|_| connections.is_some());
        let rates = |name, label| {
            let (then, earlier) = last.as_ref()?;
            let before = earlier.by(name, label);
            let rate = |(key, count): (&str, u64)| {
                // A counter begins at zero when the proxy restarts.
                let increase = before.get(key).and_then(|it| count.checked_sub(*it));
                (
                    key.to_owned(),
                    increase.unwrap_or(count) as f64 / (now - *then).as_secs_f64(),
                )
            };
            Some(
                metrics
                    .by(name, label)
                    .into_iter()
                    .map(rate)
                    .collect::<Rates>(),
            )
        };
        let mut errors = rates("operations_total", "outcome");
        if let Some(errors) = &mut errors {
            errors.retain(|outcome, rate| *rate > 0.0 && !ROUTINE.contains(&outcome.as_str()));
        }
        let mut limited = Rates::new();
        if let Some((then, earlier)) = &last {
            let before = earlier.delays();
            for (login, seconds) in metrics.delays() {
                let increase = seconds - before.get(&login).copied().unwrap_or_default();
                limited.insert(login, (increase / (now - *then).as_secs_f64()).min(1.0));
            }
            limited.retain(|_, share| *share > 0.0);
        }
        let sizes = metrics.by("topic_disk_bytes", "topic").into_iter();
        let traffic = Traffic {
            connections,
            disk: self.disk(now, &metrics),
            sizes: sizes
                .map(|(topic, size)| (topic.to_owned(), size))
                .collect(),
            records_in: rates("records_in_total", "topic"),
            records_out: rates("records_out_total", "topic"),
            bytes_in: rates("record_bytes_in_total", "topic"),
            bytes_out: rates("record_bytes_out_total", "topic"),
            requests: rates("request_bytes_total", "user"),
            responses: rates("response_bytes_total", "user"),
            guests: metrics.guests(),
            errors,
            limited,
        };
        self.last = Some((now, metrics));
        traffic
    }

    fn disk(&mut self, now: Instant, metrics: &Metrics) -> Option<Disk> {
        let writable = metrics.value("disk_writable_bytes")?;
        let seconds_until_full = self.writable.front().map(|(then, before)| {
            (now - *then).as_secs_f64() * writable as f64 / before.saturating_sub(writable) as f64
        });
        self.writable.retain(|(then, _)| now - *then < TREND);
        self.writable.push_back((now, writable));
        Some(Disk {
            used: metrics.value("disk_used_bytes")?,
            writable,
            seconds_until_full,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_is_limited_while_its_delay_grows() {
        let scrape = |seconds: f64| {
            let series =
                r#"rivven_proxy_quota_delay_seconds_total{user="app",direction="produce"}"#;
            Metrics(format!("rivven_proxy_connections 1\n{series} {seconds:?}"))
        };
        let (mut history, began) = (History::default(), Instant::now());
        let mut limited = |second, delay| {
            history
                .add(began + Duration::from_secs(second), scrape(delay))
                .limited
        };
        assert!(limited(0, 7.5).is_empty());
        assert_eq!(
            limited(2, 8.5),
            Rates::from([("app (produce)".to_owned(), 0.5)])
        );
        assert!(limited(4, 8.5).is_empty());
    }

    #[test]
    fn rates_need_two_scrapes_and_outlast_a_restart_of_the_proxy() {
        let (start, mut history) = (Instant::now(), History::default());
        let mut scrape = |second: u64, records: u64| {
            let text = format!(
                "rivven_proxy_connections 1\nrivven_proxy_records_in_total{{topic=\"a\"}} {records}\n\
                 rivven_proxy_disk_used_bytes 1\nrivven_proxy_disk_writable_bytes {}\n",
                1000 - 10 * second
            );
            let traffic = history.add(start + Duration::from_secs(second), Metrics(text));
            (
                traffic.records_in.map(|it| it["a"]),
                traffic.disk.unwrap().seconds_until_full,
            )
        };
        assert_eq!(scrape(0, 500), (None, None));
        assert_eq!(scrape(2, 600), (Some(50.0), Some(98.0)));
        assert_eq!(scrape(4, 8), (Some(4.0), Some(96.0)));
    }
}
