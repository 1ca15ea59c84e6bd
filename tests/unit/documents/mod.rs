//! Holds the documentation to the code.

mod facts;
mod links;
pub mod manifests;
mod pages;
mod structure;
