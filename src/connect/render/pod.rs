//! The pod of a worker.

use k8s_openapi::api::core::v1::{Container, PodSpec, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use rivven_contract::shell;
use rivven_fsm::connect::is_job;

use super::input::{CONFIG_DIR, File, Input, TLS_DIR, ports};
use super::tls::WorkerTls;
use super::webhook;
use crate::annotations::{self, Annotations};
use crate::api::common::reference;
use crate::api::connect::bundled_image;
use crate::k8s::container::{self, Timing};
use crate::k8s::pod_spec::{self, Template, non_empty, push};
use crate::k8s::{metadata, volume};
use crate::names;

/// Where the operator's image and the worker's own have the program.
const WORKER: &str = "/rivven-worker";
const CONFIG_VOLUME: &str = "config";

/// Returns the command that lets a CDC source start over. It must run in the worker's container, which
/// has the configuration and its variables.
pub(crate) fn start_over_command(namespace: &str, pod: &str, source: &str) -> String {
    format!(
        "kubectl exec -n {namespace} {pod} -c {} -- {WORKER} -c {CONFIG_DIR}/connect.yaml start-over {}",
        names::CONTAINER,
        shell::last_argument(source)
    )
}

/// A worker exits immediately on SIGTERM. Records that it has not committed are consumed again.
const GRACE_SECONDS: i64 = 10;

/// Renders a worker's pod template, annotated with its own hash to identify up-to-date pods.
pub(super) fn template(
    input: &Input<'_>,
    index: u32,
    file: &File,
    tls: Option<&WorkerTls>,
) -> Template {
    let spec = input.spec;
    let selector = names::connect_selector(input.name);
    let spread = pod_spec::spread(&spec.topology_spread_constraints, &selector);
    let mut pod = Template::new(
        pod_metadata(input, index),
        main_container(input, index, file),
        PodSpec {
            // The worker ignores SIGTERM only if it is PID 1 (observed on 0.0.22).
            share_process_namespace: Some(true),
            termination_grace_period_seconds: Some(GRACE_SECONDS),
            security_context: Some(pod_spec::security_context(&spec.security_context)),
            restart_policy: is_job(index).then(|| "OnFailure".into()),
            image_pull_secrets: non_empty(&spec.image_pull_secrets),
            tolerations: non_empty(&spec.tolerations),
            node_selector: non_empty(&spec.node_selector),
            priority_class_name: spec.priority_class_name.clone(),
            service_account_name: spec.service_account_name.clone(),
            topology_spread_constraints: non_empty(&spread),
            affinity: spec.affinity.clone(),
            ..Default::default()
        },
    );
    let config = names::connect_config(input.name);
    let only = Some(vec![volume::item(&file.key(index), "connect.yaml")]);
    pod.mount(CONFIG_DIR, volume::config_map(CONFIG_VOLUME, &config, only));
    if let Some(tls) = tls {
        pod.mount(TLS_DIR, tls.volume(input.name));
    }
    if let Some(hash) = input.secrets.get(&index) {
        pod.annotate(annotations::SECRETS, hash);
    }
    if let Some(value) = input.restarted_at {
        pod.annotate(annotations::RESTARTED_AT, value);
    }
    if let Some(image) = bundled_image(&spec.image) {
        pod.main.image = Some(image.into());
        pod.main.command = Some(vec![WORKER.into()]);
        pod.annotate(annotations::BUNDLED_WORKER, &true);
    }
    pod.extend(spec.pod_template.as_ref());
    pod.annotate(annotations::TEMPLATE, &pod.hash());
    pod
}

/// Returns the key of the file that a worker's pod mounts from the ConfigMap.
pub(crate) fn mounted_file(template: &PodTemplateSpec) -> Option<&String> {
    let volumes = template.spec.as_ref()?.volumes.as_ref()?;
    let volume = volumes.iter().find(|it| it.name == CONFIG_VOLUME)?;
    Some(&volume.config_map.as_ref()?.items.as_ref()?.first()?.key)
}

fn pod_metadata(input: &Input<'_>, index: u32) -> ObjectMeta {
    let (spec, inherited) = (input.spec, &input.spec.inherited_metadata);
    let mut labels = metadata::of_pods(&inherited.labels, &spec.pod_labels);
    labels.extend(names::connect_labels(input.name));
    labels.insert(names::WORKER.to_owned(), index.to_string());
    let runs = input.runs.get(&index).into_iter().flatten();
    let runs: Vec<String> = runs.map(ToString::to_string).collect();
    let mut annotations = metadata::of_pods(&inherited.annotations, &spec.pod_annotations);
    annotations.store(annotations::CONNECTORS, &runs.join(","));
    ObjectMeta {
        labels: Some(labels),
        annotations: Some(annotations),
        ..Default::default()
    }
}

fn main_container(input: &Input<'_>, index: u32, file: &File) -> Container {
    let (spec, secret) = (input.spec, names::worker(input.name, index));
    let from_secret = |name: &String| container::env_from_secret(name, &secret, name);
    let mut variables = vec![container::env("NO_COLOR", "1")];
    variables.extend(file.variables.keys().map(from_secret));
    variables.extend_from_slice(&spec.env);
    let config = format!("{CONFIG_DIR}/connect.yaml");
    let mut worker = Container {
        image_pull_policy: spec.image_pull_policy.map(container::pull_policy),
        args: Some(vec!["--config".into(), config, "run".into()]),
        env: Some(variables),
        resources: spec.resources.clone(),
        ..container::restricted(names::CONTAINER, &reference(&spec.image, &spec.version))
    };
    let mut ports = ports(spec);
    ports.extend(webhook::ports(spec, |it| {
        input.runs_source(index, &it.name)
    }));
    for (name, port) in ports {
        push(&mut worker.ports, container::port(&name, port));
    }
    if spec.settings.health.enabled {
        // `/health` and `/ready` always return 503 (observed on 0.0.22). And a webhook source must
        // stay an endpoint while the broker is unavailable, to tell its senders when to retry.
        let live = || container::http_get("/live", "health");
        worker.startup_probe = Some(Timing::every_second(60).http(live()));
        worker.liveness_probe = Some(Timing::LIVENESS.http(live()));
        worker.readiness_probe = Some(Timing::READINESS.http(live()));
    }
    worker
}
