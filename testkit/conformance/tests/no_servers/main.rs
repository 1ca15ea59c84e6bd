//! The load generator, against correct and faulty brokers of this repository.
#![cfg(test)]

mod load;
mod support;
mod tls;
