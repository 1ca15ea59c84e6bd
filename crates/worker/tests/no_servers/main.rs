//! The tests of the worker that need no broker and no database.
#![cfg(test)]

#[path = "../servers/support/rendered.rs"]
mod rendered;

mod configuration;
mod operator;
mod pgoutput;
mod statements;
mod table_states;
