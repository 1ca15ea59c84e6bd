//! How many records a consumer group has yet to read. Metrics, statuses, the worker and the plugin all use this.

use std::collections::BTreeMap;
use std::ops::Range;

/// The offsets that each partition of each topic holds.
pub type Logs = BTreeMap<String, Vec<Range<u64>>>;

/// The committed offsets of a group, by topic and partition. A topic that the group reads, but in which it has
/// not committed yet, has an empty entry.
pub type Commits = BTreeMap<String, BTreeMap<u32, u64>>;

/// Returns the lag in a partition that holds the offsets `log`. Deleted records never count, and without a commit
/// all others do.
pub fn of_partition(log: &Range<u64>, committed: Option<u64>) -> u64 {
    log.end
        .saturating_sub(committed.unwrap_or_default().max(log.start))
}

/// Returns a group's lag in each of its topics. The broker keeps the commits of deleted topics, which are left out.
pub fn by_topic<'a>(logs: &'a Logs, commits: &'a Commits) -> impl Iterator<Item = (&'a str, u64)> {
    commits.iter().filter_map(|(topic, offsets)| {
        let partitions = (0..)
            .zip(logs.get(topic)?)
            .map(|(partition, log)| of_partition(log, offsets.get(&partition).copied()));
        Some((topic.as_str(), partitions.fold(0, u64::saturating_add)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_counts_partitions_without_a_commit_and_no_deleted_records() {
        let logs = Logs::from([
            ("emptied".into(), vec![300..300, 299..300]),
            ("named".into(), vec![2..5, 0..0]),
            ("orders".into(), vec![0..1, 0..11_000]),
            ("rebuilt".into(), vec![0..5, 0..5]),
            ("unread".into(), vec![0..9, 0..9]),
        ]);
        let commits = Commits::from([
            ("deleted".into(), [(0, 1)].into()),
            ("emptied".into(), [(0, 1), (1, 1)].into()),
            ("named".into(), [].into()),
            ("orders".into(), [(0, 1)].into()),
            ("rebuilt".into(), [(0, 9), (1, 3), (2, 1)].into()),
        ]);
        assert_eq!(
            by_topic(&logs, &commits).collect::<Vec<_>>(),
            [
                ("emptied", 1),
                ("named", 3),
                ("orders", 11_000),
                ("rebuilt", 2)
            ]
        );
    }
}
