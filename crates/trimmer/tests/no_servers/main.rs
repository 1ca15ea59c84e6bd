//! The check of volumes whose files the tests write themselves.
#![cfg(test)]

#[path = "../servers/stored_volume.rs"]
mod stored_volume;
#[path = "../servers/support/mod.rs"]
#[allow(dead_code, reason = "the tests with servers use the rest")]
mod support;

mod blank;
mod healthy;
mod lists;
mod repairs;
mod stored;
