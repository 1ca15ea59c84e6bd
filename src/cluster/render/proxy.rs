//! The container that terminates TLS and checks logins for a broker that cannot. It takes over the pod's
//! ports, and the broker listens on loopback only.

use serde_json::{Value, json};

use super::generation::Generation;
use super::input::Input;
use crate::k8s::pod_spec::{self, push};
use crate::names;

/// The broker's own ports, on loopback.
pub(super) const BROKER_CLIENT_PORT: u16 = 19292;
pub(super) const BROKER_API_PORT: u16 = 19090;
/// The image until [`set_image`] names the one of this installation.
const IMAGE: &str = concat!("localhost/rivven-operator:", env!("CARGO_PKG_VERSION"));
const CERTIFICATE_DIR: &str = "/etc/rivven-tls";
const CLIENT_CA_DIR: &str = "/etc/rivven-client-ca";
const ACCESS_DIR: &str = "/etc/rivven-access";
const STATE_DIR: &str = "/run/rivven-proxy";

/// Adds the proxy to a pod. The kubelet keeps the mounted Secrets up to date, so certificates are
/// renewed even while the operator is down.
pub(super) fn add(pod: &mut Value, generation: Generation, input: &Input<'_>) {
    let (tls, mut container) = (
        input.spec.tls.resolved(input.name),
        container(generation, input),
    );
    let mut volumes = Vec::new();
    if tls.enabled {
        let secret = json!({ "secretName": tls.cert_secret_name, "defaultMode": 0o440 });
        volumes.push((CERTIFICATE_DIR, json!({ "name": "tls", "secret": secret })));
    }
    volumes.push((
        STATE_DIR,
        json!({ "name": "tls-state", "emptyDir": { "medium": "Memory" } }),
    ));
    if input.proxy_checks_logins() {
        // The Secret's other keys have passwords.
        let items = pod_spec::items(&[names::ACCESS_KEY]);
        let secret = json!({ "secretName": names::access_secret(input.name), "defaultMode": 0o440, "items": items });
        volumes.push((ACCESS_DIR, json!({ "name": "access", "secret": secret })));
        push(
            &mut container["args"],
            json!(format!("--access={ACCESS_DIR}/{}", names::ACCESS_KEY)),
        );
        push(&mut container["env"], input.token_variable());
    }
    if let Some(name) = &tls.client_ca_secret_name {
        // The Secret of a CA often holds its private key too.
        let secret = json!({ "secretName": name, "items": pod_spec::items(&["ca.crt"]) });
        volumes.push((
            CLIENT_CA_DIR,
            json!({ "name": "client-ca", "secret": secret }),
        ));
        push(
            &mut container["args"],
            json!(format!("--client-ca={CLIENT_CA_DIR}/ca.crt")),
        );
    }
    for (path, volume) in volumes {
        push(
            &mut container["volumeMounts"],
            json!({ "name": volume["name"], "mountPath": path }),
        );
        push(&mut pod["volumes"], volume);
    }
    container["securityContext"] = pod["containers"][0]["securityContext"].clone();
    push(&mut pod["containers"], container);
}

/// Returns the annotations from which clients learn what the running proxy asks of them.
pub(super) fn annotations(input: &Input<'_>) -> impl Iterator<Item = (String, String)> {
    let tls = input.spec.tls.resolved(input.name);
    let all = [
        tls.enabled
            .then(|| (names::TLS_PROXY.to_owned(), json!(tls).to_string())),
        input
            .proxy_checks_logins()
            .then(|| (names::LOGINS.to_owned(), "true".to_owned())),
    ];
    all.into_iter().flatten()
}

/// Sets the image of the proxy, if the pod template has one.
pub(crate) fn set_image(template: &mut Value, image: Option<&str>) {
    if let (Some(image), Some(proxy)) = (image, template.pointer_mut("/spec/containers/1")) {
        proxy["image"] = json!(image);
    }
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
    let is_due = generation >= Generation::INSPECTED || spec.requests_proxy();
    if is_due && spec.proxy_can_inspect(input.capabilities) {
        all.extend([
            "--inspect".to_owned(),
            format!("--max-request-bytes={}", spec.config.max_request_bytes),
            format!("--advertise={host}:{}", names::CLIENT_PORT),
        ]);
    }
    all
}

fn container(generation: Generation, input: &Input<'_>) -> Value {
    let spec = input.spec;
    let probe = |path: &str, period: u32, failures: u32| {
        json!({
            "httpGet": { "path": path, "port": "metrics" },
            "periodSeconds": period,
            "timeoutSeconds": 5,
            "failureThreshold": failures,
        })
    };
    // The proxy waits for the broker to exit, which it does not if only the proxy is restarted.
    let mut liveness = probe("/proxy/live", 10, 3);
    liveness["terminationGracePeriodSeconds"] = json!(1);
    let mut limits = json!({ "memory": "256Mi" });
    // A quota that demands a CPU limit of the broker demands one of every container.
    if !json!(spec.resources)["limits"]["cpu"].is_null() {
        limits["cpu"] = json!("1");
    }
    let default = json!({ "requests": { "cpu": "50m", "memory": "32Mi" }, "limits": limits });
    json!({
        "name": names::PROXY_CONTAINER,
        "image": IMAGE,
        "command": ["/rivven-proxy"],
        "args": arguments(generation, input),
        "ports": [
            { "name": "client", "containerPort": names::CLIENT_PORT, "protocol": "TCP" },
            { "name": "metrics", "containerPort": names::API_PORT, "protocol": "TCP" },
        ],
        "readinessProbe": probe("/proxy/ready", 2, 6),
        "livenessProbe": liveness,
        "resources": spec.proxy_resources().map_or(default, |resources| json!(resources)),
        "terminationMessagePolicy": "FallbackToLogsOnError",
    })
}
