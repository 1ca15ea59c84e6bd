//! What the pods of backups and restores take from their cluster: scheduling, TLS and a login.

use serde_json::{Value, json};

use super::accepted_spec::accepted_spec;
use super::access::logins::password_key;
use super::access::state::needs_login;
use super::archive_job::{run_beside_follower, set_env};
use super::certificate::served_tls;
use crate::api::backup::Destination;
use crate::api::pods::Scheduling;
use crate::k8s::key::ObjectKey;
use crate::k8s::metadata;
use crate::k8s::pod_spec;
use crate::names;
use crate::observer::Observer;

const TLS_DIR: &str = "/etc/rivven-tls";

/// Lets a pod run where the brokers may, unless its `own` fields differ, and lets it connect to them.
pub(crate) fn add_to_pod(
    observer: &Observer,
    (namespace, name): (&str, &str),
    login: &str,
    own: &Scheduling,
    archive: &Destination,
    pod: &mut Value,
) {
    let found = observer.caches.clusters.get(namespace, name);
    let Some(cluster) = found.as_ref().and_then(|found| found.0.as_ref().ok()) else {
        return;
    };
    let key = ObjectKey::of(cluster);
    let accepted = accepted_spec(&observer.caches, key);
    let spec = accepted.as_ref().unwrap_or(&cluster.spec);

    // The brokers' rules about other pods would keep this one away from their nodes.
    let nodes = spec
        .affinity
        .as_ref()
        .and_then(|affinity| affinity.node_affinity.as_ref());
    let affinity = own
        .affinity
        .as_ref()
        .map(|own| json!(own))
        .or(nodes.map(|nodes| json!({ "nodeAffinity": nodes })));
    let priority = own
        .priority_class_name
        .as_ref()
        .or(spec.priority_class_name.as_ref());
    pod_spec::set_non_empty(
        pod,
        [
            ("affinity", json!(affinity)),
            (
                "nodeSelector",
                json!(own.node_selector.as_ref().unwrap_or(&spec.node_selector)),
            ),
            (
                "tolerations",
                json!(own.tolerations.as_ref().unwrap_or(&spec.tolerations)),
            ),
            (
                "priorityClassName",
                json!(priority.filter(|class| !class.is_empty())),
            ),
        ],
    );
    run_beside_follower(pod, archive);

    set_env(pod, "RIVVEN_BACKUP_CLUSTER_UID", key.uid);
    set_env(
        pod,
        "RIVVEN_BACKUP_CLUSTER_NAME",
        &format!("{namespace}/{name}"),
    );
    if needs_login(&observer.caches, key) {
        let volume = pod_spec::login_volume(&names::access_secret(name), &password_key(login));
        pod_spec::add_login(pod, login, volume);
    }
    let tls = served_tls(&observer.caches, key, &spec.tls);
    if !tls.enabled {
        return;
    }
    // Like the operator, it presents the brokers' certificate. Without mutual TLS it gets no key.
    let secret = tls
        .cert_secret_name
        .filter(|_| tls.client_ca_secret_name.is_some());
    pod_spec::mount(
        pod,
        TLS_DIR,
        pod_spec::client_tls_volume(&names::config_map(name), secret.as_deref()),
    );
    set_env(pod, "RIVVEN_TLS_CA", &format!("{TLS_DIR}/ca.crt"));
    set_env(
        pod,
        "RIVVEN_TLS_SERVER_NAME",
        &names::host(name, namespace, 0, &observer.settings.domain),
    );
    if secret.is_some() {
        set_env(pod, "RIVVEN_TLS_CERT", &format!("{TLS_DIR}/tls.crt"));
        set_env(pod, "RIVVEN_TLS_KEY", &format!("{TLS_DIR}/tls.key"));
    }
}

/// Has an unfinished Job replaced when logins are turned on or off, because its pods would never connect.
pub(crate) fn replace_with_login(job: &mut Value) {
    let volumes = job["spec"]["template"]["spec"]
        .get("volumes")
        .and_then(Value::as_array);
    if volumes.is_some_and(|all| all.iter().any(|it| it["name"] == "login")) {
        let source = &mut job["metadata"]["annotations"][names::SOURCE];
        *source = json!(metadata::hash(&[source.to_string().as_bytes(), b"login"]));
    }
}
