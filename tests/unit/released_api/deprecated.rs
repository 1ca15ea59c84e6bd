//! Checks that Clippy and rustdoc know every item of `compat` as deprecated.

use std::fs;

const MARK: &str = "any(clippy, doc),";
const ITEMS: [&str; 7] = ["async", "const", "enum", "fn", "struct", "trait", "type"];

/// Returns the public items without the mark. That of a file or an `impl` counts for all that is in it.
fn unmarked(source: &str) -> Vec<&str> {
    let mut found = Vec::new();
    let mut is_marked = false;
    let mut lines = source.lines();
    while let Some(line) = lines.next() {
        if line.contains(MARK) && line.starts_with("#![") {
            break;
        }
        is_marked = line.contains(MARK) || (is_marked && !line.is_empty());
        let code = line.trim_start();
        if is_marked && code.starts_with("impl") {
            let end = line.replace(code, "}");
            lines.find(|it| *it == end);
        }
        let is_item = ITEMS
            .iter()
            .any(|it| code.starts_with(&format!("pub {it} ")));
        if is_item && !is_marked {
            found.push(code);
        }
    }
    found
}

#[test]
fn every_item_of_compat_is_deprecated() {
    let sample = format!("#[{MARK}]\nimpl A {{\n\n    pub fn a() {{}}\n}}\n\npub struct B;");
    assert_eq!(unmarked(&sample), ["pub struct B;"]);

    for folder in ["src/compat", "fsm/src/compat"] {
        for entry in fs::read_dir(folder).unwrap() {
            let file = entry.unwrap().path();
            let source = fs::read_to_string(&file).unwrap();
            assert_eq!(unmarked(&source), [""; 0], "{}", file.display());
        }
    }
}
