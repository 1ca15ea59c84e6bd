//! The tasks that need Helm or the programs of Kubernetes.
#![cfg(test)]

mod demo;
mod release;
