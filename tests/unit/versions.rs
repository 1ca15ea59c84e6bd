//! Checks that no message spells out a version of the broker, which the next version would make wrong.

use std::fs;
use std::path::{Path, PathBuf};

use rivven_contract::versions::TESTED;

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(folder).unwrap();
    entries.map(|entry| entry.unwrap().path())
}

fn rust_files(path: PathBuf) -> Vec<PathBuf> {
    if path.is_dir() {
        return entries(&path).flat_map(rust_files).collect();
    }
    let is_rust = path.extension().is_some_and(|it| it == "rs");
    Vec::from_iter(is_rust.then_some(path))
}

/// Comments and tests may say how one version behaves.
fn names_a_version(source: &str) -> bool {
    source
        .lines()
        .take_while(|line| *line != "mod tests {")
        .filter(|line| !line.trim_start().starts_with("//"))
        .any(|line| TESTED.iter().any(|version| line.contains(version)))
}

#[test]
fn only_the_list_of_tested_versions_spells_out_a_version_of_the_broker() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let found: Vec<PathBuf> = entries(&root.join("crates"))
        .chain([root.to_owned(), root.join("fsm")])
        .flat_map(|package| rust_files(package.join("src")))
        .filter(|file| names_a_version(&fs::read_to_string(file).unwrap()))
        .collect();
    assert_eq!(
        found,
        [root.join("crates/contract/src/versions.rs")],
        "use the cluster's version, or `versions::NEWEST`"
    );
}
