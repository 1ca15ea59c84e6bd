//! All metrics of the proxy, and their text.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use std::time::Instant;

use anyhow::Result;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, text};
use prometheus_client::metrics::counter::Counter as Total;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
use rivven_broker_client::access::Direction;

use super::delays::Delays;
use super::encoding::Series;
use super::guests::GuestUsage;
use super::operations::Operations;
use super::scrape::{Chunks, Scrapes};
use super::topics::{DiskSizes, Topics, Traffic};
use super::users::{Counter, Users};

const LOGINS: Series = Series("rivven_proxy_logins_total", "Logins with a password.");
const FAILED_LOGINS: Series = Series(
    "rivven_proxy_failed_logins_total",
    "Logins with a wrong user or password.",
);
const INVALID_REQUESTS: Series = Series(
    "rivven_proxy_invalid_requests_total",
    "Frames that were malformed or over a limit.",
);
const DROPPED_REFUSALS: Series = Series(
    "rivven_proxy_dropped_refusals_total",
    "Entries dropped from the full list of refusals.",
);
const CONNECTIONS: Series = Series("rivven_proxy_connections", "Open connections of clients.");
const BROKER_UP: Series = Series(
    "rivven_proxy_broker_up",
    "Whether the broker has answered this scrape in time",
);

#[derive(Debug, Default)]
pub(crate) struct Metrics {
    pub(crate) logins: Total,
    pub(crate) failed_logins: Total,
    pub(crate) invalid_requests: Total,
    pub(crate) dropped_refusals: Total,
    pub(crate) operations: Operations,
    connections: Gauge,
    users: Mutex<Users>,
    delays: Mutex<Delays>,
    topics: Mutex<Topics>,
    scrapes: Scrapes,
}

/// Counts as an open connection until it is dropped.
pub(crate) struct Connected<'a>(&'a Gauge);

impl Drop for Connected<'_> {
    fn drop(&mut self) {
        self.0.dec();
    }
}

impl Metrics {
    /// Only a topic that `is_known` gets a new label, because clients can make up names.
    pub(crate) fn add(
        &self,
        user: Option<&str>,
        topic: &str,
        is_known: bool,
        amounts: &[(Counter, usize)],
    ) {
        let user = user.unwrap_or_default();
        self.users.lock().add(user, topic, is_known, amounts);
    }

    pub(crate) fn add_delay(&self, user: &str, direction: Direction, delay: Duration) {
        self.delays.lock().add(user, direction, delay);
    }

    pub(crate) fn add_traffic(&self, traffic: Traffic) {
        self.topics.lock().add(traffic);
    }

    pub(crate) fn connect(&self) -> Connected<'_> {
        self.connections.inc();
        Connected(&self.connections)
    }

    /// Returns the text that follows the broker's.
    pub(crate) fn scrape(
        self: &Arc<Self>,
        disk: DiskSizes,
        guests: GuestUsage,
        is_broker_up: bool,
    ) -> Result<Chunks> {
        self.scrapes.join(Instant::now(), || {
            let mut registry = Registry::default();
            let Series(name, help) = BROKER_UP;
            registry.register(name, help, ConstGauge::new(i64::from(is_broker_up)));
            registry.register_collector(Box::new(self.clone()));
            registry.register_collector(Box::new(disk));
            registry.register_collector(Box::new(guests));
            // The broker's last line may lack its end.
            let mut buffer = "\n".to_owned();
            text::encode_registry(&mut buffer, &registry)?;
            Ok(buffer)
        })
    }
}

impl Collector for Metrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        for (series, value) in [
            (LOGINS, self.logins.get()),
            (FAILED_LOGINS, self.failed_logins.get()),
            (INVALID_REQUESTS, self.invalid_requests.get()),
            (DROPPED_REFUSALS, self.dropped_refusals.get()),
            (CONNECTIONS, self.connections.get().unsigned_abs()),
        ] {
            series.single(&mut encoder, value)?;
        }
        self.users.lock().encode(&mut encoder)?;
        self.delays.lock().encode(&mut encoder)?;
        self.topics.lock().encode(&mut encoder)?;
        self.operations.encode(&mut encoder)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::topics::{Amount, MAX_TOPICS};

    #[test]
    fn labels_are_limited_and_strangers_leave_room_for_users() {
        let metrics = Arc::new(Metrics::default());
        let add = |user, topic| metrics.add(user, topic, true, &[(Counter::Requests, 1)]);
        let names: Vec<_> = (0..3000).map(|number| format!("{number:0256}")).collect();
        for name in &names {
            add(None, name);
            metrics.add_traffic(Traffic {
                topic: Some(name.clone()),
                stored: Amount {
                    records: 2,
                    bytes: 9,
                },
                sent: Amount::default(),
            });
        }
        add(Some("a\"b"), "orders");
        for user in &names {
            for topic in ["", &names[0], &names[1], &names[2], &names[3]] {
                add(Some(user), topic);
            }
        }
        let disk = DiskSizes {
            topics: names.iter().cloned().zip(0..).take(MAX_TOPICS).collect(),
            ..DiskSizes::default()
        };
        let chunks = metrics.scrape(disk, GuestUsage::default(), true).unwrap();
        let text = String::from_utf8(chunks.flat_map(Result::unwrap).collect()).unwrap();
        assert!(text.contains("# TYPE rivven_proxy_requests_total counter\n"));
        assert!(text.contains(r#"requests_total{user="a\"b",topic="orders"} 1"#));
        assert!(text.contains(r#"requests_total{user="",topic="*"} 2500"#));
        assert!(text.contains(r#"records_in_total{topic="*"} 5000"#));
        assert!(text.len() < 7 << 20, "{}", text.len());
    }
}
