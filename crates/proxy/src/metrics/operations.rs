//! Requests by operation and outcome, and their duration.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Instant;

use parking_lot::Mutex;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use rivven_broker_client::{Class, Refused};
use rivven_protocol::Response;

use super::encoding::Series;
use super::names::{OPERATIONS, UNKNOWN_OPERATION};

const COUNT: Series = Series(
    "rivven_proxy_operations_total",
    "Requests by operation and outcome.",
);
const DURATION: Series = Series(
    "rivven_proxy_operation_duration_seconds",
    "Time from the start of a request to the end of its answer.",
);

/// The value of the label `outcome`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ending(&'static str);

impl Ending {
    pub(crate) const OK: Self = Self("ok");
    pub(crate) const INVALID: Self = Self("invalid");
    const THROTTLED: Self = Self("throttled");
    const DISCONNECTED: Self = Self("disconnected");
    const DENIED: Self = Self("denied");
    const DISK_FULL: Self = Self("disk_full");
    const STORAGE_ERROR: Self = Self("storage_error");
    const ERROR: Self = Self("error");
    /// The outcomes that healthy clients of a healthy broker do not get.
    const FAILURES: [Self; 6] = [
        Self::INVALID,
        Self::THROTTLED,
        Self::DENIED,
        Self::DISK_FULL,
        Self::STORAGE_ERROR,
        Self::ERROR,
    ];

    pub(crate) fn of(answer: &Response) -> Self {
        let message = match answer {
            Response::Error { message } => message,
            Response::Throttled { .. } => return Self::THROTTLED,
            // SCRAM refuses a login with an ordinary answer.
            Response::ScramServerFinal { message, .. } if message.starts_with(b"e=") => {
                return Self::DENIED;
            }
            _ => return Self::OK,
        };
        let code = message.split(':').next().unwrap_or_default();
        match (code, Class::of(message)) {
            (_, Class::DiskFull) => Self::DISK_FULL,
            (Refused::STORAGE_ERROR | "I/O error" | "fsync" | "WAL_ERROR", _) => {
                Self::STORAGE_ERROR
            }
            ("ILLEGAL_GENERATION" | "UNKNOWN_MEMBER_ID" | "REBALANCE_TIMEOUT", _) => {
                Self("rebalance")
            }
            ("AUTHENTICATION_FAILED", _) | (_, Class::Unauthorized | Class::LoggedOut) => {
                Self::DENIED
            }
            ("UNKNOWN_GROUP" | "UNKNOWN_PARTITION", _) | (_, Class::NotFound) => Self("not_found"),
            (_, Class::AlreadyExists) => Self("already_exists"),
            (_, Class::OverQuota) => Self("over_quota"),
            (_, Class::Overloaded) => Self::THROTTLED,
            _ if code.starts_with("INVALID_") || code.ends_with("_TOO_LARGE") => Self::INVALID,
            // The broker has no code for a missing group or partition.
            _ if message.contains(" not found") => Self("not_found"),
            _ => Self::ERROR,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Operations {
    counts: Mutex<BTreeMap<(&'static str, Ending), u64>>,
    durations: Family<[(&'static str, &'static str); 1], Histogram>,
}

impl Default for Operations {
    fn default() -> Self {
        // The last bucket holds the longest poll.
        let histogram = || Histogram::new(exponential_buckets(0.0005, 2.0, 17));
        // Prometheus' `rate` misses the first burst of a counter that it has not seen at zero.
        let operations = OPERATIONS.into_iter().chain([UNKNOWN_OPERATION]);
        let zeros = operations.flat_map(|name| Ending::FAILURES.map(|ending| ((name, ending), 0)));
        Self {
            counts: Mutex::new(zeros.collect()),
            durations: Family::new_with_constructor(histogram),
        }
    }
}

impl Operations {
    pub(crate) fn start(&self, operation: &'static str) -> Timer<'_> {
        Timer {
            operations: self,
            operation,
            began: Instant::now(),
            ending: Ending::DISCONNECTED,
        }
    }

    pub(super) fn encode(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let counts = self.counts.lock();
        let rows = counts.iter().map(|(&(operation, ending), &count)| {
            ([("operation", operation), ("outcome", ending.0)], count)
        });
        COUNT.labelled(encoder, rows)?;
        let Series(name, help) = DURATION;
        self.durations
            .encode(encoder.encode_descriptor(name, help, None, MetricType::Histogram)?)
    }
}

/// Counts a request when it is dropped, so that one whose connection breaks counts too.
pub(crate) struct Timer<'a> {
    operations: &'a Operations,
    operation: &'static str,
    began: Instant,
    ending: Ending,
}

impl Timer<'_> {
    pub(crate) fn finish(mut self, ending: Ending) {
        self.ending = ending;
    }
}

impl Drop for Timer<'_> {
    fn drop(&mut self) {
        let Operations { counts, durations } = self.operations;
        *counts
            .lock()
            .entry((self.operation, self.ending))
            .or_default() += 1;
        let histogram = durations.get_or_create(&[("operation", self.operation)]);
        histogram.observe(self.began.elapsed().as_secs_f64());
    }
}
