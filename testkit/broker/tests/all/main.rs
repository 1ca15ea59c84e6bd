//! Tests of the test broker: as one process, as three, and through the published client. They share one
//! binary, so that the broker is linked only once.
#![cfg(test)]

mod support;

mod faults;
#[cfg(feature = "long")]
mod long {
    mod chaos;
}
mod metadata;
mod process;
mod records;
mod replication;
mod tls;
mod topics;
