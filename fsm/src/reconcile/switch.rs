//! Lets `cargo xtask guards` switch off one guard at a time, to show which property needs it.

use crate::status::Reason;

#[cfg(all(feature = "guard-switch", not(debug_assertions)))]
compile_error!("the feature guard-switch is for tests only");

#[cfg(feature = "guard-switch")]
thread_local! {
    /// The guard that is off on this thread.
    pub static OFF: std::cell::Cell<Option<(Group, Reason)>> = const { std::cell::Cell::new(None) };
}

/// What some guards protect. Within a kind, the group and the reason identify a guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Group {
    Spec,
    PodCheck,
    Containers,
    Proxy,
    Rollback,
    Access,
    Objects,
    Formation,
    Restart,
    NextPod,
    Mounts,
    Scaling,
    DeletedClaims,
    LostNode,
    Edit,
    Login,
    Secret,
    Deletion,
}

impl Group {
    /// Whether the guard with this reason applies: always, except in `cargo xtask guards`.
    #[allow(unused_variables, clippy::unused_self)]
    pub(crate) fn is_on(self, reason: Reason) -> bool {
        #[cfg(feature = "guard-switch")]
        if OFF.get() == Some((self, reason)) {
            return false;
        }
        true
    }
}
