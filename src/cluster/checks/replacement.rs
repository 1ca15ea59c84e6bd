//! Checks that a StatefulSet can be created again, before it is deleted.

use rivven_fsm::cluster::rebuild::Stage;
use serde_json::Value;

use crate::cluster::observe::cluster::LiveCluster;
use crate::k8s::read::Reader;
use crate::k8s::{dry_run, object};

/// Returns why Kubernetes would not create the `desired` StatefulSet in place of one without placeholders. The old
/// one must then stay, or nothing would replace a pod that ends.
pub(crate) async fn refused_replacement(
    reader: &Reader,
    live: &LiveCluster<'_>,
    desired: Option<&Value>,
) -> Option<String> {
    let set = live.stateful_set.as_ref()?;
    if set.deleting || live.rebuild == Stage::Off || live.creates_placeholders() {
        return None;
    }
    let why = dry_run::replacement_refusal(reader, &object::typed::<Box<_>>(desired?)).await?;
    Some(format!("the StatefulSet cannot be replaced: {why}"))
}
