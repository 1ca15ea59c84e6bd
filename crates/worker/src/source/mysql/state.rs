//! What a checkpoint of `mysql-cdc` holds. The server remembers nothing for its replicas.

use std::collections::{BTreeMap, BTreeSet};

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};

use super::binlog::gtid::Gtids;
use super::binlog_reader::{EventFingerprint, Start};
use super::server::Position;
use super::transaction::BinlogRange;
use crate::source::registry::StoredStates;

/// MySQL's part of a checkpoint. A stored one may have only `server`, `position` and `copied`.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct State {
    pub(super) server: String,
    /// Every change before this position has been published. It is always between transactions.
    pub(super) position: Position,
    /// The tables whose first copy is complete.
    pub(super) copied: BTreeSet<String>,
    #[serde(default)]
    pub(super) copies: StoredStates,
    /// When each stale table is copied, in a checkpoint without `copies.repairs`. It is only read.
    #[serde(default, skip_serializing)]
    pub(super) repairs: BTreeMap<String, DateTime<Utc>>,
    /// Names that an excluded table was renamed to.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) hidden: BTreeSet<String>,
    /// The tables that are missing in the binlog, in a checkpoint whose `copies` lack them. It is only read.
    #[serde(default, skip_serializing)]
    pub(super) unlogged: BTreeSet<String>,
    /// An event that identifies the log file of `position`.
    #[serde(rename = "landmark")]
    pub(super) fingerprint: Option<EventFingerprint>,
    /// The transactions before `position`, if all of them have GTIDs.
    pub(super) gtids: Option<Gtids>,
    /// After a failover: the end of the new server's log at that time. Before it, published
    /// transactions and new ones can alternate, so only `gtids` says where to continue.
    #[serde(rename = "seeks_until")]
    pub(super) gtid_only_until: Option<Position>,
    /// The XA transactions that wait for their commit, by their IDs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) prepared: BTreeMap<String, Prepared>,
    /// In a checkpoint without this field, prepared XA transactions are already published. After it,
    /// a commit that has no entry in `prepared` needs no records.
    #[serde(rename = "began_with_prepared", default)]
    pub(super) tracks_prepared: bool,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Prepared {
    /// The captured tables that the transaction changes.
    pub(super) tables: BTreeSet<String>,
    /// The transaction's place in the log. `None` if it has no relevant events, or is in another
    /// server's log.
    #[serde(rename = "extent")]
    pub(super) binlog_range: Option<BinlogRange>,
}

impl State {
    pub(super) fn start(&self) -> Start<'_> {
        match (&self.gtids, &self.gtid_only_until) {
            (Some(gtids), Some(_)) => Start::After(gtids),
            _ => Start::At(&self.position),
        }
    }

    /// Changes of other tables cause a checkpoint only once for each file of the log, so that the
    /// server may purge the files before it.
    pub(super) fn is_worth_saving(&self, saved: &Self) -> bool {
        (self.position.file != saved.position.file && self.fingerprint.is_some())
            || self.gtids.is_some() != saved.gtids.is_some()
            || self.gtid_only_until != saved.gtid_only_until
            || (&self.copied, &self.copies, &self.hidden)
                != (&saved.copied, &saved.copies, &saved.hidden)
    }
}
