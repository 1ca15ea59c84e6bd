//! Corrects the image and the size of a requested spec, before it is judged.

use super::generation::{Feature, Generation};
use crate::facts::{Container, Pod};

/// Rivven documents this image, but does not publish it.
pub const DEFAULT_IMAGE: &str = "ghcr.io/hupe1980/rivven";
pub const PUBLISHED_IMAGE: &str = "ghcr.io/hupe1980/rivvend";

/// Whether the published image replaces the default one. A cluster that has pulled that, as from a mirror, keeps it.
///
/// `recorded` has the images of its history, and `first_pod` is the broker's pod if no other has used its volume.
pub fn replaces_default_image(
    recorded: &[&str],
    first_pod: Option<&Pod>,
    is_released: bool,
    is_allowed: bool,
) -> bool {
    let never_pulled = first_pod.is_some_and(|pod| {
        pod.has_started() == Some(false)
            && matches!(&pod.container, Container::Waiting { reason, .. } if reason.contains("ImagePull"))
    });
    let was_pulled = recorded.contains(&DEFAULT_IMAGE) && !never_pulled;
    (is_released || recorded.contains(&PUBLISHED_IMAGE)) && !was_pulled && is_allowed
}

/// Returns the bytes that replace a smaller `storage.size`. Volumes cannot shrink, and that must not hold back the
/// rest of a reverted commit.
pub fn kept_size(
    wanted: u64,
    (accepted, generation): (u64, Generation),
    provisioned: Option<u64>,
    may_correct_storage: bool,
) -> Option<u64> {
    let least = provisioned.map_or(accepted, |it| it.min(accepted));
    // An older operator has refused the whole spec. To apply it at the upgrade could restart a broker.
    let applies_rest = generation.has(Feature::VolumeCheck);
    (wanted < least && applies_rest && !may_correct_storage).then_some(least)
}
