//! Runs the proxy on loopback, in front of the released broker or of a socket of the test.

#![cfg(test)]

mod benchmark;
mod campaign;
mod certificates;
mod closing;
mod deletions;
mod examples;
mod forwarder;
mod frames;
mod guests;
mod http;
mod limits;
mod logins;
mod metrics;
mod policies;
mod producers;
mod published;
mod quotas;
mod reads;
mod refused;
mod restarts;
mod rights;
mod silence;
mod support;
mod transactions;
mod workarounds;
