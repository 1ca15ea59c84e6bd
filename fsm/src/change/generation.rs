//! The generations of the brokers' pod template.
//!
//! Every template change restarts brokers, and an operator upgrade must not. So a release that
//! changes the template adds a generation. A new cluster gets the newest, and a running one keeps
//! its own until its template changes anyway.

use serde::{Deserialize, Serialize};

/// What a generation has that the one before it lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// The broker never replays its write-ahead log.
    SkipsReplay,
    /// Brokers stay spread under partial scheduling settings, and admit mutual TLS clients.
    KeepsApart,
    /// A sidecar keeps the write-ahead log empty.
    Trimmer,
    /// The proxy chooses the ids of producers.
    ProducerIds,
    /// An init container checks and repairs the volume.
    VolumeCheck,
    /// The proxy runs by default, and works around the faults that the published clients meet.
    Workarounds,
    /// A launcher raises the broker's limit of open files, and the proxy sees the names of the segments.
    Launcher,
    /// The proxy keeps a reserve of free space, and forwards no record after an I/O error.
    DiskGuard,
    /// Every image named `rivvend` gets the launcher, whose volume does not keep an autoscaler from
    /// removing the node.
    PortableLauncher,
    /// The proxy knows the broker's memory limit, allows only compactions that fit, and tells the trimmer
    /// how much space is only preallocated.
    CompactionGuard,
    /// Under a CPU limit, the volume check gets as much CPU as the proxy.
    FasterCheck,
    /// The volume check and the launcher start no broker on a blank volume, if the cluster has had records.
    BlankGuard,
}

/// The generations from the second on, each with the risk of lacking it. `None`: not worth a restart.
const LATER: [(Feature, Option<&str>); 12] = [
    (
        Feature::SkipsReplay,
        Some(
            "acknowledged records can be lost when a broker is killed (SIGKILL, out of memory, lost node)",
        ),
    ),
    (Feature::KeepsApart, None),
    (
        Feature::Trimmer,
        Some(
            "the write-ahead log doubles the use of the disk, and a broker that is killed reads all of it and may run out of memory",
        ),
    ),
    (
        Feature::ProducerIds,
        Some(
            "after a restart, the broker can give two idempotent producers one id, and then drops acknowledged records",
        ),
    ),
    (
        Feature::VolumeCheck,
        Some("after a power cut, the broker can hide acknowledged records and reuse their offsets"),
    ),
    (
        Feature::Workarounds,
        Some(
            "idempotent and transactional producers can lose acknowledged records, and consumer groups can hang",
        ),
    ),
    (
        Feature::Launcher,
        Some(
            "the broker can run out of open files and then start without a topic, and readers and backups fall behind under load",
        ),
    ),
    (
        Feature::DiskGuard,
        Some(
            "a full disk can lose acknowledged records, and each volume expansion stops the broker",
        ),
    ),
    (Feature::PortableLauncher, None),
    (
        Feature::CompactionGuard,
        Some("a compaction can lose records or kill the broker, and XFS can pause writes early"),
    ),
    (Feature::FasterCheck, None),
    (
        Feature::BlankGuard,
        Some("if its disk comes back blank, the broker starts empty and reuses offsets"),
    ),
];

/// A version of the pod template. It is not an enum, because a newer operator may have written it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Generation(u32);

impl Generation {
    /// The template from before generations existed. Annotations omit it, as they did then.
    pub const FIRST: Self = Self(1);
    /// The generation of a new cluster.
    #[allow(clippy::cast_possible_truncation, reason = "a handful")]
    pub const NEWEST: Self = Self(1 + LATER.len() as u32);

    /// Returns every generation that this operator can render.
    pub fn all() -> impl Iterator<Item = Self> {
        (Self::FIRST.0..=Self::NEWEST.0).map(Self)
    }

    pub fn has(self, feature: Feature) -> bool {
        let mut table = Self::all().skip(1).zip(LATER);
        table.any(|(first, (added, _))| added == feature && first <= self)
    }

    /// Returns the later generations, each with the risk of lacking it.
    pub fn later(self) -> impl Iterator<Item = (Self, Option<&'static str>)> {
        let table = Self::all().skip(1).zip(LATER.map(|(_, risk)| risk));
        table.filter(move |(generation, _)| *generation > self)
    }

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
