//! The life of a pod: it is bound to the node, its containers run, and they stop when it is deleted.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::sync::{OnceCell, watch};

use crate::addresses::{self, Addresses};
use crate::container::Container;
use crate::volumes::{self, Folders};
use crate::{NODE, Node};

const INTERVAL: Duration = Duration::from_millis(200);

/// What the containers of a pod share.
pub(crate) struct Sandbox {
    pub(crate) node: Arc<Node>,
    pub(crate) pod: Pod,
    /// The folder with the containers' logs, and the volumes that end with the pod.
    pub(crate) home: PathBuf,
    pub(crate) addresses: Addresses,
    volumes: OnceCell<Folders>,
}

impl Sandbox {
    pub(crate) async fn volumes(&self) -> Result<&Folders> {
        let prepare = || volumes::prepare(&self.node, &self.pod, &self.home, &self.addresses);
        self.volumes.get_or_try_init(prepare).await
    }
}

/// Runs a pod until `deletion` becomes true. If its sender is dropped, the pod was deleted by force.
pub(crate) async fn run(node: Arc<Node>, pod: Pod, deletion: watch::Receiver<bool>) {
    let (namespace, name) = (pod.namespace().unwrap_or_default(), pod.name_any());
    let folder = format!("pods/{name}-{}", pod.uid().unwrap_or_default());
    let sandbox = Sandbox {
        home: std::env::current_dir().unwrap_or_default().join(folder),
        addresses: Addresses::new(Path::new(addresses::FOLDER), &namespace, &name),
        volumes: OnceCell::new(),
        node,
        pod,
    };
    if let Err(error) = run_in(&sandbox, &deletion).await {
        eprintln!("pod {name}: {error:#}");
    }
}

async fn run_in(sandbox: &Sandbox, deletion: &watch::Receiver<bool>) -> Result<()> {
    let (pod, params) = (&sandbox.pod, PatchParams::default());
    let (pods, name) = (sandbox.node.api::<Pod>(pod), pod.name_any());
    let spec = pod.spec.as_ref().context("a pod without a spec")?;
    fs::create_dir_all(&sandbox.home)?;
    if spec.node_name.is_none() {
        let binding = json!({ "metadata": { "name": name }, "target": { "name": NODE } });
        pods.create_subresource::<_, Value>("binding", &name, &PostParams::default(), &binding)
            .await?;
    }

    let (mut containers, mut reported) = (Containers::new(spec), Value::Null);
    let grace = spec.termination_grace_period_seconds.unwrap_or_default();
    let mut kill_at = None;
    while kill_at.is_none() || containers.all().any(|it| it.is_running()) {
        tokio::time::sleep(INTERVAL).await;
        if deletion.has_changed().is_err() {
            return Ok(());
        }
        volumes::refresh(&sandbox.node, pod, &sandbox.home).await?;
        match kill_at {
            None if !*deletion.borrow() => containers.start(sandbox).await,
            None => {
                containers.all().for_each(|it| it.signal(Signal::TERM));
                kill_at = Some(Instant::now() + Duration::from_secs(grace.try_into()?));
            }
            Some(time) if time < Instant::now() => {
                containers.all().for_each(|it| it.signal(Signal::KILL));
            }
            Some(_) => {}
        }
        for container in containers.all() {
            container.observe(sandbox).await;
        }
        let status = containers.status();
        // With the uid, the API server refuses to give this status to a successor of the same name.
        let patch = Patch::Merge(json!({ "metadata": { "uid": pod.uid() }, "status": status }));
        if status != reported && pods.patch_status(&name, &params, &patch).await.is_ok() {
            reported = status;
        }
    }

    let now = DeleteParams::default().grace_period(0);
    let only_this = Preconditions {
        uid: pod.uid(),
        resource_version: None,
    };
    pods.delete(&name, &now.preconditions(only_this)).await?;
    Ok(fs::remove_dir_all(&sandbox.home)?)
}

struct Containers {
    init: Vec<Container>,
    main: Vec<Container>,
    /// Whether a container that exits is started again. The pods of Jobs are not.
    restarts: bool,
    started_at: Timestamp,
    /// Whether the pod is ready, and since when.
    readiness: (bool, Timestamp),
}

impl Containers {
    fn new(spec: &PodSpec) -> Self {
        Self {
            init: spec
                .init_containers
                .iter()
                .flatten()
                .map(Container::new)
                .collect(),
            main: spec.containers.iter().map(Container::new).collect(),
            restarts: spec.restart_policy.as_deref() == Some("Always"),
            started_at: Timestamp::now(),
            readiness: (false, Timestamp::now()),
        }
    }

    fn all(&mut self) -> impl Iterator<Item = &mut Container> {
        self.init.iter_mut().chain(&mut self.main)
    }

    /// Starts the first init container that has not succeeded, or else the other containers.
    async fn start(&mut self, sandbox: &Sandbox) {
        let due = match self.init.iter().position(|it| it.exit_code() != Some(0)) {
            Some(next) => &mut self.init[next..=next],
            None => &mut self.main,
        };
        for container in due {
            if self.restarts || container.exit_code().is_none() {
                container.start(sandbox).await;
            }
        }
    }

    fn status(&mut self) -> Value {
        let is_ready = self.main.iter().all(|it| it.is_ready);
        if is_ready != self.readiness.0 {
            self.readiness = (is_ready, Timestamp::now());
        }
        let has_succeeded = |it: &Container| it.exit_code() == Some(0);
        let has_failed = |it: &mut Container| it.exit_code().is_some_and(|code| code != 0);
        let is_initialized = self.init.iter().all(has_succeeded);
        let phase = if !self.restarts && self.all().any(has_failed) {
            "Failed"
        } else if !self.restarts && self.main.iter().all(has_succeeded) {
            "Succeeded"
        } else if is_initialized {
            "Running"
        } else {
            "Pending"
        };
        let condition = |name: &str, holds: bool, since: Timestamp| json!({ "type": name, "status": if holds { "True" } else { "False" }, "lastTransitionTime": since });
        json!({
            "phase": phase,
            "podIP": "127.0.0.1",
            "startTime": self.started_at,
            "conditions": [
                condition("PodScheduled", true, self.started_at),
                condition("Initialized", is_initialized, self.started_at),
                condition("ContainersReady", is_ready, self.readiness.1),
                condition("Ready", is_ready, self.readiness.1),
            ],
            "initContainerStatuses": self.init.iter().map(Container::status).collect::<Vec<_>>(),
            "containerStatuses": self.main.iter().map(Container::status).collect::<Vec<_>>(),
        })
    }
}
