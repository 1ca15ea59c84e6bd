//! A program outside this repository may match a public enum without a wildcard, so a new variant
//! would break its build.
#![allow(deprecated, reason = "it pins the enums of `compat` too")]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use rivven_fsm::{ConditionType, Reason};
use rivven_operator::process::metrics::{CallOutcome, Category, Outcome, StepOutcome};

const LIBRARIES: [&str; 6] = [
    "crates/backup/src",
    "crates/bucket/src",
    "crates/client/src",
    "crates/listener/src",
    "fsm/src",
    "src",
];

/// Returns each exhaustive public enum of a formatted file, as `Name: Variant Variant`.
fn enums(source: &str) -> Vec<String> {
    let lines: Vec<&str> = source.lines().collect();
    let word = |text: &str| {
        text.chars()
            .take_while(|c| c.is_alphanumeric())
            .collect::<String>()
    };
    let describe = |(index, line): (usize, &&str)| {
        let (indent, name) = line.split_once("pub enum ")?;
        let mut above = lines[..index]
            .iter()
            .rev()
            .take_while(|it| !it.trim().is_empty() && !it.ends_with(['}', ';']));
        if !indent.trim().is_empty()
            || name.contains('$')
            || above.any(|it| it.contains("#[non_exhaustive]"))
        {
            return None;
        }
        let body = lines[index + 1..]
            .iter()
            .take_while(|it| **it != format!("{indent}}}"));
        let entries = body.filter_map(|it| it.strip_prefix(indent)?.strip_prefix("    "));
        let variants: Vec<_> = entries
            .filter(|it| it.starts_with(char::is_uppercase))
            .map(word)
            .collect();
        Some(format!("{}: {}", word(name), variants.join(" ")))
    };
    lines.iter().enumerate().filter_map(describe).collect()
}

fn enums_in(path: &Path) -> Vec<String> {
    if path.is_file() {
        return enums(&fs::read_to_string(path).unwrap());
    }
    let entries = fs::read_dir(path).unwrap();
    entries
        .flat_map(|it| enums_in(&it.unwrap().path()))
        .collect()
}

#[test]
fn no_exhaustive_public_enum_is_added_or_changed() {
    let of = |library: &'static str| {
        enums_in(Path::new(library))
            .into_iter()
            .map(move |it| format!("{library} {it}"))
    };
    let mut found: BTreeSet<String> = LIBRARIES.into_iter().flat_map(of).collect();
    // Macros declare these.
    found.extend(
        [
            format!("fsm/src Reason: {:?}", Reason::ALL),
            format!("fsm/src ConditionType: {:?}", ConditionType::ALL),
            format!("src CallOutcome: {:?}", CallOutcome::ALL),
            format!("src Category: {:?}", Category::ALL),
            format!("src Outcome: {:?}", Outcome::ALL),
            format!("src StepOutcome: {:?}", StepOutcome::ALL),
        ]
        .map(|it| it.replace(['[', ',', ']'], "")),
    );

    let released = include_str!("../data/released-enums.txt");
    let released: BTreeSet<String> = released.lines().map(str::to_owned).collect();
    let differences: Vec<_> = found.symmetric_difference(&released).collect();
    assert!(
        differences.is_empty(),
        "a new public enum must be non_exhaustive, and a released one cannot grow; see CONTRIBUTING.md: {differences:#?}"
    );
}

#[test]
fn every_library_is_searched() {
    for entry in fs::read_dir("crates").unwrap() {
        let sources = entry.unwrap().path().join("src");
        assert_eq!(
            sources.join("lib.rs").exists(),
            LIBRARIES.contains(&sources.to_str().unwrap()),
            "{}",
            sources.display()
        );
    }
}

#[test]
fn variants_of_every_shape_are_found() {
    let source = "#[non_exhaustive]\npub enum Open {\n    A,\n}\n\npub enum Closed<T> {\n    /// Text.\n    A(T),\n    B {\n        c: C,\n    },\n    D,\n}\n";
    assert_eq!(enums(source), ["Closed: A B D"]);
}
