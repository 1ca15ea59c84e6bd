//! The names of the images that local clusters run.

use crate::tools;

/// The user and group that every image runs as, matching the released images.
pub(crate) const USER: &str = "65532:65532";

/// The other programs in the operator's image.
pub(crate) const BESIDE_OPERATOR: [&str; 4] = [
    "rivven-backup",
    "rivven-proxy",
    "rivven-wal-trimmer",
    "rivven-worker",
];

/// The released broker's image.
pub(crate) fn broker() -> String {
    format!("ghcr.io/hupe1980/rivvend:{}", tools::BROKER)
}

/// The released broker's image under other names, for tests that change a cluster's image or use `latest`.
pub(crate) fn mirrored_broker() -> [String; 2] {
    [tools::BROKER, "latest"].map(|tag| format!("localhost/rivvend:{tag}"))
}

/// The test broker's image, built from this checkout. The tag is the version that the broker reports.
pub(crate) fn test_broker() -> String {
    "localhost/rivven-test-broker:0.1.0".to_owned()
}

/// The names of the released worker's image, which is built with only the features that tests use.
pub(crate) fn connect() -> [String; 2] {
    ["localhost", "ghcr.io/hupe1980"]
        .map(|registry| format!("{registry}/rivven-connect:{}", tools::BROKER))
}

/// The load generator's image, built from this checkout.
pub(crate) fn load_generator() -> String {
    "localhost/rivven-load:dev".to_owned()
}

/// The operator's image, built from this checkout.
pub(crate) fn operator() -> String {
    "localhost/rivven-operator:dev".to_owned()
}

/// The operator's image, built from the last release.
pub(crate) fn last_release() -> String {
    "localhost/rivven-operator:last-release".to_owned()
}
