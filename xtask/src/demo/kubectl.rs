//! Helpers for the `kubectl` commands that the demo uses repeatedly.

use anyhow::Result;

use crate::cluster::Cluster;
use crate::paths;

pub(super) const CLUSTER: Cluster = Cluster::Demo;

pub(super) fn kubectl(args: &[&str]) -> Result<String> {
    CLUSTER.kubectl().args(args).dir(paths::root()).read()
}

/// Returns the text of a `jsonpath` template for an object.
pub(super) fn field(object: &str, template: &str) -> Result<String> {
    kubectl(&["get", object, &format!("--output=jsonpath={template}")])
}

/// Deletes objects if they exist, and waits until they are gone.
pub(super) fn delete(objects: &[&str]) -> Result<()> {
    kubectl(&[&["delete", "--ignore-not-found", "--timeout=10m"], objects].concat()).map(drop)
}

pub(super) fn wait(object: &str, holds: &str) -> Result<()> {
    let holds = format!("--for=jsonpath={holds}");
    kubectl(&["wait", object, &holds, "--timeout=10m"]).map(drop)
}
