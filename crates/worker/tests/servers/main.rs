//! Runs the worker against real servers on loopback.

#![cfg(test)]

mod azurite;
mod benchmark;
mod buckets;
mod edits;
mod elasticsearch;
mod falling_behind;
mod generated;
mod internal_errors;
mod lake;
mod load_balancer;
mod login;
mod losses;
mod memory;
mod mysql;
mod objects;
mod operator;
mod packs;
mod pipeline;
mod postgres;
mod program;
mod proxied;
mod publishing;
mod restored;
mod retries;
mod rights;
mod schedule;
mod sink_input;
mod sinks;
mod smallest;
mod source_benchmark;
mod stored;
mod support;
mod tls;
mod trimming;
mod truncate_order;
mod verify;
mod webhook;
