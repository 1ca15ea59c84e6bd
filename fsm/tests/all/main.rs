//! Tests the state machines with each guard, with every state of small simulations, and with arbitrary
//! observations.
#![allow(
    clippy::panic,
    reason = "a violated rule ends the test with the observation or the seed in question"
)]

mod common;
// Included by path, so that these tests need none of the dependencies of `rivven-test-support`.
#[path = "../../../testkit/support/src/depth.rs"]
#[allow(clippy::expect_used, reason = "a wrong depth ends the test")]
mod depth;
#[path = "../../../testkit/support/src/seed.rs"]
#[allow(clippy::expect_used, reason = "a wrong seed ends the test")]
mod seed;

mod checkpoints;
mod checks;
mod choices;
mod connects;
mod containers;
mod deleted_claims;
mod deletions;
mod execution;
mod expired;
mod filling;
mod findings;
mod free_disk;
mod golden;
mod guard_conditions;
mod guards;
mod input;
mod liveness;
mod overdue;
mod own_ca;
mod placement;
mod planners;
mod properties;
mod reasons;
mod recovery;
mod retention;
mod rules;
mod scaling_phase;
mod sequences;
mod state_space;
mod statuses;
mod topics;
mod undelivered;
mod upgrades;
mod volumes;

use proptest::test_runner::{Config, RngAlgorithm, RngSeed, TestRunner};

/// The system's allocator takes a sixth of the time of these tests.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A runner whose seed is fixed and printed.
fn runner(cases: u32) -> TestRunner {
    TestRunner::new(Config {
        cases,
        rng_seed: RngSeed::Fixed(seed::seed(cases)),
        // Unoptimized, the default takes a third of the time of the tests.
        rng_algorithm: RngAlgorithm::XorShift,
        failure_persistence: None,
        max_shrink_iters: 5_000,
        ..Config::default()
    })
}
