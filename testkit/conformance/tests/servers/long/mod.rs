//! Tests that take minutes.

mod group;
mod raft;
