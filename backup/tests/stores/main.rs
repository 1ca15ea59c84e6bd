//! Every store and login. Each test runs in a network namespace without a route, which needs root.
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

#[allow(dead_code, reason = "shared with another test program")]
#[path = "../all/broker.rs"]
mod broker;
#[allow(dead_code, reason = "shared with another test program")]
#[path = "../all/bucket.rs"]
mod bucket;
#[allow(dead_code, reason = "shared with another test program")]
#[path = "../all/made.rs"]
mod made;

mod cloud;
mod credentials;
mod errors;
mod identity;
mod isolation;
mod keys;
mod manual;
mod minio;
mod pod;
mod signatures;
mod volumes;
