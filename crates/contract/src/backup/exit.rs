//! The exit codes of the failures that only a person can resolve.

/// The archive belongs to another cluster.
pub const FOREIGN_ARCHIVE: i32 = 3;
/// A person must choose the state to restore.
pub const UNCONFIRMED_LOSS: i32 = 4;
/// The archive lacks the chosen state.
pub const NO_SUCH_POINT: i32 = 5;
/// A restore needs files that are damaged.
pub const UNCONFIRMED_DAMAGE: i32 = 6;
/// The volume is too small.
pub const VOLUME_FULL: i32 = 7;
