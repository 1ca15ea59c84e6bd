//! The condition `CompactionSafe`. The broker compacts a partition in its memory, and copies each segment on
//! its disk.

use rivven_contract::disk::{Cause, Limited};

use super::fullness::how_to_add_space;
use crate::cluster::observation::{GuardedDisk, Observation};
use crate::facts::quantity;
use crate::status::{Finding, Reason};

/// How many topics a message names.
const LISTED: usize = 5;

/// Returns one finding for each thing that topics lack, and one for each that they soon will.
pub(crate) fn limits(observed: &Observation, disk: &GuardedDisk) -> Vec<Finding> {
    let mut all: Vec<&Limited> = disk.compaction_limits.iter().collect();
    let kind = |it: &Limited| (it.withheld, it.cause);
    all.sort_by_key(|it| (kind(it), needed_bytes(it)));
    let finding = |group: &[&Limited]| {
        let largest = group.last()?;
        let topics = names(group.iter().map(|it| &it.topic));
        let (cause, action) = explain(
            largest,
            observed.meta.key(),
            how_to_add_space(observed, disk),
        );
        let (reason, state) = if largest.withheld {
            (Reason::CompactionWithheld, "is paused")
        } else {
            (Reason::CompactionNearLimit, "will soon pause")
        };
        let seen = format!("the compaction of {topics} {state}, because {cause}");
        Some(Finding::new(reason, seen).with_action(action))
    };
    all.chunk_by(|one, other| kind(one) == kind(other))
        .filter_map(finding)
        .collect()
}

const fn needed_bytes(topic: &Limited) -> u64 {
    match topic.cause {
        Cause::Memory => topic.needed_memory_bytes,
        Cause::Space => topic.needed_free_bytes,
        Cause::AbandonedCopy | Cause::Unknown => 0,
    }
}

/// Returns the cause and the action. The advised sizes also end the proxy's early warning.
fn explain(
    topic: &Limited,
    (namespace, name): (&str, &str),
    add_space: &str,
) -> (&'static str, String) {
    let bytes = needed_bytes(topic);
    match topic.cause {
        Cause::AbandonedCopy => (
            "a failed one has left a copy that only a restart deletes",
            format!("run: kubectl rivven restart {name} -n {namespace}"),
        ),
        Cause::Memory => (
            "each partition must fit into the broker's memory",
            format!(
                "raise resources.limits.memory to {}",
                rounded_up(bytes.saturating_add(bytes / 2))
            ),
        ),
        Cause::Space => (
            "the disk must have room for the copy of a segment",
            format!(
                "{add_space}, so that {} are free",
                rounded_up(bytes.saturating_mul(2))
            ),
        ),
        Cause::Unknown => (
            "the proxy cannot tell whether it is safe",
            format!("see: kubectl logs rivven-{name}-0 -n {namespace} -c tls-proxy"),
        ),
    }
}

/// Warns of the compacted `topics` of a broker whose pod does not limit compaction.
pub(crate) fn unguarded(topics: &[String], observed: &Observation) -> Option<Finding> {
    topics.first()?;
    let is_outdated = observed
        .objects
        .stateful_set
        .as_ref()
        .is_some_and(|set| set.outdated.as_ref().is_some_and(|it| !it.risks.is_empty()));
    let advice = if is_outdated {
        "; see the condition RestartAdvised"
    } else {
        ""
    };
    let risk = format!(
        "the compaction of {} can exhaust the broker's memory, or lose records on a full disk",
        names(topics)
    );
    let finding = Finding::warning(Reason::CompactionUnguarded, [format!("{risk}{advice}")])?;
    Some(finding.with_summary(risk))
}

/// Returns "topic a", or "topics a, b".
pub(crate) fn names<'a>(topics: impl IntoIterator<Item = &'a String>) -> String {
    let mut names: Vec<&str> = topics.into_iter().map(String::as_str).collect();
    names.sort_unstable();
    let noun = if names.len() == 1 { "topic" } else { "topics" };
    let more = if names.len() > LISTED {
        " and others"
    } else {
        ""
    };
    names.truncate(LISTED);
    format!("{noun} {}{more}", names.join(", "))
}

/// Rounds up to a size such as 256Mi, 384Mi or 512Mi, so that the status does not change with each write.
fn rounded_up(bytes: u64) -> String {
    let step: u64 = 1 << (bytes.max(2 << 20).ilog2() - 1);
    quantity((bytes / step + 1).saturating_mul(step))
}
