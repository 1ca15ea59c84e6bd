//! Finds the container that holds up a pod, among those that a platform or a `podTemplate` has added.

use k8s_openapi::api::core::v1::{ContainerStatus, Pod};

use super::key::ObjectKey;
use super::pod::container_status;
use super::redact::sanitize;
use crate::names;

pub(super) struct Holdup {
    /// The container and its state.
    pub why: String,
    /// Otherwise it may only be slow.
    pub has_failed: bool,
}

pub(super) fn find(pod: &Pod) -> Option<Holdup> {
    let status = pod
        .status
        .as_ref()
        .filter(|_| pod.metadata.deletion_timestamp.is_none())?;
    let own = container_status(pod, names::CONTAINER)?;
    let is_running = own.state.as_ref().is_some_and(|it| it.running.is_some());
    let all = status
        .init_container_statuses
        .iter()
        .chain(&status.container_statuses)
        .flatten();
    // These have their own reports.
    let reported = [
        names::CONTAINER,
        names::PROXY_CONTAINER,
        names::TRIMMER_CONTAINER,
    ];
    all.filter(|it| !it.ready && !reported.contains(&it.name.as_str()))
        .filter_map(|it| describe(pod, it))
        // A sidecar may be waiting for a broker that is still recovering.
        .filter(|it| it.has_failed || own.ready || !is_running)
        .min_by_key(|it| !it.has_failed)
}

/// Quotes no log, because the secrets of such a container are unknown and could not be redacted.
fn describe(pod: &Pod, container: &ContainerStatus) -> Option<Holdup> {
    let ObjectKey {
        namespace,
        name: pod,
        ..
    } = ObjectKey::of_meta(&pod.metadata);
    let name = &container.name;
    let log = format!("(log: `kubectl logs -n {namespace} {pod} -c {name}`)");
    let state = container.state.as_ref()?;
    let before = container
        .last_state
        .as_ref()
        .and_then(|it| it.terminated.as_ref());
    let exit = state.terminated.as_ref().or(before);
    let (what, has_failed) = match (exit, &state.waiting) {
        // In a crash loop this stays true, whereas the state keeps changing.
        (Some(exit), _) => (
            format!("exited with code {} {log}", exit.exit_code),
            exit.exit_code != 0 || before.is_some(),
        ),
        (None, Some(waiting)) => {
            let reason = waiting
                .reason
                .as_deref()
                .filter(|it| !matches!(*it, "ContainerCreating" | "PodInitializing"))?;
            let message = waiting
                .message
                .as_ref()
                .map(|it| format!(": {}", sanitize(it, &[])));
            (
                format!("is in {reason}{}", message.unwrap_or_default()),
                true,
            )
        }
        (None, None) => (
            format!("runs, but has neither finished nor become ready {log}"),
            false,
        ),
    };
    Some(Holdup {
        why: format!("container {name} {what}"),
        has_failed,
    })
}
