//! The programs and platforms of a release.

use std::collections::BTreeMap;

use crate::images::BESIDE_OPERATOR;

pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");
pub(super) const OPERATOR: &str = "rivven-operator";
pub(super) const PLUGIN: &str = "kubectl-rivven";
pub(super) const CRDS: &str = "rivven-crds.yaml";
/// The archive of the manual's site, and the folder in it.
pub(super) const MANUAL: &str = concat!("rivven-manual-", env!("CARGO_PKG_VERSION"));
/// The entrypoint of each image, which is also its name, and its other programs.
pub(super) const IMAGES: [(&str, &[&str]); 2] =
    [(OPERATOR, &BESIDE_OPERATOR), ("rivven-worker", &[])];

/// Content by file name.
pub(super) type Assets = BTreeMap<String, Vec<u8>>;

/// A release platform, with its Kubernetes names and its Rust target.
pub(super) struct Platform {
    pub(super) os: &'static str,
    pub(super) arch: &'static str,
    pub(super) target: &'static str,
}

pub(super) const PLATFORMS: [Platform; 4] = [
    Platform {
        os: "linux",
        arch: "amd64",
        target: "x86_64-unknown-linux-gnu",
    },
    Platform {
        os: "linux",
        arch: "arm64",
        target: "aarch64-unknown-linux-gnu",
    },
    Platform {
        os: "darwin",
        arch: "amd64",
        target: "x86_64-apple-darwin",
    },
    Platform {
        os: "darwin",
        arch: "arm64",
        target: "aarch64-apple-darwin",
    },
];

impl Platform {
    pub(super) fn image(&self, name: &str) -> String {
        format!("{name}-{VERSION}-image-{}.tar", self.arch)
    }

    pub(super) fn plugin(&self) -> String {
        format!("{PLUGIN}-{VERSION}-{}-{}.tar.gz", self.os, self.arch)
    }
}
