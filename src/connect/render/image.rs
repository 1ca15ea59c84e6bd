//! Tells from its image which worker a connect runs.

use crate::api::common::release;
use crate::api::connect::bundled_image;

/// The image of the released worker. Other images may have additional connectors.
pub const RELEASED_IMAGE: &str = "ghcr.io/hupe1980/rivven-connect";
/// The latest release that is known to fail at PostgreSQL CDC and at TLS.
pub(crate) const LAST_TESTED: semver::Version = semver::Version::new(0, 0, 22);

/// Returns true for the released image, with any tag or digest.
pub(super) fn is_released(image: &str) -> bool {
    let name = image.split('@').next().unwrap_or_default();
    name == RELEASED_IMAGE
        || name
            .strip_prefix(RELEASED_IMAGE)
            .is_some_and(|tag| tag.starts_with(':'))
}

/// Returns true for the released image in any registry, which may be a mirror.
pub(crate) fn has_released_name(image: &str) -> bool {
    name(image) == name(RELEASED_IMAGE)
}

/// Returns true if the worker's release is newer than the last tested one.
pub(super) fn is_newer(image: &str, version: &str) -> bool {
    let version = semver::Version::parse(release(image, version).trim_start_matches('v'));
    version.is_ok_and(|version| version > LAST_TESTED)
}

/// The way out of a limit of other workers.
pub(crate) const USE_SHIPPED: &str = "set image to bundled, which is rivven-worker";

/// Returns the name of an image without registry, path, tag and digest.
fn name(image: &str) -> &str {
    let last = image.rsplit('/').next().unwrap_or_default();
    last.split([':', '@']).next().unwrap_or_default()
}

/// Returns true for `rivven-worker`, which comes with this operator: in its image, or in one of
/// that name in any registry.
pub fn is_shipped(image: &str) -> bool {
    bundled_image(image).is_some() || name(image) == "rivven-worker"
}
