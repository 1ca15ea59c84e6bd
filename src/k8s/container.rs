//! The parts of a container: variables, ports, probes and resources.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Capabilities, Container, ContainerPort, EnvVar, EnvVarSource, HTTPGetAction,
    ObjectFieldSelector, Probe, ResourceRequirements, SecretKeySelector, SecurityContext,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use crate::api::common::PullPolicy;
use crate::api::quantity::nanos;

/// Returns a container for Pod Security "restricted".
pub(crate) fn restricted(name: &str, image: &str) -> Container {
    Container {
        name: name.into(),
        image: Some(image.into()),
        security_context: Some(SecurityContext {
            allow_privilege_escalation: Some(false),
            read_only_root_filesystem: Some(true),
            capabilities: Some(Capabilities {
                add: None,
                drop: Some(vec!["ALL".into()]),
            }),
            ..Default::default()
        }),
        // Shows users the last log lines of a container that fails.
        termination_message_policy: Some("FallbackToLogsOnError".into()),
        ..Default::default()
    }
}

/// Completes a container of a `podTemplate` for Pod Security "restricted".
pub(super) fn unprivileged(mut container: Container) -> Container {
    let context = container.security_context.get_or_insert_default();
    context.allow_privilege_escalation = Some(false);
    context.capabilities.get_or_insert_default().drop = Some(vec!["ALL".into()]);
    container
}

pub(crate) fn pull_policy(policy: PullPolicy) -> String {
    String::from(match policy {
        PullPolicy::Always => "Always",
        PullPolicy::IfNotPresent => "IfNotPresent",
        PullPolicy::Never => "Never",
    })
}

pub(crate) fn env(name: &str, value: &str) -> EnvVar {
    EnvVar {
        name: name.into(),
        value: Some(value.into()),
        value_from: None,
    }
}

pub(crate) fn env_from_secret(name: &str, secret: &str, key: &str) -> EnvVar {
    let key = SecretKeySelector {
        name: secret.into(),
        key: key.into(),
        optional: None,
    };
    EnvVar {
        name: name.into(),
        value: None,
        value_from: Some(EnvVarSource {
            secret_key_ref: Some(key),
            ..Default::default()
        }),
    }
}

pub(crate) fn env_from_field(name: &str, path: &str) -> EnvVar {
    EnvVar {
        name: name.into(),
        value: None,
        value_from: Some(EnvVarSource {
            field_ref: Some(field(path)),
            ..Default::default()
        }),
    }
}

/// Selects a field of the container's pod.
pub(super) fn field(path: &str) -> ObjectFieldSelector {
    ObjectFieldSelector {
        api_version: Some("v1".into()),
        field_path: path.into(),
    }
}

pub(crate) fn port(name: &str, port: u16) -> ContainerPort {
    ContainerPort {
        name: Some(name.into()),
        container_port: port.into(),
        protocol: Some("TCP".into()),
        ..Default::default()
    }
}

pub(crate) fn http_get(path: &str, port: &str) -> HTTPGetAction {
    HTTPGetAction {
        path: Some(path.into()),
        port: IntOrString::String(port.into()),
        ..Default::default()
    }
}

/// The timing of a probe, in seconds, and the number of failures in a row that count.
#[derive(Clone, Copy)]
pub(crate) struct Timing {
    pub period: i32,
    pub timeout: i32,
    pub failures: i32,
}

impl Timing {
    pub(crate) const LIVENESS: Self = Self {
        period: 10,
        timeout: 5,
        failures: 3,
    };
    pub(crate) const READINESS: Self = Self {
        period: 5,
        timeout: 5,
        failures: 3,
    };

    pub(crate) const fn every_second(failures: i32) -> Self {
        Self {
            period: 1,
            timeout: 1,
            failures,
        }
    }

    /// Returns a probe without an action.
    pub(crate) fn probe(self) -> Probe {
        Probe {
            period_seconds: Some(self.period),
            timeout_seconds: Some(self.timeout),
            failure_threshold: Some(self.failures),
            ..Default::default()
        }
    }

    pub(crate) fn http(self, get: HTTPGetAction) -> Probe {
        Probe {
            http_get: Some(get),
            ..self.probe()
        }
    }
}

/// Returns requests or limits.
pub(crate) fn amounts(cpu: Option<&str>, memory: &str) -> BTreeMap<String, Quantity> {
    [("cpu", cpu), ("memory", Some(memory))]
        .into_iter()
        .filter_map(|(name, amount)| Some((name.into(), Quantity(amount?.into()))))
        .collect()
}

/// Returns true if the sidecars of `main` need a CPU limit. A quota that demands one of `main` demands
/// one of every container.
pub(crate) fn has_cpu_limit(main: &Container) -> bool {
    limit(main, "cpu").is_some()
}

/// Returns true if a container with these resources allows its pod the class Guaranteed.
pub(crate) fn is_guaranteed(resources: &ResourceRequirements) -> bool {
    ["cpu", "memory"].into_iter().all(|name| {
        let [request, limit] =
            [&resources.requests, &resources.limits].map(|it| nanos(&it.as_ref()?.get(name)?.0));
        limit.is_some() && request.or(limit) == limit
    })
}

pub(crate) fn limit<'a>(container: &'a Container, resource: &str) -> Option<&'a Quantity> {
    container.resources.as_ref()?.limits.as_ref()?.get(resource)
}

/// A request defaults to its limit.
pub(crate) fn request<'a>(container: &'a Container, resource: &str) -> Option<&'a Quantity> {
    let ResourceRequirements {
        requests, limits, ..
    } = container.resources.as_ref()?;
    requests
        .iter()
        .chain(limits)
        .find_map(|amounts| amounts.get(resource))
}

/// Returns the sum in billionths.
pub(crate) fn total<'a>(amounts: impl Iterator<Item = &'a Quantity>) -> i128 {
    amounts
        .filter_map(|amount| nanos(&amount.0))
        .fold(0, i128::saturating_add)
}
