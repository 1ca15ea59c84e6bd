//! The container that terminates TLS and checks logins for a broker that cannot. It takes over the pod's
//! ports, and the broker listens on loopback only.

use k8s_openapi::api::core::v1::{Container, Probe, ResourceRequirements, VolumeMount};
use rivven_fsm::change::{Feature, Generation};

use super::input::Input;
use crate::annotations;
use crate::api::{RivvenClusterSpec, TlsSpec};
use crate::k8s::container::{self, Timing, amounts, has_cpu_limit, http_get, is_guaranteed, port};
use crate::k8s::pod_spec::{Template, push};
use crate::k8s::volume;
use crate::names;

/// The broker's own ports, on loopback.
pub(super) const BROKER_CLIENT_PORT: u16 = 19292;
pub(super) const BROKER_API_PORT: u16 = 19090;
/// The image until [`set_image`] names the one of this installation. It does not follow our version, because
/// a released template must never change.
const IMAGE: &str = "localhost/rivven-operator:0.1.0";
const CERTIFICATE_DIR: &str = "/etc/rivven-tls";
const CLIENT_CA_DIR: &str = "/etc/rivven-client-ca";
const ACCESS_DIR: &str = "/etc/rivven-access";
const LIMITS_DIR: &str = "/etc/rivven-limits";
const DATA_DIR: &str = "/var/lib/rivven-proxy";
/// The mount path of the broker's whole volume.
const VOLUME_DIR: &str = "/var/lib/rivven";
const STATE_DIR: &str = "/run/rivven-proxy";

/// Adds the proxy to a pod. The kubelet keeps the mounted Secrets up to date, so certificates are
/// renewed even while the operator is down.
///
/// The annotations tell clients what the running proxy asks of them.
pub(super) fn add(pod: &mut Template, generation: Generation, input: &Input<'_>) {
    let tls = input.spec.tls.resolved(input.name);
    let mut proxy = sidecar(&pod.main, input);
    let args = proxy.args.insert(arguments(generation, input));
    let mut volumes = Vec::new();
    if tls.enabled {
        let secret = tls.cert_secret_name.as_deref().unwrap_or_default();
        volumes.push((CERTIFICATE_DIR, volume::private_secret("tls", secret, None)));
        pod.annotate(TlsSpec::OF_PROXY, &tls);
    }
    volumes.push((STATE_DIR, volume::in_memory("tls-state")));
    if input.proxy_checks_logins() {
        // The Secret's other keys have passwords.
        let only = Some(volume::items(&[names::ACCESS_KEY]));
        let secret = names::access_secret(input.name);
        volumes.push((ACCESS_DIR, volume::private_secret("access", &secret, only)));
        args.push(format!("--access={ACCESS_DIR}/{}", names::ACCESS_KEY));
        push(&mut proxy.env, input.token_variable());
        pod.annotate(annotations::LOGINS, "true");
    }
    if has_workarounds(generation, input) {
        pod.annotate(annotations::WORKAROUNDS, &true);
        if generation.has(Feature::DiskGuard) {
            pod.annotate(annotations::DISK_GUARD, &true);
        }
        // Its journal of aborted transactions must live as long as their records. No topic begins with a dot.
        let mut data_dir = DATA_DIR.to_owned();
        if generation.has(Feature::Launcher) {
            // It looks for the folders of topics beside its own.
            push(
                &mut proxy.volume_mounts,
                volume::read_only("data", VOLUME_DIR),
            );
            data_dir = format!("{VOLUME_DIR}/.proxy");
        }
        args.push(format!("--data-dir={data_dir}"));
        push(
            &mut proxy.volume_mounts,
            VolumeMount {
                sub_path: Some(".proxy".into()),
                ..volume::mount("data", &data_dir)
            },
        );
        if generation.has(Feature::CompactionGuard) {
            pod.annotate(annotations::COMPACTION_GUARD, &true);
            volumes.push((LIMITS_DIR, volume::memory_limit("rivven-limits", "memory")));
            // This is no flag, so that an older image still starts.
            let limit = container::env("RIVVEN_MEMORY_LIMIT_FILE", &format!("{LIMITS_DIR}/memory"));
            push(&mut proxy.env, limit);
            // The trimmer mounts only this folder, and reads the proxy's measurements from it.
            let wal = VolumeMount {
                sub_path: Some("wal".into()),
                ..volume::mount("data", &format!("{VOLUME_DIR}/wal"))
            };
            push(&mut proxy.volume_mounts, wal);
        }
    }
    let sidecars = input.spec.sidecars.as_ref();
    if sidecars.is_some_and(|it| it.proxy_refuses_transactions) {
        args.push("--refuse-transactions".into());
    }
    // The producers of an older cluster may exceed limits that were never enforced.
    let has_limits_by_default = input.has_new_defaults && has_workarounds(generation, input);
    if has_limits_by_default || sidecars.is_some_and(|it| it.proxy_enforces_max_message_bytes) {
        args.push("--enforce-max-message-bytes".into());
        pod.annotate(annotations::MESSAGE_LIMITS, &true);
    }
    if let Some(secret) = &tls.client_ca_secret_name {
        // The Secret of a CA often holds its private key too.
        let only = Some(volume::items(&["ca.crt"]));
        volumes.push((CLIENT_CA_DIR, volume::secret("client-ca", secret, only)));
        args.push(format!("--client-ca={CLIENT_CA_DIR}/ca.crt"));
    }
    for (path, volume) in volumes {
        push(&mut proxy.volume_mounts, volume::mount(&volume.name, path));
        push(&mut pod.spec.volumes, volume);
    }
    pod.spec.containers.push(proxy);
}

