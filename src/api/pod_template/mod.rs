//! `podTemplate`: what an owner adds to the pods of a cluster, a connect, a backup or a restore.
//!
//! Its schema accepts any object. That of a pod would not fit into the chart, and the API server would
//! drop the fields that it lacks, where the operator refuses them by name.

mod paths;

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Container, PodSpec};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::names;

/// Two copies of a spec are stored in annotations, which share 256 KiB.
const MAX_BYTES: usize = 32 << 10;
/// Anywhere else, a mount in the operator's container could hide its data, its settings or its program.
const MOUNT_ROOTS: [&str; 2] = ["/mnt/", "/var/run/secrets/"];

/// Additions to pods.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PodTemplate(
    #[schemars(schema_with = "super::connectors::free_form")] Map<String, Value>,
);

impl PodTemplate {
    /// Returns what it adds. One that cannot be parsed adds nothing.
    pub(crate) fn additions(&self) -> PodSpec {
        self.parse().unwrap_or_default()
    }

    pub(crate) fn problems(&self) -> Vec<String> {
        let problems = match self.parse() {
            Ok(spec) => root_users(&spec),
            Err(problems) => problems,
        };
        problems
            .iter()
            .map(|it| format!("podTemplate.{it}"))
            .collect()
    }

    fn parse(&self) -> Result<PodSpec, Vec<String>> {
        let given = json!(self.0);
        if given.to_string().len() > MAX_BYTES {
            return Err(vec![format!(
                "spec: has more than {} KiB; move scripts to a ConfigMap",
                MAX_BYTES >> 10
            )]);
        }
        let spec: Option<PodSpec> = serde_path_to_error::deserialize(&given["spec"])
            .map_err(|error| vec![format!("spec.{}: {}", error.path(), error.inner())])?;
        let spec = spec.unwrap_or_default();
        let mut problems = paths::problems(&given, &json!({ "spec": spec }));
        problems.extend(name_problems(&spec));
        if problems.is_empty() {
            Ok(spec)
        } else {
            Err(problems)
        }
    }
}

/// Returns the init containers and the containers of a pod.
pub(crate) fn containers(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.init_containers
        .iter()
        .flatten()
        .chain(&spec.containers)
}

/// This is no part of parsing, because a stored accepted spec can have it, and its pods must render as before.
fn root_users(spec: &PodSpec) -> Vec<String> {
    containers_by_list(spec)
        .filter(|(_, it)| it.security_context.as_ref().and_then(|it| it.run_as_user) == Some(0))
        .map(|(list, it)| {
            format!(
                "spec.{list}[{}].securityContext.runAsUser: must not be 0",
                it.name
            )
        })
        .collect()
}

fn containers_by_list(spec: &PodSpec) -> impl Iterator<Item = (&str, &Container)> {
    let init = spec.init_containers.iter().flatten();
    init.map(|it| ("initContainers", it))
        .chain(spec.containers.iter().map(|it| ("containers", it)))
}

