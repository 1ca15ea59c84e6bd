//! Completes the requested spec with the defaults that the CRD cannot have. The accepted spec records them.

use rivven_fsm::retention::{LARGEST_SEGMENT, default_segment};

use super::revision::Revision;
use crate::api::quantity::bytes;

/// On a new cluster, logins bring rules wherever something can enforce them. Rules that are in force stay, so that
/// another version cannot turn them off unnoticed.
pub(super) fn set_rules(requested: &mut Revision, accepted: Option<&Revision>, is_new: bool) {
    let spec = &requested.spec;
    let can_be_enforced = spec.proxy_can_protect(requested.capabilities())
        || spec.auth.rbac.config_map_name.is_some()
        || accepted.is_some_and(|it| it.spec.auth.has_rules());
    requested.spec.auth = spec.auth.with_defaults(is_new && can_be_enforced);
}

/// An unset segment size keeps the accepted one, because another size restarts the brokers. A stored default
/// vanishes at `kubectl replace`, and the volume grows.
pub(super) fn set_segment_size(
    requested: &mut Revision,
    accepted: Option<&Revision>,
    is_new: bool,
) {
    let spec = &mut requested.spec;
    // A size that lacks its unit says nothing about the volume.
    let volume = bytes(&spec.storage.size).filter(|_| is_new && spec.size_without_unit().is_none());
    let default = match accepted {
        Some(accepted) => accepted.spec.config.segment_bytes(),
        None => volume.map_or(LARGEST_SEGMENT, default_segment),
    };
    spec.config
        .log_segment_bytes
        .get_or_insert(default.cast_signed());
}
