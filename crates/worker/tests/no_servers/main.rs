//! The tests of the worker that need no broker and no database.
#![cfg(test)]

#[path = "../servers/support/rendered.rs"]
mod rendered;

mod backlog;
mod batches;
mod configuration;
mod hidden_columns;
mod operator;
mod pgoutput;
mod rejections;
mod statements;
mod table_states;
mod topic_names;

// What the worker's queue imports, in `batches`.
use rivven_broker_client as broker;
