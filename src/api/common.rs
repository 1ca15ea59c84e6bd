//! Types and helpers that all kinds share.

use std::collections::BTreeMap;

use kube::KubeSchema;
use rivven_fsm::status::{Finding, Status};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Defines the functions that provide the serde and schema defaults of fields.
macro_rules! defaults {
    ($($name:ident: $type:ty = $value:expr;)+) => { $(pub(crate) fn $name() -> $type { $value.into() })+ };
}
pub(crate) use defaults;

/// Implements `Default` as the value of `{}`, so that each field's default is declared once, for serde and the schema.
/// The type itself must not have `#[serde(default)]`, which would call this function again.
macro_rules! default_is_empty_object {
    ($($type:ty),+) => {$(
        impl Default for $type {
            #[allow(clippy::expect_used, reason = "no field is required, or the CRDs could not be generated")]
            fn default() -> Self {
                serde_json::from_str("{}").expect("every field has a default")
            }
        }
    )+};
}
pub(crate) use default_is_empty_object;

/// `skip_serializing_if` for switches that are off.
#[allow(
    clippy::trivially_copy_pass_by_ref,
    reason = "the signature is serde's"
)]
pub(crate) const fn is_false(value: &bool) -> bool {
    !*value
}

/// `skip_serializing_if` for numbers that are not set.
#[allow(
    clippy::trivially_copy_pass_by_ref,
    reason = "the signature is serde's"
)]
pub(crate) const fn is_zero(value: &u32) -> bool {
    *value == 0
}

/// The image of a container. A tag or a digest in `image` wins over `version`.
pub fn reference(image: &str, version: &str) -> String {
    let name = image.rsplit('/').next().unwrap_or_default();
    if name.contains([':', '@']) {
        image.to_owned()
    } else {
        format!("{image}:{version}")
    }
}

/// Returns the effective version: the image's tag if it names a release, otherwise `version`.
pub fn release<'a>(image: &'a str, version: &'a str) -> &'a str {
    let name = image
        .split('@')
        .next()
        .and_then(|image| image.rsplit('/').next());
    let tag = name.and_then(|name| Some(name.split_once(':')?.1));
    let is_release = |tag: &&str| {
        semver::Version::parse(tag.trim_start_matches('v')).is_ok_and(|tag| tag.pre.is_empty())
    };
    tag.filter(is_release).unwrap_or(version)
}

/// Refers to a `RivvenCluster`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterRef {
    /// Name of the RivvenCluster.
    #[schemars(length(min = 1, max = 63))]
    pub name: String,
    /// Namespace of the RivvenCluster. Default: the namespace of this object. Another namespace
    /// must be allowed by the cluster (`spec.allowedNamespaces`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub namespace: Option<String>,
}

impl ClusterRef {
    /// Namespace and name of the cluster, for an object in the namespace `own`.
    pub fn target<'a>(&'a self, own: &'a str) -> (&'a str, &'a str) {
        (self.namespace.as_deref().unwrap_or(own), &self.name)
    }
}

/// A loss or a risk that is reported until a person confirms it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Confirmation {
    /// Machine-readable reason of the report.
    pub reason: String,
    /// Human-readable description of what is confirmed.
    pub message: String,
    /// The annotation on this object with which you confirm the report.
    pub annotation: String,
    /// The ID that the annotation must name.
    #[serde(default)]
    pub id: String,
}

impl Confirmation {
    pub(crate) fn list(status: &Status) -> Vec<Self> {
        let entry = |finding: &Finding| {
            let confirmation = finding.confirmation()?;
            Some(Self {
                reason: finding.reason().as_str().to_owned(),
                message: finding.text(),
                annotation: confirmation.annotation.to_owned(),
                id: confirmation.id.clone(),
            })
        };
        status.unconfirmed().iter().filter_map(entry).collect()
    }
}

/// A step that waits, and what it waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BlockedBy {
    /// Machine-readable reason why the step is blocked.
    pub reason: String,
    /// The broker, claim or object concerned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on: Option<String>,
    /// Human-readable explanation of what the step waits for.
    #[serde(default)]
    pub message: String,
}

impl BlockedBy {
    /// Lists each cause once, in order. Several guards can wait for the same thing.
    pub(crate) fn list<'a>(causes: impl IntoIterator<Item = &'a Finding>) -> Vec<Self> {
        let mut list = Vec::new();
        for cause in causes {
            let cause = Self {
                reason: cause.reason().as_str().to_owned(),
                on: cause.on().map(str::to_owned),
                message: cause.text(),
            };
            if !list.contains(&cause) {
                list.push(cause);
            }
        }
        list
    }
}

/// When an image is pulled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[allow(missing_docs, reason = "Kubernetes' names")]
pub enum PullPolicy {
    Always,
    IfNotPresent,
    Never,
}

/// Prometheus metrics of the pods.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct MetricsSpec {
    /// Let Prometheus scrape the pods. If false, the port stays open, because it also serves health
    /// checks and the admin API.
    #[serde(default = "yes")]
    pub enabled: bool,
    /// Port of the metrics. The brokers serve them on 9090 only.
    #[serde(default = "broker_metrics_port")]
    #[schemars(range(min = 1, max = 65535))]
    pub port: u16,
    /// Create a `ServiceMonitor`, if its CRD is installed. `networkPolicy.monitoringFrom` must name
    /// the namespace of Prometheus.
    #[serde(default, skip_serializing_if = "is_false")]
    pub service_monitor: bool,
    /// Labels of the `ServiceMonitor`, by which Prometheus selects it. For kube-prometheus-stack, set the label
    /// `release` to the name of the stack's Helm release.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub service_monitor_labels: BTreeMap<String, String>,
    /// Scrape interval of the `ServiceMonitor`. Default: `15s`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 2, max = 16), regex(pattern = "^[1-9][0-9]*(ms|s|m|h)$"))]
    pub scrape_interval: Option<String>,
}

defaults! {
    yes: bool = true;
    broker_metrics_port: u16 = 9090_u16;
}

default_is_empty_object!(MetricsSpec);

#[cfg(test)]
mod tests {
    use super::release;

    #[test]
    fn semver_image_tag_overrides_version() {
        for (image, expected) in [
            ("rivven", "latest"),
            ("localhost:5000/rivven", "latest"),
            ("acme/rivven:0.4.0", "0.4.0"),
            ("localhost:5000/rivven:v0.4.0@sha256:ab", "v0.4.0"),
            ("acme/rivven:main", "latest"),
            ("acme/rivven:0.4.0-alpine", "latest"),
            ("acme/rivven@sha256:ab", "latest"),
        ] {
            assert_eq!(release(image, "latest"), expected, "{image}");
        }
    }
}
