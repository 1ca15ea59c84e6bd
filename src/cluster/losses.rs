//! The losses that a cluster reports until a person acknowledges them, by deleting their annotation.
//!
//! The proxy repeats a loss for as long as it runs, and may find it again after a restart. So a second
//! annotation, which stays, has the hash of each one that was recorded.

use kube::ResourceExt;
use serde_json::Value;

use crate::annotations::{self, Annotation, Annotations, Text};
use crate::api::RivvenCluster;
use crate::k8s::metadata;

/// Users can write the annotation, and a condition's message has at most 32 KiB.
const MAX_BYTES: usize = 24 << 10;
/// The proxy's losses leave room for those of rebuilds, which are reported only once.
const MAX_PROXY_BYTES: usize = 8 << 10;
const MAX_SEEN: usize = 256;

fn lines(cluster: &RivvenCluster, annotation: Annotation<Text>) -> impl Iterator<Item = &str> {
    let text = cluster
        .annotations()
        .load(annotation)
        .map_or("", String::as_str);
    text[..text.floor_char_boundary(MAX_BYTES)].lines()
}

/// Returns the unacknowledged losses, the newest first.
pub(crate) fn recorded(cluster: &RivvenCluster) -> Vec<String> {
    lines(cluster, annotations::RECORDS_LOST)
        .map(str::to_owned)
        .collect()
}

/// Returns the value of the annotation with these losses added.
pub(crate) fn with(cluster: &RivvenCluster, new: &[String]) -> String {
    let earlier = recorded(cluster).into_iter().filter(|it| !new.contains(it));
    let mut text = new
        .iter()
        .cloned()
        .chain(earlier)
        .collect::<Vec<_>>()
        .join("\n");
    text.truncate(text.floor_char_boundary(MAX_BYTES));
    text
}

/// The hash includes the uid, because a copied manifest must not hide a loss of another cluster.
fn hash(cluster: &RivvenCluster, loss: &str) -> String {
    let uid = cluster.uid().unwrap_or_default();
    format!("{:.12}", metadata::hash(&[uid.as_bytes(), loss.as_bytes()]))
}

/// Returns those of the proxy's losses that were never recorded. Those without room wait for the next
/// acknowledgement.
pub(crate) fn unseen(cluster: &RivvenCluster, mut losses: Vec<String>) -> Vec<String> {
    let mut bytes: usize = lines(cluster, annotations::RECORDS_LOST)
        .map(str::len)
        .sum();
    losses.retain(|it| {
        lines(cluster, annotations::LOSSES_SEEN).all(|seen| seen != hash(cluster, it))
    });
    losses.retain(|it| {
        bytes += it.len();
        bytes <= MAX_PROXY_BYTES
    });
    losses
}

/// Returns the annotations that record these losses of the proxy.
pub(crate) fn patch(cluster: &RivvenCluster, losses: &[String]) -> Value {
    let earlier = lines(cluster, annotations::LOSSES_SEEN).map(str::to_owned);
    let seen = losses.iter().map(|it| hash(cluster, it)).chain(earlier);
    let seen: Vec<_> = seen.take(MAX_SEEN).collect();
    let mut patch = annotations::RECORDS_LOST.patch(Some(&with(cluster, losses)));
    patch.store(annotations::LOSSES_SEEN, &seen.join("\n"));
    patch
}
