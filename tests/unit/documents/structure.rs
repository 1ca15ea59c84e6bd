//! The shape of the manual: its index, and how a task page begins and ends.

use rivven_test_support::manual::blocks;

use super::pages::{FILES, manual, spans};

const INDEX: &str = "docs/README.md";
const TASK_FOLDERS: [&str; 3] = ["docs/run/", "docs/protect/", "docs/pipelines/"];
/// The tasks that concern the operator's chart or other tools, and no custom resource.
const WITHOUT_MANIFEST: [&str; 4] = [
    "gitops.md",
    "monitoring.md",
    "upgrade.md",
    "upgrade-from-0.1.md",
];

#[test]
fn the_index_lists_every_page() {
    let is_listed = |path: &str| FILES[INDEX].contains(&format!("]({})", &path["docs/".len()..]));
    let unlisted: Vec<_> = manual()
        .filter(|(path, _)| *path != INDEX && !is_listed(path))
        .map(|(path, _)| path)
        .collect();
    assert!(unlisted.is_empty(), "add to {INDEX}: {unlisted:?}");
}

#[test]
fn no_page_names_a_commit() {
    let is_hash = |span: &&str| {
        (7..=40).contains(&span.len())
            && span.chars().all(|c| c.is_ascii_hexdigit())
            && span.contains(char::is_alphabetic)
    };
    for (path, page) in manual() {
        assert_eq!(spans(page).find(is_hash), None, "{path}");
    }
}

#[test]
fn task_pages_begin_with_a_manifest_and_end_with_their_limits() {
    let is_task = |path: &str| TASK_FOLDERS.iter().any(|folder| path.starts_with(folder));
    for (path, page) in manual().filter(|(path, _)| is_task(path)) {
        let first = blocks(page, "yaml").into_iter().next();
        assert!(
            first.is_some_and(|block| block.contains("apiVersion: rivven.io/"))
                || WITHOUT_MANIFEST.iter().any(|name| path.ends_with(name)),
            "{path} does not begin with a whole manifest"
        );
        let last = page.lines().rfind(|line| line.starts_with("## "));
        assert_eq!(last, Some("## Limits"), "{path}");
    }
}