/// Sets the image of the proxy, if the pod has one.
pub(crate) fn set_image(pod: &mut Template, image: &str) {
    let mut sidecars = pod.spec.containers.iter_mut();
    if let Some(proxy) = sidecars.find(|it| it.name == names::PROXY_CONTAINER) {
        proxy.image = Some(image.into());
    }
}

/// Changes a spec so that it renders the proxy that nobody asked for.
pub(crate) fn request_by_default(spec: &mut RivvenClusterSpec) {
    let sidecars = spec.sidecars.get_or_insert_default();
    sidecars.proxy_enabled = true;
    if spec.resources.as_ref().is_some_and(is_guaranteed) {
        let both = Some(amounts(Some("250m"), "256Mi"));
        sidecars
            .tls_proxy
            .get_or_insert_default()
            .resources
            .get_or_insert(ResourceRequirements {
                requests: both.clone(),
                limits: both,
                claims: None,
            });
    }
}

fn has_workarounds(generation: Generation, input: &Input<'_>) -> bool {
    generation.has(Feature::Workarounds) && input.spec.proxy_can_protect(input.capabilities)
}

fn arguments(generation: Generation, input: &Input<'_>) -> Vec<String> {
    let (spec, any, tls) = (input.spec, input.any_address(), input.spec.tls.enabled);
    let host = names::host(input.name, input.namespace, 0, input.domain);
    let mut all = vec![
        format!("--listen={any}:{}", names::CLIENT_PORT),
        format!("--broker=127.0.0.1:{BROKER_CLIENT_PORT}"),
        format!("--http-listen={any}:{}", names::API_PORT),
        format!("--broker-http=127.0.0.1:{BROKER_API_PORT}"),
    ];
    all.extend(tls.then(|| format!("--certificate-dir={CERTIFICATE_DIR}")));
    all.push(format!("--state-dir={STATE_DIR}"));
    all.extend(tls.then(|| format!("--server-name={host}")));
    all.push(format!(
        "--max-connections-per-ip={}",
        spec.config.max_connections_per_ip
    ));
    let is_due = generation.has(Feature::ProducerIds) || spec.requests_proxy();
    if is_due && spec.proxy_can_inspect(input.capabilities) || has_workarounds(generation, input) {
        all.extend([
            "--inspect".to_owned(),
            format!("--max-request-bytes={}", spec.config.max_request_bytes),
            format!("--advertise={host}:{}", names::CLIENT_PORT),
        ]);
    }
    all
}

fn sidecar(broker: &Container, input: &Input<'_>) -> Container {
    let readiness = Timing {
        period: 2,
        timeout: 5,
        failures: 6,
    };
    let default = ResourceRequirements {
        requests: Some(amounts(Some("50m"), "32Mi")),
        limits: Some(amounts(has_cpu_limit(broker).then_some("1"), "256Mi")),
        claims: None,
    };
    Container {
        command: Some(vec!["/rivven-proxy".into()]),
        ports: Some(vec![
            port("client", names::CLIENT_PORT),
            port("metrics", names::API_PORT),
        ]),
        readiness_probe: Some(readiness.http(http_get("/proxy/ready", "metrics"))),
        liveness_probe: Some(Probe {
            // The proxy waits for the broker to exit, which it does not if only the proxy is restarted.
            termination_grace_period_seconds: Some(1),
            ..Timing::LIVENESS.http(http_get("/proxy/live", "metrics"))
        }),
        resources: Some(input.spec.proxy_resources().cloned().unwrap_or(default)),
        ..container::restricted(names::PROXY_CONTAINER, IMAGE)
    }
}
