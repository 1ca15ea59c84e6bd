//! Checks whether a broker fits on any node. The operator tests this with a Job, which a plan may
//! not create, so this module compares the spec with each node's labels and size.

use k8s_openapi::api::core::v1::Node;
use kube::api::ListParams;
use rivven_operator::api::RivvenClusterSpec;
use rivven_operator::api::quantity::nanos;
use serde_json::{Value, json};

use crate::server::Server;

/// Returns why no node fits `after`. Checks only if its requirements changed and nodes can be listed.
pub async fn problem(
    server: &Server,
    before: &RivvenClusterSpec,
    after: &RivvenClusterSpec,
) -> Option<String> {
    if (&before.resources, &before.node_selector) == (&after.resources, &after.node_selector) {
        return None;
    }
    let mut nodes = server
        .list::<Node>(None, &ListParams::default())
        .await
        .ok()?;
    for (key, value) in &after.node_selector {
        nodes.retain(|node| node["metadata"]["labels"][key] == *value);
        if nodes.is_empty() {
            return Some(format!("nodeSelector: no node matches {key}={value}"));
        }
    }
    let resources = json!(after.resources);
    ["cpu", "memory"].into_iter().find_map(|resource| {
        // A request defaults to its limit.
        let (kind, requested) = ["requests", "limits"]
            .into_iter()
            .find_map(|kind| Some((kind, resources[kind][resource].as_str()?)))?;
        let has_room = |node: &Value| {
            let allocatable = node["status"]["allocatable"][resource].as_str();
            allocatable.is_none_or(|allocatable| nanos(allocatable) >= nanos(requested))
        };
        nodes.retain(has_room);
        nodes
            .is_empty()
            .then(|| format!("resources.{kind}.{resource}: no node has {requested}"))
    })
}
