//! The source files of the crate.

use std::fs;
use std::path::Path;

/// Every module of the crate, with its source.
pub fn modules() -> Vec<(String, String)> {
    modules_in(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), "")
}

#[allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]
fn modules_in(folder: &Path, name: &str) -> Vec<(String, String)> {
    let mut modules = Vec::new();
    for entry in fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
    {
        let file = entry.file_stem().unwrap().to_string_lossy().into_owned();
        let module = if file == "mod" {
            name.to_owned()
        } else {
            format!("{name}/{file}")
        };
        if entry.is_dir() {
            modules.extend(modules_in(&entry, &module));
        } else {
            modules.push((
                module.trim_start_matches('/').to_owned(),
                fs::read_to_string(entry).unwrap(),
            ));
        }
    }
    modules
}
