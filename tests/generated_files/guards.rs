//! Generates the reference of guards from the catalog that the tests of `fsm/` verify.

#[path = "../../fsm/tests/all/sequences/catalog.rs"]
#[allow(dead_code, reason = "the tests of `fsm/` use the rest")]
mod catalog;

use std::error::Error;
use std::fmt::Write;
use std::fs;
use std::path::Path;

use rivven_fsm::cluster::plan::rollout::{Priority, RESTART_CAUSES, ROLLOUT_GUARDS, RestartCause};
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

const RESTARTS: &str = "
## When a broker restarts

The first row that applies to a broker counts. Some rows restart no broker by themselves, and only let a due restart
run sooner. [What is done first](phases.md#what-is-done-first) has the order of the parts.

| Cause | Restarts | Part | Waits for a window | [Guards](#rivvencluster-restart) |
|---|---|---|---|---|
";

const AFTER_RESTARTS: &str = "
Three more rules apply:

- The rollout ends at a serving broker whose volume [may not mount again](#rivvencluster-mounts), and asks for a person.
  Only `restart --now` continues it.
- The part *upgrade* waits with `AnotherBrokerDown` while a voter that is being removed is unavailable.
- The guards of [deleted claims](#rivvencluster-deleted-claims) and of the [next pod](#rivvencluster-next-pod) hold back a
  restart like any other stop.
";

fn restart_causes() -> String {
    let mut text = RESTARTS.to_owned();
    for cause in RESTART_CAUSES {
        let restarts = if cause.is_sufficient {
            "by itself"
        } else {
            "if a restart is due"
        };
        let part = match cause.priority {
            Priority::Emergency => "before all parts",
            Priority::Repair => "heal",
            Priority::Upgrade => "upgrade",
        };
        let waits = if cause.waits_for_window { "yes" } else { "no" };
        let (when, guards) = (cause.when, guards_of(cause));
        let _ = writeln!(
            text,
            "| {when} | {restarts} | {part} | {waits} | {guards} |"
        );
    }
    text + AFTER_RESTARTS
}

/// Names the guards that apply, or those that do not if they are fewer.
fn guards_of(cause: &RestartCause) -> String {
    let is_checked = |reason: &Reason| cause.guards().any(|it| it.reason == *reason);
    let all = ROLLOUT_GUARDS.iter().map(|it| it.reason);
    let (applied, skipped): (Vec<Reason>, Vec<Reason>) = all.partition(is_checked);
    let names = |reasons: Vec<Reason>| {
        let names: Vec<String> = reasons.iter().map(|it| format!("`{it}`")).collect();
        names.join(", ")
    };
    if skipped.len() < applied.len() {
        format!("all except {}", names(skipped))
    } else {
        names(applied)
    }
}

pub fn page() -> Result<String, Box<dyn Error>> {
    let mut text = format!("{NOTE}{INTRODUCTION}{}", restart_causes());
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
        let has_all_guards = group.files.len() == 1 && code.contains(".is_on(");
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
