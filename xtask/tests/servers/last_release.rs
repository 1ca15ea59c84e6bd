//! Which commit the upgrade test starts from. This needs git, which `cargo test` does not.

#[path = "../../src/history.rs"]
mod history;

use std::fs;

use history::release_or_first;

#[test]
fn the_first_commit_stands_in_only_if_the_full_history_lacks_the_release() {
    let folder = tempfile::tempdir().unwrap();
    let repository = folder.path();
    let git = |args: &[&str]| history::git(repository, args).unwrap();
    let commit = |file: &str, text: &str| {
        fs::write(repository.join(file), text).unwrap();
        git(&["add", file]);
        git(&["commit", "--no-gpg-sign", "--message", text]);
        git(&["rev-parse", "HEAD"])
    };
    git(&["init"]);
    git(&["config", "user.name", "test"]);
    git(&["config", "user.email", "test@localhost"]);
    commit("LICENSE", "licence");
    let import = commit("Cargo.toml", "import");
    let release = commit("Cargo.toml", "release");
    commit("Cargo.toml", "later");

    assert_eq!(release_or_first(&release, repository).unwrap(), release);
    assert_eq!(release_or_first("0123abcd", repository).unwrap(), import);

    git(&["clone", "--depth=1", "--no-local", ".", "shallow"]);
    let error = release_or_first(&release, &repository.join("shallow")).unwrap_err();
    assert!(error.to_string().contains("--unshallow"), "{error}");
}
