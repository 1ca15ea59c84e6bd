//! The paths of the repository and the cache.

use std::path::PathBuf;

use anyhow::{Context, Result};

/// The root of the repository.
pub(crate) fn root() -> PathBuf {
    // Prebuilt programs were compiled in another folder.
    if xtask_preflight::prebuilt_programs().is_some() {
        return std::env::current_dir().unwrap_or_default();
    }
    let here = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    here.parent().map_or_else(|| here.clone(), PathBuf::from)
}

/// The cache folder, which keeps tools, images and the state of local clusters between runs.
pub(crate) fn cache() -> Result<PathBuf> {
    xtask_preflight::cache().context("neither XDG_CACHE_HOME nor HOME is an absolute path")
}

/// The folder of the programs that were installed or built.
pub(crate) fn bin() -> Result<PathBuf> {
    let bin = cache()?.join("bin");
    std::fs::create_dir_all(&bin)?;
    Ok(bin)
}
