//! Decides where a sink with `startOffset: latest` starts in a partition that has no offset.

/// The offsets that a sink's consumer group has, as seen from one topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Committed {
    Nowhere,
    InOtherTopics,
    InThisTopic,
}

/// Returns true if the partition may have appeared after the sink was added. Its records are then
/// new to the sink, and starting at its end would skip them.
///
/// `by_pattern`: the sink does not name the topic. `sink_existed`: a worker runs the sink, it has
/// been waiting for a first topic, or it has been in the spec from the start. Offsets prove the same
/// for a sink that was disabled or is moving.
pub const fn may_be_newer_than_sink(
    committed: Committed,
    by_pattern: bool,
    sink_existed: bool,
) -> bool {
    match committed {
        Committed::InThisTopic => true,
        Committed::InOtherTopics => by_pattern,
        Committed::Nowhere => by_pattern && sink_existed,
    }
}
