//! The topics in which workers keep their state.

/// Whether `rivven-worker` stores the position of a CDC source in this topic. Patterns do not match such
/// a topic, and no limit of time or size applies to it.
pub fn is_checkpoint(topic: &str) -> bool {
    topic.starts_with("rivven-connect-state.")
}
