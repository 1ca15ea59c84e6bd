//! The tests of archives that need no broker.
#![cfg(test)]
#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    reason = "small numbers"
)]

#[path = "../servers/broker.rs"]
#[allow(dead_code, reason = "the tests with servers use the rest")]
mod broker;
#[path = "../servers/bucket.rs"]
#[allow(dead_code, reason = "the tests with servers use the rest")]
mod bucket;
#[path = "../servers/cli.rs"]
#[allow(dead_code, reason = "the tests with servers use the rest")]
mod cli;
#[path = "../servers/made.rs"]
#[allow(dead_code, reason = "the tests with servers use the rest")]
mod made;

mod compression;
mod earlier;
mod files;
mod limited;
mod losses;
mod messages;
mod missed;
