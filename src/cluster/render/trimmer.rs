//! The containers that keep the write-ahead log of a released broker empty, and check its volume.
//!
//! | The spec | CPU of the init container `check-volume` |
//! |---|---|
//! | `sidecars.walTrimmer.resources` is set | the values in that field |
//! | the broker has no CPU limit | no limit |
//! | broker and proxy have CPU limits | the proxy's request and limit. The check and the proxy never run together, so this needs no extra quota |
//! | only the broker has a CPU limit | 50m |
//!
//! A low CPU limit slows the check, and so prolongs every broker restart.

use k8s_openapi::api::core::v1::{
    Container, EmptyDirVolumeSource, ResourceRequirements, Volume, VolumeMount,
};
use rivven_fsm::cluster::Object;

use super::objects::Objects;
use super::pod::{CONFIG_DIR, DATA_DIR};
use crate::api::RivvenClusterSpec;
use crate::k8s::container::{self, amounts, has_cpu_limit};
use crate::k8s::pod_spec::{Template, push};
use crate::k8s::volume;
use crate::names;
use crate::shared::archive_job::RESULT;

const WAL_DIR: &str = "/wal";
const LAUNCHER_DIR: &str = "/rivven-launcher";
pub(crate) const LAUNCHER: &str = "/rivven-launcher/launcher";
/// The entry point of the published image.
const BROKER: &str = "/app";

/// Adds the container to a pod template. It comes last and is no init container, so that the broker
/// starts even if this image cannot be pulled. It mounts only the log's folder, and no records.
pub(crate) fn add(pod: &mut Template, spec: &RivvenClusterSpec, image: &str) {
    pod.spec.containers.push(Container {
        args: Some(vec![format!("--dir={WAL_DIR}")]),
        volume_mounts: Some(vec![VolumeMount {
            sub_path: Some("wal".into()),
            ..volume::mount("data", WAL_DIR)
        }]),
        ..program(names::TRIMMER_CONTAINER, &pod.main, spec, image)
    });
}

/// Adds the init container that checks the volume. The kubelet runs it again after its node reboots.
pub(crate) fn add_check(pod: &mut Template, spec: &RivvenClusterSpec, image: &str) {
    let check = Container {
        args: Some(vec![
            "check".into(),
            format!("--data-dir={DATA_DIR}"),
            format!("--result={RESULT}"),
        ]),
        // After a power cut, the registry may be down too.
        image_pull_policy: Some("IfNotPresent".into()),
        volume_mounts: Some(vec![volume::mount("data", DATA_DIR)]),
        ..program(names::CHECK_CONTAINER, &pod.main, spec, image)
    };
    push(&mut pod.spec.init_containers, check);
}

/// Gives the check the proxy's CPU, if both have a limit. The broker is down during the check, and the
/// trimmer's limit would let it run for only a twentieth of the time.
///
/// The two never run together, so the pod needs no more of its node or of a quota. The broker's own CPU
/// would not do, because that can change without a restart.
pub(crate) fn raise_cpu_of_check(pod: &mut Template) {
    let mut sidecars = pod.spec.containers.iter();
    if let Some(proxy) = sidecars.find(|it| it.name == names::PROXY_CONTAINER)
        && let Some(request) = container::request(proxy, "cpu")
        && let Some(limit) = container::limit(proxy, "cpu")
        && let Some(check) = pod.spec.init_containers.iter_mut().flatten().next()
        && has_cpu_limit(check)
    {
        let resources = check.resources.get_or_insert_default();
        for (amounts, cpu) in [
            (&mut resources.requests, request),
            (&mut resources.limits, limit),
        ] {
            amounts
                .get_or_insert_default()
                .insert("cpu".into(), cpu.clone());
        }
    }
}

/// Makes the check compare the segments with the limit of open files. `launches`: it also copies its
/// program to the broker's container, which starts through it.
pub(crate) fn count_files(pod: &mut Template, launches: bool) {
    let Some(check) = pod.spec.init_containers.iter_mut().flatten().next() else {
        return;
    };
    push(&mut check.env, container::env("RIVVEN_COUNT_FILES", "true"));
    if launches {
        push(&mut check.env, container::env("RIVVEN_LAUNCHER", LAUNCHER));
        push(
            &mut check.volume_mounts,
            volume::mount("launcher", LAUNCHER_DIR),
        );
        // In memory, the copy would count against the small limit of the check.
        let folder = Volume {
            name: "launcher".into(),
            empty_dir: Some(EmptyDirVolumeSource::default()),
            ..Default::default()
        };
        pod.mount(LAUNCHER_DIR, folder);
        pod.main.command = Some([LAUNCHER, "launch", BROKER].map(str::to_owned).into());
    }
}

/// Tells the check, and the launcher if the pod `launches` through one, where to read whether the volume must have
/// records. That is in the ConfigMap, because a change of the template would restart the broker.
pub(crate) fn guard_against_blank_volume(pod: &mut Template, launches: bool) {
    let Some(check) = pod.spec.init_containers.iter_mut().flatten().next() else {
        return;
    };
    let file = format!("{CONFIG_DIR}/{}", names::EXPECTS_RECORDS_KEY);
    let variable = container::env("RIVVEN_EXPECTS_RECORDS_FILE", &file);
    push(&mut check.env, variable.clone());
    push(
        &mut check.volume_mounts,
        volume::read_only("config", CONFIG_DIR),
    );
    // The check does not run when only the broker's container restarts.
    if launches {
        push(&mut pod.main.env, variable);
    }
}

/// Cluster Autoscaler keeps the node of a pod with an `emptyDir` on disk, unless this annotation lists it.
pub(crate) fn mark_launcher_as_disposable(pod: &mut Template) {
    let annotations = pod.metadata.annotations.get_or_insert_default();
    annotations
        .entry("cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes".to_owned())
        .and_modify(|of_owner| of_owner.push_str(",launcher"))
        .or_insert_with(|| "launcher".to_owned());
}

fn program(name: &str, broker: &Container, spec: &RivvenClusterSpec, image: &str) -> Container {
    // A limit equals the request, so that a pod of the class Guaranteed stays one.
    let cpu_limit = has_cpu_limit(broker).then_some("50m");
    let default = ResourceRequirements {
        requests: Some(amounts(cpu_limit.or(Some("10m")), "32Mi")),
        limits: Some(amounts(cpu_limit, "32Mi")),
        claims: None,
    };
    Container {
        command: Some(vec!["/rivven-wal-trimmer".into()]),
        resources: Some(spec.trimmer_resources().cloned().unwrap_or(default)),
        ..container::restricted(name, image)
    }
}

/// Lets clients reach the broker while its pod is not ready because of this container. There is no
/// other broker to send them to, and one that does not serve refuses the connection itself.
pub(crate) fn publish_unready_pod(objects: &mut Objects) {
    for (object, service) in &mut objects.services {
        if let (Object::ClientService | Object::ExternalService(0), Some(spec)) =
            (object, &mut service.spec)
        {
            spec.publish_not_ready_addresses = Some(true);
        }
    }
}
