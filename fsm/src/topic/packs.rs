//! Refuses compaction for a topic that may hold packs, because it cannot see the keys in them.

/// Returns the problem of a spec that `wants_compaction`. `current_policy` is the topic's last known
/// `cleanup.policy`, and `find_packs` reads why it may hold packs.
///
/// A topic that was compacted first stays so, and sources do not pack for it. The operator does not maintain the
/// settings of a refused topic.
pub fn compaction_problem(
    wants_compaction: bool,
    current_policy: Option<&str>,
    find_packs: impl FnOnce() -> Option<String>,
) -> Option<String> {
    if !wants_compaction || current_policy.is_some_and(|it| it.contains("compact")) {
        return None;
    }
    let why = find_packs()?;
    Some(format!(
        "config.cleanupPolicy: {why}, and those cannot be compacted; set delete"
    ))
}
