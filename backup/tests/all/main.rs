//! What is saved comes back: from folders and buckets, and on a released broker.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests"
)]
#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    reason = "small numbers"
)]

mod broker;
mod bucket;
mod cut;
mod documents;
mod files;
mod losses;
mod made;
mod others;
mod released;
