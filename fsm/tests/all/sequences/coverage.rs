//! Counts the edges, guards and steps that the sequences reach.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::io::Write as _;

use rivven_fsm::cluster::plan::{formation, rollout, scaling};
use rivven_fsm::reconcile::Guard;
use rivven_fsm::status::Reason;
use rivven_fsm::{Kind, Phase, backup, cluster, connect, restore, topic};

use super::catalog::groups;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Item {
    Edge(Option<Phase>, Phase),
    Guard(&'static str, Reason),
    Step(&'static str),
}

#[derive(Clone, Default)]
pub struct Coverage(HashMap<Item, u64>);

impl Coverage {
    pub fn count(&mut self, item: Item) {
        *self.0.entry(item).or_default() += 1;
    }

    pub fn add(&mut self, other: Self) {
        for (item, count) in other.0 {
            *self.0.entry(item).or_default() += count;
        }
    }

    /// Prints the counts, and fails if one is zero.
    pub fn report(&self, kind: Kind, cases: u32) {
        let (mut text, mut missed) = (format!("\n{kind}: {cases} sequences\n"), Vec::new());
        for item in expected(kind) {
            let count = self.0.get(&item).copied().unwrap_or(0);
            let name = match item {
                Item::Edge(from, to) => {
                    format!("edge   {} -> {to}", from.map_or("(new)", Phase::as_str))
                }
                Item::Guard(group, reason) => format!("guard  {group}: {reason}"),
                Item::Step(name) => format!("step   {name}"),
            };
            let _ = writeln!(text, "{count:>8}  {name}");
            missed.extend((count == 0).then_some(name));
        }
        // `cargo test` would hide the output of `print!`.
        let _ = std::io::stderr().write_all(text.as_bytes());
        assert!(missed.is_empty(), "{kind}: never reached: {missed:#?}");
    }
}

fn expected(kind: Kind) -> Vec<Item> {
    let edges = kind.table().edges.iter();
    let deletions = edges
        .clone()
        .map(|edge| Item::Edge(Some(edge.to), Phase::Terminating));
    let guards = groups(kind).flat_map(|group| {
        group
            .guards
            .iter()
            .map(|guard| Item::Guard(group.name, guard.0))
    });
    // No guard names these steps, but they show that operations such as rollbacks and rebuilds happen.
    let operations: &[&str] = match kind {
        Kind::Cluster => &[
            "HaltRollout",
            "ResizePod",
            "ExpandVolume",
            "NoteGrowth",
            "RecordRebuild",
            "ReleaseVolume",
            "RecordCanary",
            "RecordLosses",
            "RecordAborted",
            "LabelClaim",
            "DeleteJob",
        ],
        Kind::Connect => &["RecordPacks", "StopAttempt", "SuspendJob"],
        Kind::Backup | Kind::Restore => &["StopAttempt", "DeleteJob", "SuspendJob"],
        _ => &[],
    };
    let steps = groups(kind)
        .flat_map(|group| group.steps)
        .chain(operations)
        .map(|name| Item::Step(name));
    let mut items = Vec::new();
    for item in edges
        .map(|edge| Item::Edge(edge.from, edge.to))
        .chain(deletions)
        .chain(guards)
        .chain(steps)
    {
        if !items.contains(&item) {
            items.push(item);
        }
    }
    items
}

#[test]
fn the_catalog_has_every_listed_guard_and_only_legal_transitions() {
    fn reasons<O>(guards: &[Guard<O>]) -> Vec<Reason> {
        guards.iter().map(|guard| guard.reason).collect()
    }
    for (kind, name, listed) in [
        (
            Kind::Cluster,
            "spec",
            reasons(cluster::admission::GUARD_TABLE),
        ),
        (Kind::Cluster, "formation", reasons(formation::GUARD_TABLE)),
        (
            Kind::Cluster,
            "restart",
            rollout::GUARD_TABLE
                .iter()
                .map(|guard| guard.reason)
                .collect(),
        ),
        (Kind::Cluster, "scaling", reasons(scaling::GUARD_TABLE)),
        (Kind::Topic, "spec", reasons(topic::guards::GUARD_TABLE)),
        (Kind::Connect, "spec", reasons(connect::guards::GUARD_TABLE)),
        (Kind::Backup, "spec", reasons(backup::guards::GUARD_TABLE)),
        (Kind::Restore, "spec", reasons(restore::guards::GUARD_TABLE)),
    ] {
        let group = groups(kind).find(|group| group.name == name).unwrap();
        let described: Vec<_> = group.guards.iter().map(|guard| guard.0).collect();
        assert_eq!(described, listed, "{kind} {name}: update catalog.rs");
    }
    for group in Kind::ALL.into_iter().flat_map(groups) {
        for (from, to) in group.transitions {
            assert!(
                group.kind.table().allows(Some(*from), *to),
                "{from} -> {to}"
            );
        }
    }
}
