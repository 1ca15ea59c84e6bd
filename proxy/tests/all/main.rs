//! Runs the proxy on loopback, in front of the released broker or of a socket of the test.

#![cfg(test)]

mod benchmark;
mod certificates;
mod closing;
mod http;
mod limits;
mod support;
