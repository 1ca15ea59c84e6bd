//! Property tests of `Input::decision`, which the operator calls, for all six kinds.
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
mod catalog;
pub mod cluster;
pub mod connect;
mod coverage;
mod jobs;
#[cfg(feature = "guard-switch")]
mod necessity;
mod restore;
pub mod run;
mod search;
mod status;
pub mod topic;
mod user;
pub mod workers;
pub mod world;

use self::world::World;

fn verify<W: World>(cases: u32) {
    let coverage = search::with_faults::<W>(cases, None).unwrap_or_else(|trace| panic!("{trace}"));
    coverage.report(W::KIND, cases);
}

macro_rules! kinds {
    ($($name:ident: $world:ty, $cases:literal;)+) => {$(
        mod $name {
            use super::*;

            #[test]
            fn stay_safe_under_any_events_and_recover() {
                verify::<$world>($cases);
            }

            #[test]
            fn show_only_the_phase_of_their_change() {
                search::without_faults::<$world>().unwrap_or_else(|trace| panic!("{trace}"));
            }
        }
    )+};
}

kinds! {
    backups: backup::Backup, 3_000;
    clusters: cluster::Cluster, 6_000;
    connects: connect::Connect, 4_000;
    restores: restore::Restore, 3_000;
    topics: topic::Topic, 10_000;
    users: user::User, 3_000;
}
