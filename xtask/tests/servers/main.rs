//! The tasks that need Helm or the programs of Kubernetes.
#![cfg(test)]

mod demo;
mod installation;
mod last_release;
mod release;
