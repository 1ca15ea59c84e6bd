//! The error texts of other software that several programs recognize, because no code says the same.

/// How Linux describes a file system without free bytes or inodes.
pub const NO_SPACE: &str = "No space left on device";

/// Whether the API server has refused a write because of a `ResourceQuota`.
pub fn is_over_quota(message: &str) -> bool {
    message.contains("exceeded quota")
}
