//! The input that the stages of observing a connect share.

use std::collections::BTreeSet;

use chrono::{DateTime, Utc};
use rivven_fsm::connect::Connector;

use super::accepted::Accepted;
use super::workers::Existing;
use crate::api::RivvenConnectSpec;
use crate::api::connect::bundled_image;
use crate::observer::Observer;

/// Which spec is observed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Requested,
    /// The last accepted one, with the accepted values of its Secrets.
    Held,
    /// The same with its sources stopped, before a move to another cluster.
    Draining,
}

#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    pub observer: &'a Observer,
    pub now: DateTime<Utc>,
    pub mode: Mode,
    pub existing: &'a Existing,
    pub accepted: &'a Accepted,
    pub must_stop: &'a BTreeSet<Connector>,
}

impl Scope<'_> {
    /// Whether the worker is of this very release. After a rollback, even a bundled one can be older.
    pub(super) fn has_own_worker(&self, spec: &RivvenConnectSpec) -> bool {
        let own = self.observer.settings.backup_image.as_deref();
        own.is_some() && bundled_image(&spec.image) == own
    }
}
