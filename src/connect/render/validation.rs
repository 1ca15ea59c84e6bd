//! The Job in which the bundled worker validates connectors. It connects to nothing.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::EnvVar;
use serde_json::Value;

use crate::annotations;
use crate::api::RivvenConnectSpec;
use crate::k8s::container;
use crate::k8s::key::ObjectKey;
use crate::k8s::metadata::{Owner, hash};
use crate::k8s::pod_spec::Template;
use crate::names;
use crate::shared::pod_check::{Change, job_of};

const CONFIG: &str = "RIVVEN_CONFIG";
/// Linux starts no program with a variable of more than 128 KiB.
const MAX_CONFIG_BYTES: usize = 127 << 10;

/// The values of the file's placeholders. They come straight from the user's Secrets, because the Secrets
/// of the workers must keep the accepted ones.
#[derive(Default)]
pub(crate) struct Variables {
    pub references: Vec<EnvVar>,
    /// The version of each Secret. A new one replaces the Job.
    pub versions: BTreeMap<String, String>,
}

/// `worker` is the pod of a worker without connectors. `None`: the file is too large.
pub(crate) fn job(
    key: ObjectKey<'_>,
    spec: &RivvenConnectSpec,
    worker: &Template,
    file: &str,
    variables: Variables,
) -> Option<Value> {
    if file.len() > MAX_CONFIG_BYTES {
        return None;
    }
    let owner = Owner::of("RivvenConnect", key, &spec.inherited_metadata);
    let labels = names::connect_check_labels(key.name);
    let mut pod = Change {
        before: worker,
        after: worker,
    }
    .pod(&owner, &labels, [0, 0]);
    pod.prefer_node_of(names::connect_selector(key.name));
    pod.spec.containers.clear();
    (pod.spec.volumes, pod.main.volume_mounts) = (None, None);
    let config = format!("env:{CONFIG}");
    let args = [
        "--config",
        &config,
        "validate",
        "--plain-variables",
        "--result",
        "/dev/termination-log",
    ];
    pod.main.args = Some(args.map(str::to_owned).into());
    let mut env = worker.main.env.clone().unwrap_or_default();
    env.extend(variables.references);
    env.push(container::env(CONFIG, file));
    pod.main.env = Some(env);
    let versions: Vec<_> = variables.versions.values().map(String::as_bytes).collect();
    pod.annotate(annotations::SECRETS, &hash(&versions));
    Some(job_of(
        &pod,
        &owner,
        &names::connect_validation(key.name),
        &labels,
    ))
}
