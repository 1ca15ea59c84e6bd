//! The little of Markdown that the site must understand: inline links, and the code in which there are none.

/// Replaces each line outside of code blocks.
pub(super) fn map_prose(page: &str, mut replace: impl FnMut(&str) -> String) -> String {
    let mut is_code = false;
    let lines = page.split('\n').map(|line| {
        is_code ^= line.trim_start().starts_with("```");
        if is_code {
            line.to_owned()
        } else {
            replace(line)
        }
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Replaces the path of each link to another file of the repository, and keeps its anchor.
pub(super) fn map_links(page: &str, mut replace: impl FnMut(&str) -> String) -> String {
    map_prose(page, |line| {
        let mut parts = line.split("](");
        let mut done = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (path, rest) = part.split_at(part.find(['#', ')']).unwrap_or(0));
            let is_code = done.matches('`').count() % 2 == 1;
            if is_code || path.is_empty() || path.contains(':') {
                done.extend(["](", part]);
            } else {
                done.extend(["](", &replace(path), rest]);
            }
        }
        done
    })
}

/// The path from the repository's root that a link on `page` leads to.
pub(super) fn resolve(page: &str, link: &str) -> String {
    let mut path: Vec<_> = page.split('/').collect();
    path.pop();
    for part in link.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(path.pop()),
            name => path.push(name),
        }
    }
    path.join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_links_to_other_files_change() {
        let others = "[a](#a) [a](https://a.example) `a[0](a)`\n  ```\n[a](a)\n  ```\n";
        assert_eq!(
            map_links(&format!("{others}[`a`](a#b) [c](c)"), str::to_uppercase),
            format!("{others}[`a`](A#b) [c](C)")
        );
    }
}
