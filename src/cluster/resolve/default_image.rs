//! Replaces the default image, which Rivven documents but does not publish, with the published one.

use rivven_contract::versions::NEWEST;
use rivven_fsm::change::latest::LATEST;
use rivven_fsm::change::request::{DEFAULT_IMAGE, PUBLISHED_IMAGE, replaces_default_image};

use crate::api::{Allowed, RivvenClusterSpec};
use crate::broker::capabilities;
use crate::cluster::history;
use crate::cluster::observe::cluster::LiveCluster;
use crate::k8s::pod;

pub(super) fn resolve(spec: &mut RivvenClusterSpec, live: &LiveCluster<'_>, allowed: &Allowed) {
    // Without its record, the image that a StatefulSet has pulled is unknown.
    if spec.image != DEFAULT_IMAGE || live.own_set().is_some() && live.history.accepted.is_none() {
        return;
    }
    // While a volume is rescued, only the ConfigMap records the image.
    let map = live.own_map().filter(|_| live.own_set().is_none());
    let copy = map.map(|it| history::read(&it.metadata));
    let history = copy.as_ref().unwrap_or(&live.history);
    let revisions = history.accepted.iter().chain(&history.last_good);
    let recorded: Vec<_> = revisions.map(|it| it.spec.image.as_str()).collect();
    let first_pod = live.first_pod.as_deref().filter(|_| live.is_first_pod);
    let first_pod = first_pod.map(pod::facts);
    let is_released = !capabilities(&spec.version).clustering || spec.version == LATEST;
    let is_allowed = allowed.has_image(PUBLISHED_IMAGE, &spec.version);
    if replaces_default_image(&recorded, first_pod.as_ref(), is_released, is_allowed) {
        PUBLISHED_IMAGE.clone_into(&mut spec.image);
    }
}

/// Returns the fields that are still to be set for the released broker. `None`: there are none, or the spec names a
/// known version of another image, which is a build of its own.
pub(crate) fn single_broker_edit(spec: &RivvenClusterSpec) -> Option<String> {
    let is_official = [DEFAULT_IMAGE, PUBLISHED_IMAGE].contains(&spec.image.as_str());
    let version = format!("version: {NEWEST}");
    let lacks_version = is_official && spec.release() != NEWEST;
    let mut fields = Vec::from_iter(lacks_version.then_some(version.as_str()));
    fields.extend((spec.replicas != 1).then_some("replicas: 1"));
    fields.extend(spec.factors_of_one_broker());
    let is_advised = is_official || capabilities::is_unknown(spec.release());
    (is_advised && !fields.is_empty()).then(|| fields.join(", "))
}
