//! Replaces the default image, which Rivven documents but does not publish, with the published one.

use rivven_fsm::cluster::{Container, Pod};
use rivven_fsm::versions::NEWEST;

use crate::api::{Allowed, RivvenClusterSpec};
use crate::broker::capabilities;
use crate::cluster::history::History;

const DEFAULT: &str = "ghcr.io/hupe1980/rivven";
pub(super) const PUBLISHED: &str = "ghcr.io/hupe1980/rivvend";

/// A cluster that has pulled the default image, from a mirror for example, keeps it.
/// `first_pod` is the broker's pod if no other has used its volume.
pub(crate) fn resolve(
    spec: &mut RivvenClusterSpec,
    history: &History,
    first_pod: Option<&Pod>,
    allowed: &Allowed,
) {
    let uses = |image| {
        history
            .accepted
            .iter()
            .chain(&history.proven)
            .any(|revision| revision.spec.image == image)
    };
    let is_released = !capabilities(&spec.version).clustering || spec.version == "latest";
    let was_pulled = uses(DEFAULT) && !first_pod.is_some_and(never_pulled);
    if spec.image == DEFAULT
        && (is_released || uses(PUBLISHED))
        && !was_pulled
        && allowed.has_image(PUBLISHED, &spec.version)
    {
        PUBLISHED.clone_into(&mut spec.image);
    }
}

/// Returns the fields to set for the released broker. `None`: the spec names a known version of
/// another image, which is a build of its own.
pub(crate) fn single_broker_edit(spec: &RivvenClusterSpec) -> Option<String> {
    let is_official = [DEFAULT, PUBLISHED].contains(&spec.image.as_str());
    let version = format!("version: {NEWEST}");
    let mut fields = Vec::from_iter(is_official.then_some(version.as_str()));
    fields.push("replicas: 1");
    fields.extend(spec.factors_of_one_broker());
    (is_official || capabilities::is_unknown(spec.release())).then(|| fields.join(", "))
}

fn never_pulled(pod: &Pod) -> bool {
    pod.has_started() == Some(false)
        && matches!(&pod.container, Container::Waiting { reason, .. } if reason.contains("ImagePull"))
}
