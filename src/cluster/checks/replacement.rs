//! Checks that the StatefulSet of release 0.1 can be deleted and created again, before it is deleted.

use serde_json::Value;

use crate::cluster::observe::cluster::LiveCluster;
use crate::k8s::key::ObjectKey;
use crate::k8s::read::Reader;
use crate::k8s::read_cache::{Key, ReadCache};
use crate::k8s::{dry_run, object};

/// Returns why a StatefulSet without placeholders cannot be replaced by the `desired` one. The old one must then stay,
/// or nothing would replace a pod that ends.
pub(crate) async fn refused_replacement(
    reader: &Reader,
    live: &LiveCluster<'_>,
    is_single_broker: bool,
    desired: Option<&Value>,
) -> Option<String> {
    let (set, desired) = (live.stateful_set.as_ref()?, desired?);
    if set.deleting || !live.has_unprotected_volume(is_single_broker) {
        return None;
    }
    let why = if !set.foreign_finalizers.is_empty() {
        let finalizers = set.foreign_finalizers.join(", ");
        format!("finalizers would keep it after its deletion: {finalizers}")
    } else if let Some(why) = reader.cache.get(&refusal_key(live.key)) {
        why
    } else {
        let why =
            match dry_run::replacement_refusal(reader, &object::typed::<Box<_>>(desired)).await {
                Some(why) => why,
                None => dry_run::deletion_refusal(reader, live.own_set()?).await?,
            };
        record_refusal(&reader.cache, live.key, why.clone());
        why
    };
    Some(format!("the StatefulSet cannot be replaced: {why}"))
}

/// Remembers a refusal for some minutes. No watch reports the end of the policy that has caused it.
pub(crate) fn record_refusal(cache: &ReadCache, cluster: ObjectKey<'_>, why: String) {
    let bytes = why.len();
    cache.insert(refusal_key(cluster), why, bytes);
}

fn refusal_key(cluster: ObjectKey<'_>) -> Key {
    cluster.cache_key("refused replacement of the StatefulSet")
}
