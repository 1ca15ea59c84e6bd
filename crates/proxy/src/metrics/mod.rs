//! What the proxy counts. The number of series is bounded, however many topics and users clients name.

mod delays;
mod encoding;
mod guests;
mod names;
mod operations;
mod registry;
mod scrape;
mod topics;
mod users;

pub(crate) use guests::GuestUsage;
pub(crate) use names::{OPERATIONS, UNKNOWN_OPERATION};
pub(crate) use operations::{Ending, Timer};
pub(crate) use registry::Metrics;
pub(crate) use topics::{Amount, DiskSizes, MAX_TOPICS, Traffic};
pub(crate) use users::Counter;
