//! Two aids with which unmodified brokers of 0.0.22 form one Raft group. The group takes no record, and the
//! relay lets anybody use the admin API, so they are fit for tests only.

pub(crate) mod folder;
pub(crate) mod relay;
