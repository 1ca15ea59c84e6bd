//! Reads the state of a cluster from the caches, the API server and the brokers. It chooses and writes
//! nothing. A failed read is passed on (`Presence::Unknown`, `Answer::Missing`) and treated as unsafe.

pub(super) mod basis;
pub(super) mod brokers;
pub(super) mod canary;
pub(super) mod cluster;
pub(super) mod copies;
pub(super) mod dependents;
pub(super) mod disk;
pub(super) mod expansions;
mod external;
pub(super) mod ignored;
pub(super) mod live;
pub(super) mod monitor;
pub(super) mod namespaces;
mod node;
pub(super) mod objects;
pub(super) mod own_ca;
pub(super) mod protection;
pub(super) mod proxy;
pub(super) mod rebuild;
pub(super) mod references;
pub(super) mod restore;
pub(super) mod topics;
pub(super) mod trimmer;
pub(super) mod volumes;
