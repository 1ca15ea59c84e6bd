//! Reads the state of a cluster from the caches, the API server and the brokers. It chooses and writes
//! nothing. A failed read is passed on (`Presence::Unknown`, `Answer::Missing`) and treated as unsafe.

pub(super) mod brokers;
pub(crate) mod canary;
pub(super) mod cluster;
pub(crate) mod conditions;
mod copies;
pub(super) mod dependents;
pub(super) mod disk;
pub(super) mod expansions;
mod external;
pub(crate) mod live;
pub(super) mod monitor;
pub(crate) mod namespaces;
pub(super) mod node;
pub(super) mod objects;
pub(super) mod own_ca;
pub(crate) mod protection;
pub(super) mod proxy;
pub(super) mod rebuild;
pub(super) mod references;
pub(super) mod restore;
pub(super) mod topics;
pub(super) mod trimmer;
pub(crate) mod volumes;
