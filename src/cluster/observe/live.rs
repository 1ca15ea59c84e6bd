//! Finds the live objects of a cluster.

use kube::Api;
use kube::api::DynamicObject;
use rivven_fsm::cluster::Object;
use serde_json::Value;

use crate::k8s::error::ObserveError;
use crate::k8s::key::ClusterKey;
use crate::k8s::read::value;
use crate::names;
use crate::observer::Observer;

/// One object of a cluster: from the cache or, if it is not there, from the API server. The
/// watches show only objects with the operator's labels, and a foreign object of the same name
/// need not have them.
pub(crate) async fn live_cluster_object(
    observer: &Observer,
    cluster: ClusterKey<'_>,
    object: Object,
) -> Result<Option<Value>, ObserveError> {
    if let Some(cached) = cached_cluster_object(observer, cluster, object)? {
        return Ok(Some(cached));
    }
    let (version, name) = identity(cluster.name, object);
    let (group, version) = version.split_once('/').unwrap_or(("", version));
    let kind = kube::core::GroupVersionKind::gvk(group, version, object.kind());
    let resource = kube::core::ApiResource::from_gvk(&kind);
    let api = Api::<DynamicObject>::namespaced_with(
        observer.client.clone(),
        cluster.namespace,
        &resource,
    );
    match api.get(&name).await {
        Ok(found) => value(&found).map(Some),
        // Of an object that is not there the API server tells which; of a kind that is not
        // there it cannot.
        Err(kube::Error::Api(status))
            if status.code == 404 && status.details.as_ref().is_none_or(|d| d.name.is_empty()) =>
        {
            Err(ObserveError::NoSuchKind {
                group: group.to_owned(),
                kind: object.kind(),
            })
        }
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
        Err(error) => Err(ObserveError::reading(
            object.kind(),
            cluster.namespace,
            &name,
        )(error)),
    }
}

/// The same from the cache only.
pub(crate) fn cached_cluster_object(
    observer: &Observer,
    cluster: ClusterKey<'_>,
    object: Object,
) -> Result<Option<Value>, ObserveError> {
    let (caches, namespace, (_, name)) = (
        &observer.caches,
        cluster.namespace,
        identity(cluster.name, object),
    );
    match object {
        Object::AuthSecret | Object::Certificate | Object::ServiceMonitor => return Ok(None),
        Object::ConfigMap => caches
            .config_maps
            .get(namespace, &name)
            .map(|found| value(found.as_ref())),
        Object::HeadlessService | Object::ClientService | Object::ExternalService(_) => caches
            .services
            .get(namespace, &name)
            .map(|found| value(found.as_ref())),
        Object::PodDisruptionBudget => caches
            .budgets
            .get(namespace, &name)
            .map(|found| value(found.as_ref())),
        Object::NetworkPolicy => caches
            .policies
            .get(namespace, &name)
            .map(|found| value(found.as_ref())),
        Object::RestoreJob | Object::ImageCheckJob => caches
            .jobs
            .get(namespace, &name)
            .map(|found| value(found.as_ref())),
        Object::StatefulSet => caches
            .stateful_sets
            .get(namespace, &name)
            .map(|found| value(found.as_ref())),
        Object::Ingress => caches
            .ingresses
            .get(namespace, &name)
            .map(|found| value(found.as_ref())),
    }
    .transpose()
}

/// API version and name of an object of a cluster.
fn identity(cluster: &str, object: Object) -> (&'static str, String) {
    match object {
        Object::AuthSecret => ("v1", names::auth_secret(cluster)),
        Object::Certificate => ("cert-manager.io/v1", names::certificate(cluster)),
        Object::ConfigMap => ("v1", names::config_map(cluster)),
        Object::HeadlessService => ("v1", names::headless_service(cluster)),
        Object::ClientService => ("v1", names::client_service(cluster)),
        Object::PodDisruptionBudget => ("policy/v1", names::disruption_budget(cluster)),
        Object::NetworkPolicy => ("networking.k8s.io/v1", names::network_policy(cluster)),
        Object::ImageCheckJob => ("batch/v1", names::image_check(cluster)),
        Object::RestoreJob => ("batch/v1", names::restore(cluster)),
        Object::StatefulSet => ("apps/v1", names::stateful_set(cluster)),
        Object::ExternalService(ordinal) => ("v1", names::external_service(cluster, ordinal)),
        Object::Ingress => ("networking.k8s.io/v1", names::ingress(cluster)),
        Object::ServiceMonitor => ("monitoring.coreos.com/v1", names::service_monitor(cluster)),
    }
}