/// Lists are merged by name, so an entry with a name of the operator's would change that one.
fn name_problems(spec: &PodSpec) -> Vec<String> {
    let mut problems = Vec::new();
    let mut volumes = BTreeSet::new();
    for volume in spec.volumes.iter().flatten() {
        let name = volume.name.as_str();
        if names::VOLUMES.contains(&name) || !volumes.insert(name) {
            problems.push(format!(
                "spec.volumes[{name}]: the operator or another entry uses this name; choose another"
            ));
        }
    }
    let mut seen = BTreeSet::new();
    for (list, container) in containers_by_list(spec) {
        let name = container.name.as_str();
        let path = format!("spec.{list}[{name}]");
        let is_own = (list, name) == ("containers", names::CONTAINER);
        if !seen.insert(name) || !is_own && names::CONTAINERS.contains(&name) {
            problems.push(format!(
                "{path}: the operator or another entry uses this name; choose another"
            ));
        } else if !is_own && (name.is_empty() || container.image.is_none()) {
            problems.push(format!(
                "{path}: needs a name and an image; the operator's container is named {}",
                names::CONTAINER
            ));
        }
        for mount in container.volume_mounts.iter().flatten() {
            let path = format!("{path}.volumeMounts[{}]", mount.name);
            let at = &mount.mount_path;
            if !volumes.contains(mount.name.as_str()) {
                problems.push(format!(
                    "{path}: only the volumes of podTemplate can be mounted"
                ));
            } else if is_own
                && (at.contains("..") || !MOUNT_ROOTS.iter().any(|it| at.starts_with(it)))
            {
                problems.push(format!(
                    "{path}.mountPath: must be below {}",
                    MOUNT_ROOTS.join(" or ")
                ));
            }
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    fn template(spec: &Value) -> PodTemplate {
        serde_json::from_value(json!({ "spec": spec })).unwrap()
    }

    fn sidecar(field: &str, value: &Value) -> Value {
        json!({ "containers": [{ "name": "a", "image": "i", field: value }], "volumes": [{ "name": "v" }] })
    }

    #[track_caller]
    fn assert_refused(spec: &Value, path: &str) {
        let problems = template(spec).problems();
        let start = format!("podTemplate.spec.{path}: ");
        assert!(
            matches!(&problems[..], [it] if it.starts_with(&start)),
            "{path}: {problems:?}"
        );
        assert_eq!(template(spec).additions(), PodSpec::default());
    }

    #[test]
    fn nothing_that_the_operator_renders_can_be_changed() {
        let own = |field: &str, value| json!({ "containers": [{ "name": "rivven", field: value }], "volumes": [{ "name": "v" }] });
        let mount = |path| own("volumeMounts", json!([{ "name": "v", "mountPath": path }]));
        for (spec, path) in [
            (
                own("env", json!([{ "name": "RIVVEN_BIND" }])),
                "containers[rivven].env",
            ),
            (own("image", json!("i")), "containers[rivven].image"),
            (own("$patch", json!("delete")), "containers[rivven].$patch"),
            (
                mount("/data/topics"),
                "containers[rivven].volumeMounts[v].mountPath",
            ),
            (
                mount("/mnt/../data"),
                "containers[rivven].volumeMounts[v].mountPath",
            ),
            (
                json!({ "containers": [{ "name": "tls-proxy", "image": "i" }] }),
                "containers[tls-proxy]",
            ),
            (
                json!({ "initContainers": [{ "name": "rivven", "image": "i" }] }),
                "initContainers[rivven]",
            ),
            (
                json!({ "volumes": [{ "name": "data", "emptyDir": {} }] }),
                "volumes[data]",
            ),
            (
                json!({ "securityContext": { "runAsUser": 0 } }),
                "securityContext",
            ),
            (
                json!({ "automountServiceAccountToken": true }),
                "automountServiceAccountToken",
            ),
        ] {
            assert_refused(&spec, path);
        }
    }

    #[test]
    fn no_addition_reaches_the_node_or_the_volumes_of_the_operator() {
        for field in ["hostNetwork", "hostPID", "hostIPC", "shareProcessNamespace"] {
            assert_refused(&json!({ field: true }), field);
        }
        for (field, value, rest) in [
            ("hostPath", json!({ "path": "/" }), ""),
            (
                "persistentVolumeClaim",
                json!({ "claimName": "data-rivven-x-0" }),
                "",
            ),
            (
                "secret",
                json!({ "secretName": "rivven-x-auth" }),
                ".secretName",
            ),
            (
                "projected",
                json!({ "sources": [{ "secret": { "name": "rivven-x-access" } }] }),
                ".sources[0].secret.name",
            ),
        ] {
            assert_refused(
                &json!({ "volumes": [{ "name": "v", field: value }] }),
                &format!("volumes[v].{field}{rest}"),
            );
        }
        for (field, value, rest) in [
            (
                "volumeMounts",
                json!([{ "name": "data", "mountPath": "/d" }]),
                "[data]",
            ),
            (
                "volumeDevices",
                json!([{ "name": "data", "devicePath": "/d" }]),
                "",
            ),
            (
                "envFrom",
                json!([{ "secretRef": { "name": "rivven-connect-p" } }]),
                "[0].secretRef.name",
            ),
            (
                "ports",
                json!([{ "containerPort": 1, "hostPort": 1 }]),
                "[0].hostPort",
            ),
            (
                "livenessProbe",
                json!({ "tcpSocket": { "port": 1, "host": "h" } }),
                ".tcpSocket.host",
            ),
            (
                "securityContext",
                json!({ "privileged": true }),
                ".privileged",
            ),
            (
                "securityContext",
                json!({ "allowPrivilegeEscalation": true }),
                ".allowPrivilegeEscalation",
            ),
            (
                "securityContext",
                json!({ "runAsNonRoot": false }),
                ".runAsNonRoot",
            ),
            (
                "securityContext",
                json!({ "capabilities": { "add": ["NET_ADMIN"] } }),
                ".capabilities.add",
            ),
            (
                "securityContext",
                json!({ "seccompProfile": { "type": "Unconfined" } }),
                ".seccompProfile.type",
            ),
        ] {
            assert_refused(
                &sidecar(field, &value),
                &format!("containers[a].{field}{rest}"),
            );
        }
    }

    #[test]
    fn root_is_refused_but_still_rendered_if_it_was_accepted() {
        let root = template(&sidecar("securityContext", &json!({ "runAsUser": 0 })));
        assert_eq!(
            root.problems(),
            ["podTemplate.spec.containers[a].securityContext.runAsUser: must not be 0"]
        );
        assert_eq!(root.additions().containers.len(), 1);
    }

    #[test]
    fn a_secret_is_refused_for_its_name() {
        let spec = sidecar(
            "envFrom",
            &json!([{ "secretRef": { "name": "rivven-logs-auth" } }]),
        );
        assert!(template(&spec).problems()[0].contains("is reserved"));
    }

    #[test]
    fn a_typing_error_is_named() {
        assert_refused(
            &sidecar("resources", &json!({ "limit": {} })),
            "containers[a].resources.limit",
        );
        assert_refused(&sidecar("args", &json!("run")), "containers[0].args");
        assert_refused(
            &json!({ "containers": [{ "name": "broker" }] }),
            "containers[broker]",
        );
        let usual = sidecar(
            "resources",
            &json!({ "limits": { "cpu": 1, "memory": "1Gi" } }),
        );
        assert_eq!(template(&usual).problems(), [""; 0]);
    }
}
