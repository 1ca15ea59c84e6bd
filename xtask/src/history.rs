//! Finds a release in the history of a repository.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// A repository that was imported without its history lacks the release. Its first commit is then the
/// oldest state that its users can run.
pub(crate) fn release_or_first(release: &str, repository: &Path) -> Result<String> {
    if git(repository, &["cat-file", "commit", release]).is_ok() {
        return Ok(release.to_owned());
    }
    let is_shallow = git(repository, &["rev-parse", "--is-shallow-repository"])
        .context("this needs git, and a clone of the repository")?;
    ensure!(
        is_shallow == "false",
        "this needs the full history: run `git fetch --unshallow`"
    );
    // An import may follow a commit that has only a licence or a README.
    let commits = git(repository, &["rev-list", "HEAD", "--", "Cargo.toml"])?;
    let first = commits.lines().last();
    Ok(first.context("no commit has the sources")?.to_owned())
}

pub(crate) fn git(repository: &Path, args: &[&str]) -> Result<String> {
    let output = Command::new("git")
        .args(args)
        .current_dir(repository)
        .output()?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}
