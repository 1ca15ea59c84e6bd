//! Tests of the API server model. They share one binary, so that the model is linked only once.
#![cfg(test)]

mod conformance;
mod faults;
mod model;
mod world;
