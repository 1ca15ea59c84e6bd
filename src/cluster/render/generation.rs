//! The generations of the brokers' pod template.
//!
//! Every template change restarts brokers, and an operator upgrade must not. So a release that
//! changes the template adds a generation. A new cluster gets the newest, and a running one keeps
//! its own until its template changes anyway (`cluster::observe::history`).

use serde::{Deserialize, Serialize};

/// The risk of lacking each generation after the first. `None`: not worth a restart of its own.
const RISKS: [Option<&str>; 7] = [
    Some(
        "acknowledged records can be lost when a broker is killed (SIGKILL, out of memory, lost node)",
    ),
    None,
    Some(
        "the write-ahead log doubles the use of the disk, and a broker that is killed reads all of it and may run out of memory",
    ),
    Some(
        "after a restart, the broker can give two idempotent producers one id, and then drops acknowledged records",
    ),
    Some("after a power cut, the broker can hide acknowledged records and reuse their offsets"),
    Some(
        "idempotent and transactional producers can lose acknowledged records, and consumer groups can hang",
    ),
    Some(
        "the broker can run out of open files and then start without a topic, and readers and backups fall behind under load",
    ),
];

/// A version of the pod template. It is not an enum, because a newer operator may have written it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Generation(u32);

impl Generation {
    /// The template from before generations existed. Annotations omit it, as they did then.
    pub const FIRST: Self = Self(1);
    /// Records survive when a broker is killed.
    pub const KILL_SAFE: Self = Self(2);
    /// Keeps brokers spread under partial scheduling settings, and admits mutual TLS clients.
    pub const APART: Self = Self(3);
    /// A sidecar keeps the write-ahead log empty.
    pub(crate) const TRIMMED: Self = Self(4);
    /// The proxy chooses the ids of producers.
    pub(crate) const INSPECTED: Self = Self(5);
    /// An init container checks and repairs the volume.
    pub(crate) const CHECKED: Self = Self(6);
    /// The proxy runs by default, and works around the faults that the published clients meet.
    pub(crate) const PROTECTED: Self = Self(7);
    /// A launcher raises the broker's limit of open files, and the proxy sees the names of the segments.
    pub(crate) const LAUNCHED: Self = Self(8);
    /// The generation of a new cluster.
    #[allow(clippy::cast_possible_truncation, reason = "a handful")]
    pub const NEWEST: Self = Self(1 + RISKS.len() as u32);

    /// Returns every generation that this operator can render.
    pub fn all() -> impl Iterator<Item = Self> {
        (Self::FIRST.0..=Self::NEWEST.0).map(Self)
    }

    /// Returns the later generations, each with the risk of lacking it.
    pub fn later(self) -> impl Iterator<Item = (Self, Option<&'static str>)> {
        Self::all()
            .skip(1)
            .zip(RISKS)
            .filter(move |(generation, _)| *generation > self)
    }

    /// Returns true for the first generation.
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
