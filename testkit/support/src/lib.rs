//! What the tests of all crates share. A program that a test starts ends when it is dropped.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::missing_panics_doc,
    reason = "helpers of tests fail as tests do"
)]

pub mod bounds;
pub mod budgets;
pub mod certificates;
pub mod commits;
pub mod depth;
#[cfg(target_os = "linux")]
pub mod disk;
pub mod manual;
pub mod mutation;
pub mod process;
pub mod proxy;
pub mod seed;
pub mod servers;
pub mod wait;
pub mod wire;
