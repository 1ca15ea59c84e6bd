//! Replaces the default image, which Rivven documents but does not publish, with the published one.

use rivven_fsm::cluster::{Container, Pod};

use super::history::History;
use crate::api::{Allowed, RivvenClusterSpec};
use crate::broker::capabilities;

const DEFAULT: &str = "ghcr.io/hupe1980/rivven";
const PUBLISHED: &str = "ghcr.io/hupe1980/rivvend";

/// A cluster that has pulled the default image, from a mirror for example, keeps it.
/// `first_pod` is the broker's pod if no other has used its volume.
pub(super) fn resolve(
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

fn never_pulled(pod: &Pod) -> bool {
    pod.has_started() == Some(false)
        && matches!(&pod.container, Container::Waiting { reason, .. } if reason.contains("ImagePull"))
}
