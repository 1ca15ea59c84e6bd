//! The requests of the client protocol, and the interpretation of their responses.

pub(super) mod canary;
pub(super) mod descriptions;
pub(super) mod managed_topics;
pub(super) mod records;
pub(super) mod request;
pub(super) mod topic_changes;
