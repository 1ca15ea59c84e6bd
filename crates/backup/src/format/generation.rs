//! A generation: the files of an archive that belong to one volume of the broker.
//!
//! A file counts if the generation wrote it, or if it existed when the rebuild began. No clock
//! decides that, because the clock of a lost node may be wrong.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::point::RecordId;

/// The key of the only records that a rebuild puts into a gap.
pub(crate) const BRIDGE_KEY: &str = "rivven.restored";

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Generation {
    /// 0 before the first rebuild.
    pub number: u32,
    /// A random number, by which a rebuild recognizes its own file.
    #[serde(default)]
    pub nonce: u64,
    /// `None`: all files count, except those of the `abandoned` generations.
    pub inherited: Option<Inherited>,
    #[serde(skip)]
    pub abandoned: BTreeSet<u32>,
    /// By topic and partition. They tell the rebuilt volume from the one that it replaces.
    pub gaps: BTreeMap<String, BTreeMap<u32, Gap>>,
    /// What the rebuilt volume lacks before its gaps, and the rebuild has reported.
    #[serde(default, skip_serializing_if = "Passed::is_empty")]
    pub passed: Passed,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Passed {
    /// The damaged files that a person gave up.
    pub paths: BTreeSet<String>,
    /// Their offsets, and those that no file has. Each with its topic and partition.
    pub offsets: Vec<(String, u32, Range<u64>)>,
}

impl Passed {
    fn is_empty(&self) -> bool {
        self.paths.is_empty() && self.offsets.is_empty()
    }

    pub fn contains(&self, of: (&str, u32), offset: u64) -> bool {
        self.offsets.iter().any(|(topic, number, offsets)| {
            (topic.as_str(), *number) == of && offsets.contains(&offset)
        })
    }
}

/// The files that counted when a rebuild began.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Inherited {
    pub points: BTreeSet<String>,
    /// The first and the last step of each file of the journal. Unlike names, these also cover the
    /// result of a compaction that was under way.
    pub steps: BTreeSet<i64>,
}

/// The offsets that a rebuild skipped in a partition.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Gap {
    /// The record before them.
    pub last: Option<RecordId>,
    pub from: u64,
    pub to: u64,
}

impl Generation {
    /// Whether all files count that a generation wrote.
    pub fn accepts(&self, writer: u32) -> bool {
        writer == self.number || self.inherited.is_none() && !self.abandoned.contains(&writer)
    }

    /// Whether a restore point counts, whoever wrote it.
    pub fn inherits_point(&self, name: &str) -> bool {
        let inherited = self.inherited.as_ref();
        inherited.map_or(self.abandoned.is_empty(), |it| it.points.contains(name))
    }

    pub fn inherits_step(&self, stamp: i64) -> bool {
        let inherited = self.inherited.as_ref();
        inherited.is_some_and(|it| it.steps.contains(&stamp))
    }

    pub fn last_inherited_step(&self) -> Option<i64> {
        self.inherited.as_ref()?.steps.last().copied()
    }

    pub fn gap(&self, (topic, partition): (&str, u32)) -> Option<Gap> {
        self.gaps.get(topic)?.get(&partition).copied()
    }
}
