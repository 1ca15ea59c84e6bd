//! What the sources of both databases have in common, for as long as the process runs.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;

use super::copy_times::CopyTimes;
use super::event::Generation;
use super::publisher::Target;
use super::selection::SnapshotMode;
use super::verify_results::VerifyResults;

/// The settings that PostgreSQL and MySQL sources share, and their state in memory.
pub(crate) struct Cdc {
    pub(super) target: Target,
    /// Separates the checkpoints of sources of the same name that share a broker.
    pub(super) identity: String,
    /// The fingerprint of the settings that select tables.
    pub(super) selection: u32,
    pub(super) mode: SnapshotMode,
    pub(super) skip_failing_tables: bool,
    /// The setting. [`Self::has_types`] has its default.
    pub(super) include_types: Option<bool>,
    pub(super) connect_timeout_secs: u64,
    /// How long the source makes the database keep the changes that it has published.
    pub(super) replay_window_secs: u64,
    pub(super) process: ProcessState,
}

impl Cdc {
    /// Whether records have types and the markers of copies. `earlier` is what the newest checkpoint says, if
    /// there is one. A source keeps its form by default, because another form needs a copy of every table.
    pub(super) fn has_types(&self, earlier: Option<bool>) -> bool {
        self.include_types.or(earlier).unwrap_or(true)
    }
}

/// What a source keeps when it restarts after an error, also if the broker has lost checkpoints.
#[derive(Default)]
pub(crate) struct ProcessState {
    /// The source has completed a startup in this process. The snapshot mode `always` and the retry of failed
    /// copies apply once for each start of the worker, and not after each error.
    pub(super) has_started: AtomicBool,
    /// The generation of the last saved checkpoint.
    pub(super) generation: Mutex<Option<Generation>>,
    pub(super) copies: CopyTimes,
    pub(super) verify_results: VerifyResults,
    /// Set if a new source has found records of another database in its topics, and so must not start. It is
    /// cached, because each retry would otherwise search the topics again.
    pub(super) overlap: OnceLock<String>,
    /// The topics of the tables that have got records of another database since their last copy.
    pub(super) overlapping: Mutex<BTreeMap<String, String>>,
}
