//! Tests the plugin against a simulated API server, mostly with the operator running.
#![cfg(test)]

mod terminal;

use rivven_test_world as support;

/// Uses the operator's allocator, which makes the campaign of commits faster.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

mod all_namespaces;
mod backup;
mod check;
mod commits;
mod confirm;
mod dashboard;
mod documents;
mod guests;
mod logins;
mod logs;
mod names;
mod nodes;
mod plan;
mod plan_oracle;
mod proxy;
mod raft;
mod readme;
mod recover;
mod rehearse;
mod report;
mod requests;
mod sources;
mod status;
mod topics;
