//! Observes the container that keeps the write-ahead log of a standalone broker empty.

use rivven_fsm::change::{Feature, Need, Revision as _};
use rivven_fsm::cluster::Trimmer;

use super::cluster::LiveCluster;
use crate::k8s::pod;
use crate::names;
use crate::observer::Observer;
use crate::shared::brokers::broker_pod;

pub(crate) fn observe(observer: &Observer, live: &LiveCluster<'_>) -> Option<Trimmer> {
    let (key, accepted) = (live.key, live.history.accepted.as_ref()?);
    let pod = broker_pod(&observer.caches, key, 0)?;
    if pod::container_status(&pod, names::TRIMMER_CONTAINER).is_some() {
        let mut facts = pod::container_facts(&pod, names::TRIMMER_CONTAINER);
        // The pod counts as ready without this container, and a ready pod has no fault.
        facts.ready = false;
        return Some(Trimmer::Container(Box::new(facts)));
    }
    let is_omitted = accepted.needs().trimmer != Need::No
        && accepted.options.trimmer_image.is_none()
        && accepted.options.generation.has(Feature::Trimmer)
        && !accepted.options.is_of_a_newer_operator();
    let advice = match observer.settings.backup_image {
        Some(_) => {
            "a quota, limit range or policy may have refused it; make room for it, or set sidecars.walTrimmer.resources"
        }
        None => "start the operator with --backup-image, as its chart does",
    };
    is_omitted.then(|| {
        let restart = names::restart_command(key.namespace, key.name);
        Trimmer::Omitted(format!(
            "the pod has no container wal-trimmer: {advice}; then restart the broker: {restart}"
        ))
    })
}
