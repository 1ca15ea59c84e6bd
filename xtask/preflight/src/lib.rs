//! The settings that `cargo xtask` and its check of the machine both read from the environment.

use std::env::{var, var_os};
use std::path::PathBuf;

/// The folder that keeps tools, builds and the state of local clusters between runs.
pub fn cache() -> Option<PathBuf> {
    let folder = |name| {
        var_os(name)
            .map(PathBuf::from)
            .filter(|path| path.is_absolute())
    };
    let base = folder("XDG_CACHE_HOME").or_else(|| Some(folder("HOME")?.join(".cache")))?;
    Some(base.join("rivven-operator"))
}

/// The first three octets of the subnet between this machine and the cluster `demo` or `test`.
pub fn subnet(cluster: &str) -> String {
    let network = var("RIVVEN_NETWORK").unwrap_or_else(|_| "10.251".to_owned());
    format!("{network}.{}", if cluster == "demo" { 1 } else { 2 })
}

/// A folder with the programs of this checkout, for a machine without a compiler.
pub fn prebuilt_programs() -> Option<PathBuf> {
    var_os("RIVVEN_PROGRAMS").map(PathBuf::from)
}
