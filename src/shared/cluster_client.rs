//! What the pods of backups and restores take from their cluster: scheduling, pull Secrets, ids, TLS and a login.

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Affinity;

use super::accepted_spec::{accepted_spec, sidecar_image};
use super::access::logins::{Client, password_key};
use super::access::state::needs_login;
use super::archive_job::{run_beside_follower, set_cluster, set_env};
use super::broker_tls::broker_tls;
use crate::api::RivvenClusterSpec;
use crate::api::backup::Destination;
use crate::api::pods::{Scheduling, SecurityContextSpec};
use crate::k8s::key::ObjectKey;
use crate::k8s::pod_spec::{Template, non_empty};
use crate::k8s::{jobs, volume};
use crate::names;
use crate::observer::Observer;
use crate::reconcile::Reconciler;

const TLS_DIR: &str = "/etc/rivven-tls";

/// Lets a pod run where the brokers may, unless its `own` fields differ, and lets it connect to them.
pub(crate) fn add_to_pod(
    observer: &Observer,
    object: &(impl Client + Reconciler),
    own: &Scheduling,
    archive: &Destination,
    pod: &mut Template,
) {
    let found = object
        .cluster()
        .and_then(|(namespace, name)| observer.caches.clusters.get(namespace, name));
    let Some(cluster) = found.as_ref().and_then(|found| found.0.as_ref().ok()) else {
        return;
    };
    let key = ObjectKey::of(cluster);
    let accepted = accepted_spec(&observer.caches, key);
    let spec = accepted.as_ref().unwrap_or(&cluster.spec);

    // The brokers' rules about other pods would keep this one away from their nodes.
    let nodes = Affinity {
        node_affinity: spec.affinity.clone().and_then(|it| it.node_affinity),
        ..Default::default()
    };
    let priority = own
        .priority_class_name
        .as_ref()
        .or(spec.priority_class_name.as_ref());
    pod.spec.affinity = non_empty(own.affinity.as_ref().unwrap_or(&nodes));
    pod.spec.node_selector = non_empty(own.node_selector.as_ref().unwrap_or(&spec.node_selector));
    pod.spec.tolerations = non_empty(own.tolerations.as_ref().unwrap_or(&spec.tolerations));
    pod.spec.priority_class_name = priority.and_then(non_empty);
    run_beside_follower(pod, archive);
    if let Some(image) = sidecar_image(&observer.caches, key) {
        inherit_pull_secrets(pod, spec, &image);
    }
    if spec.security_context.assigned_by_platform {
        remove_default_ids(pod);
    }

    set_cluster(pod, key);
    if needs_login(&observer.caches, key) {
        let login = object.login();
        let volume = volume::login(&names::access_secret(key.name), &password_key(&login));
        pod.add_login(&login, volume);
    }
    let Some(tls) = broker_tls(observer, cluster) else {
        return;
    };
    // Like the operator, it presents the brokers' certificate. Without mutual TLS it gets no key.
    let secret = tls.mutual_secret;
    pod.mount(
        TLS_DIR,
        volume::client_tls(&names::config_map(key.name), secret.as_deref()),
    );
    set_env(pod, "RIVVEN_TLS_CA", &format!("{TLS_DIR}/ca.crt"));
    set_env(pod, jobs::TLS_SERVER_NAME, &tls.server_name);
    if secret.is_some() {
        set_env(pod, "RIVVEN_TLS_CERT", &format!("{TLS_DIR}/tls.crt"));
        set_env(pod, "RIVVEN_TLS_KEY", &format!("{TLS_DIR}/tls.key"));
    }
}

/// A pod with pull Secrets gets none from its service account. So it inherits the brokers' only if they are known
/// to work for its image, and its owner has provided no others.
fn inherit_pull_secrets(pod: &mut Template, cluster: &RivvenClusterSpec, sidecar_image: &str) {
    let has_own = pod.spec.service_account_name.is_some() || pod.spec.image_pull_secrets.is_some();
    if has_own || pod.main.image.as_deref().map(repository) != Some(repository(sidecar_image)) {
        return;
    }
    let mut secrets = cluster.image_pull_secrets.clone();
    let added = cluster
        .pod_template
        .as_ref()
        .and_then(|it| it.additions().image_pull_secrets);
    secrets.extend(
        added
            .into_iter()
            .flatten()
            .filter(|it| !cluster.image_pull_secrets.contains(it)),
    );
    pod.spec.image_pull_secrets = non_empty(&secrets);
}

/// Returns an image's name without its tag and digest.
fn repository(image: &str) -> &str {
    let tagged = image.split_once('@').map_or(image, |(name, _)| name);
    match tagged.rsplit_once(':') {
        // Otherwise the colon precedes the registry's port.
        Some((name, tag)) if !tag.contains('/') => name,
        _ => tagged,
    }
}

/// Other ids were chosen for the platform or for the archive's files, so they stay.
fn remove_default_ids(pod: &mut Template) {
    let default = SecurityContextSpec::default();
    if let Some(ids) = &mut pod.spec.security_context
        && ids.run_as_user == Some(default.run_as_user)
        && ids.fs_group == Some(default.fs_group)
    {
        (ids.run_as_user, ids.run_as_group, ids.fs_group) = (None, None, None);
    }
}

/// Has an unfinished Job replaced when logins are turned on or off, because its pods would never connect.
pub(crate) fn replace_with_login(job: &mut Job, pod: &Template) {
    let mut volumes = pod.spec.volumes.iter().flatten();
    if volumes.any(|it| it.name == volume::LOGIN) {
        jobs::add_to_source(job, "login");
    }
}
