//! `cargo xtask guards`: switches off one guard at a time, and searches for a sequence that shows why
//! it is needed.

use rivven_fsm::reconcile::OFF;

use super::catalog::{Purpose, groups};
use super::search::{each_event, with_faults};
use super::world::World;
use super::{backup, cluster, connect, pipeline, restore, topic, user};

/// The search for a violation ends at the first one, usually far sooner.
const MAX_CASES: u32 = 200_000;
/// The sequences in which every property must hold, although a guard with another purpose is off.
const HARMLESS_CASES: u32 = 3_000;

fn account<W: World>() -> Vec<Result<String, String>> {
    account_groups::<W>(|_| true)
}

/// Returns a line for each guard, which is an error if the catalog is wrong about it.
fn account_groups<W: World>(runs: fn(&str) -> bool) -> Vec<Result<String, String>> {
    let only = std::env::var("RIVVEN_GUARD").unwrap_or_default();
    let mut lines = Vec::new();
    for group in groups(W::KIND).filter(|it| runs(it.name)) {
        for (reason, purpose) in group.guards {
            let guard = format!("{} {}: {reason}", W::KIND, group.name);
            if !guard.contains(&only) {
                continue;
            }
            println!("\nWithout {guard}");
            OFF.set(Some((group.switch, *reason)));
            let trace = match purpose {
                Purpose::Upholds(it) => each_event::<W>(Some(*it))
                    .err()
                    .or_else(|| with_faults::<W>(MAX_CASES, Some(*it)).err()),
                Purpose::Other(_) => with_faults::<W>(HARMLESS_CASES, None).err(),
            };
            OFF.set(None);
            println!("{}", trace.as_deref().unwrap_or("no violation"));
            lines.push(match (purpose, trace) {
                (Purpose::Upholds(it), Some(_)) => Ok(format!("{guard:<52} {it:?} fails")),
                (Purpose::Other(what), None) => Ok(format!("{guard:<52} {what}")),
                (Purpose::Upholds(it), None) => Err(format!("{guard:<52} WRONG: {it:?} holds")),
                (Purpose::Other(_), Some(_)) => Err(format!("{guard:<52} WRONG: it is needed")),
            });
        }
    }
    lines
}

#[test]
fn every_guard_upholds_a_property_or_has_another_purpose() {
    let lines = [
        account::<cluster::Cluster>(),
        account::<topic::Topic>(),
        account_groups::<connect::Connect>(|group| group != "edit"),
        account_groups::<pipeline::Pipeline>(|group| group == "edit"),
        account::<backup::Backup>(),
        account::<restore::Restore>(),
        account::<user::User>(),
    ]
    .concat();
    assert!(!lines.is_empty(), "no guard has such a name");
    println!("\n{:<52} Result", "Without the guard");
    for Ok(line) | Err(line) in &lines {
        println!("{line}");
    }
    let accounted = lines.iter().flatten().count();
    println!("\n{accounted} of {} guards are accounted for", lines.len());
    assert_eq!(
        accounted,
        lines.len(),
        "correct catalog.rs, or add the missing property or event"
    );
}
