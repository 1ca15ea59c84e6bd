//! Reads from and writes to a broker.

pub(crate) mod access;
pub(crate) mod canary;
mod client;
pub(crate) mod live;
pub(crate) mod reader;
pub(crate) mod tls;

pub use client::Broker;
pub(crate) use client::Refused;
