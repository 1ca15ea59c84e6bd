//! The generations of the brokers' pod template.
//!
//! Every change of a pod template restarts brokers, and an upgrade of the operator must restart
//! none. So what a release improves in it is a new generation: a new cluster gets the newest, and
//! one that runs keeps its own until its template changes anyway (`observe::history`).

use serde::{Deserialize, Serialize};

/// What each generation after the first brought, as what can happen to a cluster that does not have
/// it. `None`: nothing that is worth a restart of its own.
const WITHOUT: [Option<&str>; 2] = [
    Some(
        "acknowledged records can be lost when a broker is killed (SIGKILL, out of memory, lost node)",
    ),
    None,
];

/// How brokers' pods are made. A number and no list of names: a newer operator may have written it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Generation(u32);

impl Generation {
    /// What was made before there were generations. It is never written, as it was not then.
    pub const FIRST: Self = Self(1);
    /// Records outlive a broker that is killed.
    pub const KILL_SAFE: Self = Self(2);
    /// Brokers are kept apart also where the spec says only a part of where they run, and serve who
    /// shows a certificate.
    pub const APART: Self = Self(3);
    /// What a new cluster gets.
    #[allow(clippy::cast_possible_truncation, reason = "a handful")]
    pub const NEWEST: Self = Self(1 + WITHOUT.len() as u32);

    /// Every generation that this operator can make.
    pub fn all() -> impl Iterator<Item = Self> {
        (Self::FIRST.0..=Self::NEWEST.0).map(Self)
    }

    /// Those that came after this one, each with what can happen without it.
    pub fn later(self) -> impl Iterator<Item = (Self, Option<&'static str>)> {
        Self::all()
            .skip(1)
            .zip(WITHOUT)
            .filter(move |(generation, _)| *generation > self)
    }

    /// Whether it is the first.
    #[allow(clippy::trivially_copy_pass_by_ref, reason = "as serde calls it")]
    pub fn is_first(&self) -> bool {
        *self == Self::FIRST
    }
}

impl Default for Generation {
    fn default() -> Self {
        Self::FIRST
    }
}
