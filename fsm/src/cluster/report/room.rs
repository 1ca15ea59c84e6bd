//! Says what fills a disk, and what makes room on it.

use rivven_contract::disk::TopicSize;

use crate::change::may_be_refused;
use crate::cluster::observation::{GuardedDisk, Observation, canary};
use crate::facts::{is_checkpoint, quantity};
use crate::status::Reason;

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
/// How many topics a message names.
const LISTED: usize = 3;
/// Records are worth deleting if that frees this much, or a hundredth of a small disk.
const WORTH_FREEING: u64 = 64 * MIB;

/// Names the largest topics. Their sizes are rounded, so that the status does not change with each write.
pub(crate) fn largest_topics(disk: &GuardedDisk) -> Option<String> {
    let describe = |it: &TopicSize| {
        let unit = if it.bytes < 10 * GIB { MIB } else { GIB };
        let state = if it.deleted { ", deleted" } else { "" };
        format!("{} ({}{state})", it.topic, quantity(it.bytes / unit * unit))
    };
    let large = disk.contents.largest.iter().filter(|it| it.bytes >= MIB);
    let listed: Vec<String> = large.take(LISTED).map(describe).collect();
    (!listed.is_empty()).then(|| format!("largest topics: {}", listed.join(", ")))
}

/// Returns the actions that make room on a full disk, the harmless one first.
pub(crate) fn remedies(observed: &Observation, disk: &GuardedDisk) -> String {
    let add_space = super::fullness::how_to_add_space(observed, disk);
    let first = if may_be_refused(observed.admission.guard_refusals()) {
        "first correct the refused spec (see the condition SpecAccepted), and then "
    } else {
        ""
    };
    match how_to_delete(disk, observed) {
        Some(delete) => format!("{first}{add_space}, or {delete}"),
        None => format!("{first}{add_space}"),
    }
}

/// `None`: no deletion is known to free space.
fn how_to_delete(disk: &GuardedDisk, observed: &Observation) -> Option<String> {
    if observed
        .retention
        .hold
        .as_ref()
        .is_some_and(|it| it.reason == Reason::WaitingForBackup)
    {
        return Some(
            "fix the backup that retention waits for (see the condition ExpiredRecordsSaved)"
                .to_owned(),
        );
    }
    let least = WORTH_FREEING.min(disk.figures?.capacity / 100);
    let freed = |it: &&TopicSize| it.closed_bytes.saturating_add(it.closable_bytes);
    let deletable = disk
        .contents
        .largest
        .iter()
        .filter(|it| it.deleted || can_expire(it));
    // Nobody needs the records of a deleted topic, so they go first.
    let files = deletable
        .filter(|it| freed(it) > least)
        .max_by_key(|it| (it.deleted, freed(it)))?;
    let topic = &files.topic;
    let restart = if files.closed_bytes > least {
        ""
    } else {
        "; they are in last segments, so all of them must go, and this message then names a restart"
    };
    if files.deleted {
        return Some(format!(
            "create a RivvenTopic for the deleted topic {topic} with as many partitions as it had, which frees its deleted records{restart}"
        ));
    }
    let first = if observed.retention.enforcement.as_ref()?.scope.is_none() {
        "set storage.deleteExpired, which applies the retention of every RivvenTopic, and "
    } else if observed.retention.kept_records > 0 || !observed.recovery.losses.is_empty() {
        "confirm the restore or loss that holds back retention, and "
    } else {
        ""
    };
    Some(format!(
        "{first}shorten the retention of topic {topic} in a RivvenTopic, which deletes its oldest records{restart}"
    ))
}

fn can_expire(files: &TopicSize) -> bool {
    let topic = &files.topic;
    !(files.compacted
        || topic.starts_with('_')
        || is_checkpoint(topic)
        || canary::is_reserved(topic))
}
