//! The time for which quotas have held back each login.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use prometheus_client::encoding::DescriptorEncoder;
use rivven_broker_client::access::Direction;

use super::encoding::{OTHER, Series};
use crate::log::printable;

const MAX_ROWS: usize = 1000;
const DELAY: Series = Series(
    "rivven_proxy_quota_delay_seconds_total",
    "Seconds during which a quota has held back requests of the login.",
);

#[derive(Debug, Default)]
pub(super) struct Delays(BTreeMap<(String, Direction), Duration>);

impl Delays {
    pub(super) fn add(&mut self, user: &str, direction: Direction, delay: Duration) {
        let mut key = (printable(user), direction);
        if self.0.len() >= MAX_ROWS && !self.0.contains_key(&key) {
            OTHER.clone_into(&mut key.0);
        }
        *self.0.entry(key).or_default() += delay;
    }

    pub(super) fn encode(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let rows = self.0.iter().map(|((user, direction), delay)| {
            let labels = [("user", user.as_str()), ("direction", direction.as_str())];
            (labels, delay.as_secs_f64())
        });
        DELAY.labelled(encoder, rows)
    }
}
