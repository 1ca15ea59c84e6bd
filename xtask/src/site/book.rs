//! Collects what mdBook reads: the pages of the manual's index, and every file that their links reach.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use super::entries;
use super::files::{self, Files};
use super::markdown::{map_links, resolve};

const HOME: &str = "README.md";
/// The only table of contents. The sidebar has its sections, and its links in their order.
const INDEX: &str = "docs/README.md";

pub(super) fn collect(root: &Path) -> Result<Files> {
    let (mut files, mut titles) = (Files::new(), BTreeMap::new());
    let mut pending = vec![HOME.to_owned(), INDEX.to_owned()];
    while let Some(path) = pending.pop() {
        if files.contains_key(&place(&path)) {
            continue;
        }
        let text =
            read(&root.join(&path)).with_context(|| format!("the manual links to {path}"))?;
        let content = match extension(&path) {
            "svg" => text,
            "md" => {
                let title = text.lines().find_map(|line| line.strip_prefix("# "));
                // A chart's title is only its name, which a program has too.
                let prefix = if path.starts_with("charts/") {
                    "The chart "
                } else {
                    ""
                };
                titles.insert(path.clone(), format!("{prefix}{}", title.unwrap_or(&path)));
                page(&path, &text, &mut pending)
            }
            language => {
                titles.insert(path.clone(), path.clone());
                format!(
                    "# `{path}`\n\n``````{language}\n{}\n``````\n",
                    text.trim_end()
                )
            }
        };
        files.insert(place(&path), content.into_bytes());
    }
    let summary = summary(&read(&root.join(INDEX))?, titles)?;
    files.insert("SUMMARY.md".to_owned(), summary.into_bytes());
    Ok(files)
}

/// The text of a file, or the names of the files in a folder.
fn read(path: &Path) -> Result<String> {
    if path.is_dir() {
        let names: Vec<_> = files::read(path)?.into_keys().collect();
        return Ok(names.join("\n"));
    }
    Ok(fs::read_to_string(path)?)
}

fn extension(path: &str) -> &str {
    Path::new(path)
        .extension()
        .and_then(|it| it.to_str())
        .unwrap_or("text")
}

/// Where the book has a file of the repository.
fn place(path: &str) -> String {
    match extension(path) {
        "svg" => path.to_owned(),
        "md" => path.replace(HOME, "index.md"),
        // The upload to GitHub Pages leaves out folders such as `.github`.
        _ => format!("source/{}.md", path.trim_start_matches('.')),
    }
}

/// Rewrites a page for the book, and adds the files that it links to.
fn page(path: &str, text: &str, linked: &mut Vec<String>) -> String {
    let to_root = "../".repeat(path.matches('/').count());
    let text = map_links(text, |link| {
        let target = resolve(path, link);
        let link = format!("{to_root}{}", place(&target));
        linked.push(target);
        link
    });
    if entries::PAGES.contains(&path) {
        return entries::with_headings(path, &text);
    }
    text
}

/// mdBook's table of contents. It renders only what that lists, so what the index lacks comes last, and folded.
fn summary(index: &str, mut titles: BTreeMap<String, String>) -> Result<String> {
    let mut text = format!(
        "[Overview]({})\n[Contents]({})\n",
        place(HOME),
        place(INDEX)
    );
    titles.retain(|path, _| path != HOME && path != INDEX);
    for section in index.split("\n## ").skip(1) {
        writeln!(text, "\n# {}\n", section.lines().next().unwrap_or_default())?;
        let mut paths = Vec::new();
        map_links(section, |link| {
            paths.push(resolve(INDEX, link));
            link.to_owned()
        });
        for (path, title) in paths.iter().filter_map(|path| titles.remove_entry(path)) {
            writeln!(text, "- [{title}]({})", place(&path))?;
        }
    }
    writeln!(text, "- [Linked files]()")?;
    for path in titles.keys() {
        writeln!(text, "  - [{path}]({})", place(path))?;
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paths;

    #[test]
    fn the_sidebar_follows_the_index_and_linked_sources_become_pages() {
        let files = collect(&paths::root()).unwrap();
        let text = |name: &str| str::from_utf8(&files[name]).unwrap();
        assert!(text("SUMMARY.md").contains("# Repair\n\n- [On call](docs/on-call.md)\n"));
        let workflow = "source/github/workflows/ci.yaml.md";
        assert!(text("index.md").contains(workflow) && text("SUMMARY.md").contains(workflow));
        assert!(text(workflow).contains("```yaml\n"));
    }
}
