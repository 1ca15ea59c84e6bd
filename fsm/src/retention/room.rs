//! Whether a volume has room for expired records that wait for a sink or a scheduled backup.

/// The usage, in percent, from which no record waits.
const NO_ROOM: u64 = 80;

/// A part of some space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    pub used: u64,
    pub total: u64,
}

impl Share {
    pub fn has_room(self) -> bool {
        self.is_below(NO_ROOM)
    }

    fn is_below(self, percent: u64) -> bool {
        u128::from(self.used) * 100 < u128::from(self.total) * u128::from(percent)
    }
}

/// How full the volume of a broker is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Filling {
    /// The usage of its file system, which others may share. `None`: unknown.
    pub file_system: Option<Share>,
    /// The files of the topics, and the size of the volume. Nothing else enforces that size on a shared file system.
    pub topics: Option<Share>,
    /// The usage at which `autoExpand` lets the volume grow, in percent.
    pub expands_at: Option<u32>,
}

impl Filling {
    /// A stopped sink must neither fill the volume nor make it grow.
    pub fn has_room(&self) -> bool {
        let limit = self.expands_at.map_or(NO_ROOM, |it| NO_ROOM.min(it.into()));
        self.file_system.is_some_and(|it| it.is_below(limit))
            && self.topics.is_none_or(Share::has_room)
    }
}
