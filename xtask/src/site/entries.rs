//! Gives each row in the tables of names its own anchor and its own search result.
//!
//! mdBook's search finds sections, and one section can have a hundred fields. So a row's first cell is a heading
//! while mdBook runs.

use std::collections::BTreeMap;

use super::markdown::map_prose;

const FIELDS: &str = "docs/reference/fields.md";
pub(super) const PAGES: [&str; 5] = [
    FIELDS,
    "docs/reference/annotations.md",
    "docs/reference/conditions.md",
    "docs/reference/metrics.md",
    "docs/reference/reasons.md",
];

pub(super) fn with_headings(path: &str, page: &str) -> String {
    let (mut kind, mut seen) = (String::new(), BTreeMap::<String, u32>::new());
    map_prose(page, |line| {
        if let (FIELDS, Some(heading)) = (path, line.strip_prefix("## ")) {
            heading.clone_into(&mut kind);
        }
        let Some((cell, rest)) = line.strip_prefix("| `").and_then(|it| it.split_once(" |")) else {
            return line.to_owned();
        };
        let name = cell
            .split(['`', ':', ' ', '{'])
            .next()
            .unwrap_or(cell)
            .replace("[]", "");
        let id = format!("{kind}.{name}")
            .trim_start_matches('.')
            .replace('/', "-");
        let count = seen.entry(id.clone()).or_default();
        *count += 1;
        let id = if *count == 1 {
            id
        } else {
            format!("{id}-{count}")
        };
        let words = search_words(&name, &kind);
        format!(r#"| <h6 id="{id}">`{cell}<span hidden>{words}</span></h6> |{rest}"#)
    })
}

/// What a search result's title adds to a name. The search matches the start of a word, so `storage.size` would not
/// find `spec.storage.size` without these endings.
fn search_words(name: &str, kind: &str) -> String {
    let endings = name
        .match_indices(['.', '/'])
        .map(|(at, _)| &name[at + 1..]);
    let words: Vec<_> = [kind]
        .into_iter()
        .chain(endings)
        .filter(|it| !it.is_empty())
        .collect();
    if words.is_empty() {
        return String::new();
    }
    format!(" ({})", words.join(", "))
}

/// Turns those headings into plain cells again, or the sidebar and screen readers would list them all.
pub(super) fn without_headings(html: &str) -> String {
    html.replace("<h6 ", r#"<div class="entry" "#)
        .replace("</h6>", "</div>")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_row_has_its_own_anchor_and_is_found_by_the_end_of_its_name() {
        let row = "| `spec.a[].b` | text |\n";
        let page = with_headings(
            FIELDS,
            &format!("## One\n### Block\n{row}{row}## Two\n{row}"),
        );
        let ids: Vec<_> = page.split('"').skip(1).step_by(2).collect();
        assert_eq!(ids, ["One.spec.a.b", "One.spec.a.b-2", "Two.spec.a.b"]);
        assert!(page.contains("> (Two, a.b, b)<"), "{page}");
    }
}
