//! The topics on the volume of a single broker, as its proxy measures them.

/// What fills the volume. It is empty if the proxy is too old to report it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// The largest topics, the largest first.
    pub largest: Vec<TopicFiles>,
    /// The disk is full, and would not be without the files that only a new pod can free.
    pub restart_makes_room: bool,
    /// The topics whose compaction is withheld or near a limit.
    pub compaction_limits: Vec<CompactionLimit>,
}

/// The files of one topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicFiles {
    pub topic: String,
    pub bytes: u64,
    /// What deleting its records frees at once.
    pub closed_bytes: u64,
    /// What deleting its records frees only in a new pod.
    pub closable_bytes: u64,
    pub is_compacted: bool,
    /// The topic was deleted, and the broker has kept its files.
    pub is_deleted: bool,
}

/// A topic whose compaction does not fit, or soon will not.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompactionLimit {
    pub topic: String,
    /// The broker no longer compacts it.
    pub is_withheld: bool,
    pub need: CompactionNeed,
}

/// What the compaction of a topic needs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum CompactionNeed {
    /// A restart, which deletes the copy that a failed compaction has left.
    Restart,
    /// A memory limit of this many bytes.
    Memory(u64),
    /// This many free bytes on the disk.
    Space(u64),
    /// The proxy cannot read the topic's files, or names a cause that only a newer operator knows.
    #[default]
    Unknown,
}
