//! Property tests of `decide`, which the operator calls, for all six kinds.
//!
//! Proptest draws events, and the order in which the operator and the other actors react to them. Each
//! kind has a small [`World`] that carries out the steps and checks the properties in [`catalog`].

/// Builds a table of events. `{n}` in a name stands for the drawn number, from 0 to 4.
macro_rules! events {
    (|$world:ident, $n:ident| $($name:literal => $effect:expr,)+) => {
        &[$(($name, |$world, #[allow(unused_variables)] $n| { $effect; })),+]
    };
}

pub mod backup;
#[allow(
    dead_code,
    reason = "`necessity` and the generated reference use the rest"
)]
pub mod catalog;
pub mod cluster;
pub mod connect;
mod coverage;
mod edits;
mod forecast;
mod jobs;
#[cfg(feature = "guard-switch")]
mod necessity;
mod owners;
pub mod pipeline;
pub mod restore;
pub mod run;
mod search;
mod status;
mod steps;
pub mod topic;
pub mod user;
pub mod worker_settings;
pub mod workers;
pub mod world;

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use self::coverage::Coverage;
use self::world::World;

/// Returns the result of checks that the world answers without waiting.
pub fn at_once<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => panic!("a check waits"),
    }
}

/// Adds what the fixed sequences reach to `coverage`, and returns their number.
fn verify_fixed<W: World>(coverage: &mut Coverage) -> usize {
    let (reached, count) = search::each_event::<W>(None).unwrap_or_else(|trace| panic!("{trace}"));
    coverage.add(reached);
    count
}

fn verify_drawn<W: World>(cases: u32) {
    let coverage = search::with_faults::<W>(cases, None).unwrap_or_else(|trace| panic!("{trace}"));
    coverage.summarize(W::KIND, cases);
}

/// The worlds of one kind reach its edges and guards together.
macro_rules! kinds {
    ($($name:ident: $($world:ty, $cases:literal),+;)+) => {$(
        mod $name {
            use super::*;

            #[test]
            fn stay_safe_under_any_events_and_recover() {
                $(verify_drawn::<$world>($cases);)+
            }

            #[test]
            fn reach_every_edge_guard_and_premise() {
                let mut coverage = Coverage::default();
                let counts = [$(verify_fixed::<$world>(&mut coverage)),+];
                let [kind, ..] = [$(<$world>::KIND),+];
                coverage.report(kind, counts.iter().sum(), &[$(<$world>::PROPERTIES),+].concat());
            }

            #[test]
            fn show_only_the_phase_of_their_change() {
                $(search::without_faults::<$world>().unwrap_or_else(|trace| panic!("{trace}"));)+
                $(search::creations::<$world>().unwrap_or_else(|trace| panic!("{trace}"));)+
            }
        }
    )+};
}

kinds! {
    backups: backup::Backup, 3_000;
    clusters: cluster::Cluster, 6_000;
    connects: pipeline::Pipeline, 4_000, connect::Connect, 4_000;
    restores: restore::Restore, 3_000;
    topics: topic::Topic, 10_000;
    users: user::User, 3_000;
}
