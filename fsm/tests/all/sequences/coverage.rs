//! Counts the edges, guards, steps and premises of properties that the sequences reach.

use std::collections::{HashMap, HashSet};
use std::fmt::Write as _;
use std::io::Write as _;
use std::panic::Location;

use rivven_fsm::cluster::plan::{formation, rollout, scaling};
use rivven_fsm::reconcile::Guard;
use rivven_fsm::status::Reason;
use rivven_fsm::{Kind, Phase, backup, cluster, connect, restore, topic};

use super::catalog::{Property, Purpose, groups};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Item {
    Edge(Option<Phase>, Phase),
    Guard(&'static str, Reason),
    Step(&'static str),
    /// One of the checks of a property.
    Check(Property, &'static Location<'static>),
}

#[derive(Clone, Default)]
pub struct Coverage(HashMap<Item, u64>);

impl Coverage {
    pub fn count(&mut self, item: Item) {
        self.count_if(item, true);
    }

    pub fn count_if(&mut self, item: Item, is_reached: bool) {
        *self.0.entry(item).or_default() += u64::from(is_reached);
    }

    pub fn add(&mut self, other: Self) {
        for (item, count) in other.0 {
            *self.0.entry(item).or_default() += count;
        }
    }

    fn of(&self, item: Item) -> u64 {
        self.0.get(&item).copied().unwrap_or(0)
    }

    pub fn summarize(&self, kind: Kind, cases: u32) {
        let checks = self.0.iter().filter(|it| matches!(it.0, Item::Check(..)));
        let count: u64 = checks.map(|it| it.1).sum();
        show(&format!(
            "\n{kind}: {cases} drawn sequences passed {count} checks\n"
        ));
    }

    fn totals(&self, items: &[Item]) -> String {
        let share = |is_of_sort: fn(&Item) -> bool| {
            let all = items.iter().copied().filter(is_of_sort);
            let reached = all.clone().filter(|it| self.of(*it) > 0);
            format!("{} of {}", reached.count(), all.count())
        };
        let properties = items.iter().filter_map(|item| match item {
            Item::Check(property, _) if self.of(*item) > 0 => Some(property),
            _ => None,
        });
        format!(
            "{} transitions, {} guards, and {} properties",
            share(|it| matches!(it, Item::Edge(..))),
            share(|it| matches!(it, Item::Guard(..))),
            properties.collect::<HashSet<_>>().len()
        )
    }

    /// Prints the counts, and fails if one is zero.
    pub fn report(&self, kind: Kind, cases: usize, properties: &[Property]) {
        let mut missed = Vec::new();
        let mut items = expected(kind);
        for property in Property::ALL {
            let checks = self
                .0
                .keys()
                .filter(|it| matches!(it, Item::Check(of, _) if of == property));
            let mut checks: Vec<Item> = checks.copied().collect();
            checks.sort_by_key(|it| it.name());
            if checks.is_empty() && (properties.contains(property) || is_upheld(*property, kind)) {
                missed.push(format!("{property:?}"));
            }
            items.extend(checks);
        }
        // The workflow copies these lines into its summary.
        let mut text = format!(
            "\n{kind}: {cases} fixed sequences reached {}\n",
            self.totals(&items)
        );
        for item in items {
            let _ = writeln!(text, "{:>8}  {}", self.of(item), item.name());
            missed.extend((self.of(item) == 0).then(|| item.name()));
        }
        show(&text);
        assert!(
            missed.is_empty(),
            "{kind}: add a start that reaches {missed:#?}"
        );
    }
}

impl Item {
    fn name(self) -> String {
        match self {
            Self::Edge(from, to) => {
                format!("edge      {} -> {to}", from.map_or("(new)", Phase::as_str))
            }
            Self::Guard(group, reason) => format!("guard     {group}: {reason}"),
            Self::Step(name) => format!("step      {name}"),
            Self::Check(property, at) => {
                let file = at.file().rsplit('/').next().unwrap_or_default();
                format!("property  {property:?} ({file}:{})", at.line())
            }
        }
    }
}

fn show(text: &str) {
    // `cargo test` would hide the output of `print!`.
    let _ = std::io::stderr().write_all(text.as_bytes());
}

fn is_upheld(property: Property, kind: Kind) -> bool {
    let mut guards = groups(kind).flat_map(|it| it.guards);
    guards.any(|(_, purpose)| matches!(purpose, Purpose::Upholds(it) if *it == property))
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
            "CreateCanary",
            "RecordCanary",
            "StartEmpty",
            "RecordLosses",
            "RecordAborted",
            "RecordCaReplacement",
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
            rollout::ROLLOUT_GUARDS
                .iter()
                .map(|guard| guard.reason)
                .collect(),
        ),
        (Kind::Cluster, "scaling", reasons(scaling::GUARD_TABLE)),
        (
            Kind::Cluster,
            "next pod",
            reasons(cluster::successor::GUARD_TABLE),
        ),
        (Kind::Topic, "spec", reasons(topic::GUARD_TABLE)),
        (Kind::Connect, "spec", reasons(connect::GUARD_TABLE)),
        (Kind::Backup, "spec", reasons(backup::GUARD_TABLE)),
    ] {
        let group = groups(kind).find(|group| group.name == name).unwrap();
        let described: Vec<_> = group.guards.iter().map(|guard| guard.0).collect();
        assert_eq!(described, listed, "{kind} {name}: update catalog.rs");
    }
    let of_restores = groups(Kind::Restore).filter(|it| matches!(it.name, "spec" | "sinks"));
    let described: Vec<_> = of_restores
        .flat_map(|it| it.guards)
        .map(|it| it.0)
        .collect();
    assert_eq!(
        described,
        reasons(restore::GUARD_TABLE),
        "update catalog.rs"
    );
    for group in Kind::ALL.into_iter().flat_map(groups) {
        for (from, to) in group.transitions {
            assert!(
                group.kind.table().allows(Some(*from), *to),
                "{from} -> {to}"
            );
        }
    }
}
