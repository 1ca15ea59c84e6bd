//! The commands of the manual that need jq, which `cargo test` may not require.
#![cfg(test)]

mod rollback;
mod shell;
mod upgrading;
