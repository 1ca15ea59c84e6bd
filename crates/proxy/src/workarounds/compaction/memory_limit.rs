//! Reads the broker's memory limit from the files of the downward API.
//!
//! During a resize, the operator supplies the old limit in a second file, with the extension `resize`. Other
//! tools that resize the pod supply no such file, so their limit counts at once.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

/// `file` has the requested limit, also while the node has no room for it. Until it is in force, the operator
/// names the old one in a file beside it.
pub(super) fn read_limit(file: &Path) -> Result<u64> {
    let read = || anyhow::Ok(fs::read_to_string(file)?.trim().parse()?);
    let requested: u64 = read().with_context(|| {
        format!(
            "{} must hold the broker's memory limit in bytes",
            file.display()
        )
    })?;
    // This is read second, because it is written first.
    let resize = fs::read_to_string(file.with_extension("resize")).unwrap_or_default();
    let in_force = resize
        .strip_prefix("pending ")
        .and_then(|it| it.trim().parse().ok());
    Ok(requested.min(in_force.unwrap_or(u64::MAX)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_raised_limit_counts_once_its_resize_is_no_longer_pending() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("memory");
        fs::write(&file, "2048").unwrap();
        for (resize, limit) in [
            ("", 2048),
            ("pending 1024", 1024),
            ("0123456789012345", 2048),
        ] {
            fs::write(folder.path().join("memory.resize"), resize).unwrap();
            assert_eq!(read_limit(&file).unwrap(), limit, "{resize:?}");
        }
    }
}
