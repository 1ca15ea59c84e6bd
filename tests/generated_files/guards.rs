//! Generates the reference of guards from the catalog that the tests of `fsm/` verify.

#[path = "../../fsm/tests/all/sequences/catalog.rs"]
#[allow(dead_code, reason = "the tests of `fsm/` use the rest")]
mod catalog;

use std::error::Error;
use std::fmt::Write;
use std::fs;
use std::path::Path;

use rivven_fsm::status::Reason;
use rivven_fsm::{Edge, Kind};

use self::catalog::{Group, Property, Purpose, groups};
use crate::reference::NOTE;

const INTRODUCTION: &str = "# Guards

A guard is a check that can block a step or refuse a spec. The status then shows its [reason](reasons.md).

`cargo test --test fsm` checks the [properties](#properties) on generated sequences of events. `cargo xtask guards` switches off
one guard at a time, and checks that the property beside it then fails. The order of steps, such as draining a broker before
it is removed, is covered by the same properties, but cannot be switched off.
";

pub fn page() -> Result<String, Box<dyn Error>> {
    let mut text = format!("{NOTE}{INTRODUCTION}");
    for group in Kind::ALL.into_iter().flat_map(groups) {
        let _ = write!(
            text,
            "\n## {} {}\n\n- Steps: `{}`\n",
            group.kind,
            group.name,
            group.steps.join("`, `")
        );
        let edges = group
            .transitions
            .iter()
            .map(|(from, to)| format!("{from} → {to}"));
        let edges = edges.collect::<Vec<_>>().join(", ");
        if !edges.is_empty() {
            let _ = writeln!(text, "- Transitions: {edges}");
        }
        text.push_str("\n| Guard | File in `fsm/src/` | Property | Purpose |\n|---|---|---|---|\n");
        for (reason, purpose) in group.guards {
            let file = file_of(group, *reason)?;
            let guard = format!("`{reason}` | [{file}](../../fsm/src/{file})");
            let _ = match purpose {
                Purpose::Upholds(it) => writeln!(text, "| {guard} | `{it:?}` | {} |", it.text()),
                Purpose::Other(what) => writeln!(text, "| {guard} | none | {what} |"),
            };
        }
    }
    text.push_str("\n## Properties\n\n| Property | Statement |\n|---|---|\n");
    for property in Property::ALL {
        let _ = writeln!(text, "| `{property:?}` | {} |", property.text());
    }
    Ok(text)
}

fn file_of(group: &Group, reason: Reason) -> Result<&'static str, Box<dyn Error>> {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("fsm/src");
    for file in group.files {
        let code = fs::read_to_string(sources.join(file))?;
        // A guard outside a table may take its reason from the fact that it checks.
        let has_all_guards = group.files.len() == 1 && code.contains("is_on::<");
        if has_all_guards || code.contains(&format!("Reason::{reason}")) {
            return Ok(file);
        }
    }
    Err(format!(
        "{reason} is in none of {:?}: update catalog.rs",
        group.files
    )
    .into())
}

/// Links to the guards that can hold this transition back.
pub fn of_transition(kind: Kind, edge: &Edge) -> String {
    let from = edge.from.unwrap_or(rivven_fsm::Phase::Pending);
    let link = |Group { name, .. }: &Group| {
        let anchor = format!("{kind} {name}").to_lowercase().replace(' ', "-");
        format!("[{name}](guards.md#{anchor})")
    };
    let groups = groups(kind).filter(|group| group.transitions.contains(&(from, edge.to)));
    groups.map(link).collect::<Vec<_>>().join(", ")
}
