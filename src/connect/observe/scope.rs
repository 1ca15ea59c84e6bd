//! The input that the stages of observing a connect share.

use chrono::{DateTime, Utc};

use super::accepted::Accepted;
use super::bundled::RequestedWorker;
use super::workers::Existing;
use crate::api::RivvenConnectSpec;
use crate::api::connect::{BUNDLED, bundled_image};
use crate::observer::Observer;

#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    pub observer: &'a Observer,
    pub now: DateTime<Utc>,
    pub existing: &'a Existing,
    pub accepted: &'a Accepted,
    pub worker: &'a RequestedWorker,
}

impl Scope<'_> {
    /// Puts the operator's image into a spec that runs the bundled worker.
    pub(super) fn resolve_bundled(&self, spec: &mut RivvenConnectSpec) {
        if let Some(image) = &self.observer.settings.backup_image
            && spec.image == BUNDLED
        {
            spec.set_bundled_image(image);
        }
    }

    /// Whether the worker is of this very release. After a rollback, even a bundled one can be older.
    pub(super) fn has_own_worker(&self, spec: &RivvenConnectSpec) -> bool {
        let own = self.observer.settings.backup_image.as_deref();
        own.is_some() && bundled_image(&spec.image) == own
    }
}
