//! Finds the live objects of a cluster.

use std::sync::Arc;

use k8s_openapi::api::core::v1::ConfigMap;
use rivven_fsm::cluster::Object;
use serde_json::Value;

use crate::k8s::caches::Caches;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::k8s::read::Reader;
use crate::names;

/// Returns an object from its cache, or else from the API server.
pub(crate) async fn live_object(
    caches: &Caches,
    reader: &Reader,
    cluster: ObjectKey<'_>,
    object: Object,
) -> Result<Option<Value>, ObserveError> {
    let (kind, name) = (object.kind(), object_name(cluster.name, object));
    reader.owned(caches, kind, cluster.namespace, &name).await
}

pub(crate) fn cached_object(caches: &Caches, key: ObjectKey<'_>, object: Object) -> Option<Value> {
    caches.json(object.kind(), key.namespace, &object_name(key.name, object))
}

pub(crate) fn cached_config_map(caches: &Caches, key: ObjectKey<'_>) -> Option<Arc<ConfigMap>> {
    caches
        .config_maps
        .get(key.namespace, &names::config_map(key.name))
}

pub(crate) fn object_name(cluster: &str, object: Object) -> String {
    match object {
        Object::AuthSecret => names::auth_secret(cluster),
        Object::Certificate => names::certificate(cluster),
        Object::ConfigMap => names::config_map(cluster),
        Object::HeadlessService => names::headless_service(cluster),
        Object::ClientService => names::client_service(cluster),
        Object::PodDisruptionBudget => names::disruption_budget(cluster),
        Object::NetworkPolicy => names::network_policy(cluster),
        Object::ImageCheckJob => names::image_check(cluster),
        Object::RestoreJob => names::restore(cluster),
        Object::StatefulSet => names::stateful_set(cluster),
        Object::ExternalService(ordinal) => names::external_service(cluster, ordinal),
        Object::Ingress => names::ingress(cluster),
        Object::ServiceMonitor => names::service_monitor(cluster),
    }
}
