//! Runs the proxy on loopback, alone or in front of a socket of the test.
#![cfg(test)]

#[path = "../servers/campaign/history.rs"]
#[allow(dead_code, reason = "the tests with servers use the rest")]
mod history;
#[path = "../servers/support/mod.rs"]
#[allow(dead_code, reason = "the tests with servers use the rest")]
mod support;

mod certificates;
mod checker;
mod closing;
mod examples;
mod forwarder;
mod holding;
mod http;
mod issued;
// Only Linux has more than one loopback address.
#[cfg(target_os = "linux")]
mod limits;
