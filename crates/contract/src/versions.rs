//! The versions of the broker that the safeguards are tested with. `docs/dev/broker-versions.md` says how to
//! add one.

/// The versions whose protocol, faults and files the proxy, the volume check and the restore of a volume
/// know. The oldest comes first.
pub const TESTED: &[&str] = &["0.0.22"];

pub const NEWEST: &str = TESTED[TESTED.len() - 1];

/// Returns true if this version or tag is one of [`TESTED`].
pub fn is_tested(version: &str) -> bool {
    TESTED.contains(&version.strip_prefix('v').unwrap_or(version))
}
