//! The losses that a cluster reports until a person acknowledges them, which erases their annotation.
//!
//! The proxy repeats a loss for as long as it runs, and may find it again after a restart. So a second
//! annotation, which stays, has the hashed id of each one that was recorded.

use kube::ResourceExt;
use rivven_contract::proxy::ProxyHealth;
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
pub fn with(cluster: &RivvenCluster, new: &[String]) -> String {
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

/// Whether that value names this volume. The loss of a rebuild does so in its text, in a word of its own.
pub fn names_volume(value: &str, volume: &str) -> bool {
    value.split_whitespace().any(|word| word == volume)
}

/// The hash includes the uid, because a copied manifest must not hide a loss of another cluster.
fn hash(cluster: &RivvenCluster, loss: &str) -> String {
    let uid = cluster.uid().unwrap_or_default();
    format!("{:.12}", metadata::hash(&[uid.as_bytes(), loss.as_bytes()]))
}

/// A loss that the proxy reports.
pub(crate) struct Loss {
    text: String,
    /// It stays the same if the text is reworded. An older proxy sends none.
    id: Option<String>,
}

impl Loss {
    pub(crate) fn of(health: Option<&ProxyHealth>) -> Vec<Self> {
        let mut ids = health.iter().flat_map(|it| &it.loss_ids).cloned();
        let texts = health.iter().flat_map(|it| &it.losses).cloned();
        texts
            .map(|text| Self {
                text,
                id: ids.next(),
            })
            .collect()
    }

    fn key(&self) -> &str {
        self.id.as_ref().unwrap_or(&self.text)
    }

    /// Returns true if the loss is recorded by its text alone, and its id is still missing.
    pub(crate) fn lacks_recorded_id(&self, cluster: &RivvenCluster) -> bool {
        is_seen(cluster, &self.text) && !is_seen(cluster, self.key())
    }
}

fn is_seen(cluster: &RivvenCluster, key: &str) -> bool {
    let hash = hash(cluster, key);
    lines(cluster, annotations::LOSSES_SEEN).any(|seen| seen == hash)
}

/// Returns the texts of the losses that were never recorded. Those without room wait for the next
/// acknowledgement.
pub(crate) fn unseen(cluster: &RivvenCluster, reported: &[Loss]) -> Vec<String> {
    let mut bytes: usize = lines(cluster, annotations::RECORDS_LOST)
        .map(str::len)
        .sum();
    reported
        .iter()
        .filter(|it| !is_seen(cluster, it.key()) && !is_seen(cluster, &it.text))
        .map(|it| it.text.clone())
        .take_while(|text| {
            bytes += text.len();
            bytes <= MAX_PROXY_BYTES
        })
        .collect()
}

/// Returns the annotations that record the `new` ones among the `reported` losses, and any missing id.
pub(crate) fn patch(cluster: &RivvenCluster, reported: &[Loss], new: &[String]) -> Value {
    let earlier = lines(cluster, annotations::LOSSES_SEEN).map(str::to_owned);
    let added = reported
        .iter()
        .filter(|it| new.contains(&it.text) || it.lacks_recorded_id(cluster));
    let seen = added.map(|it| hash(cluster, it.key())).chain(earlier);
    let seen: Vec<_> = seen.take(MAX_SEEN).collect();
    let mut patch = annotations::LOSSES_SEEN.patch(Some(&seen.join("\n")));
    if !new.is_empty() {
        patch.store(annotations::RECORDS_LOST, &with(cluster, new));
    }
    patch
}
