//! The real operator on a model of Kubernetes, with brokers in the same process. All tests are one
//! binary, because compiling and linking the controllers takes longer than most of the tests.
//!
//! A slow test stands in a module `long` only if a short one protects the same property.
#![cfg(test)]
#![cfg_attr(
    not(feature = "long"),
    allow(dead_code, unused_imports, reason = "the long tests use the rest")
)]

use rivven_test_world as support;

/// Uses the operator's allocator, because the tests spend a fifth of their time allocating memory.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

mod access;
mod backup_objects;
mod backups;
mod budgets;
mod bundled_worker;
mod certificates;
mod changes;
mod checkpoints;
mod claims;
mod clients;
mod cluster_defaults;
mod connect;
mod continuous;
mod csi;
mod daily;
mod default_image;
mod external;
mod extreme_values;
mod faults;
mod first_manifest;
mod first_start;
mod formation;
mod full_disk;
mod generations;
mod gitops;
mod large_input;
mod level;
mod live_reads;
mod login;
mod lost_node;
mod memory;
mod missing_pods;
mod monitoring;
mod old_sidecars;
mod one_broker;
mod online_expansion;
mod oracles;
mod panics;
mod phases;
mod pipelines;
mod platform;
mod protection;
mod rebuild;
mod rendered;
mod requests;
mod restore;
mod retention;
mod rollout;
mod rows;
mod scaling;
mod sources;
mod storage;
mod stored;
mod tenants;
mod tls;
mod topic_defaults;
mod topics;
mod undelivered;
mod unreadable;
mod versions;
mod volumes;
mod wal;
mod warnings;
mod watches;
mod worker_changes;
mod wrong_edits;
