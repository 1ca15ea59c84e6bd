//! Names the quota that delays the connectors of a connect.

use rivven_broker_client::access::Direction;
use rivven_fsm::connect::Role;

use super::spec::SpecView;
use crate::api::RivvenConnect;
use crate::k8s::key::ObjectKey;
use crate::observer::Observer;
use crate::reconcile::Reconciler;
use crate::shared::access::logins::Client;
use crate::shared::access::quotas;

/// Returns a warning for each connector whose direction the proxy has recently delayed. They all share one login.
pub(super) fn warnings(
    observer: &Observer,
    connect: &RivvenConnect,
    view: &SpecView,
) -> Option<Vec<String>> {
    let (namespace, (home, name)) = (
        ObjectKey::of(connect).namespace,
        view.rendered.in_force.cluster()?,
    );
    let cluster = observer.caches.clusters.get(home, name)?;
    let limits = quotas::limits(quotas::of_namespace(cluster.0.as_ref().ok()?, namespace)?.traffic);
    let (broker, _) = view.admin.broker.as_ref()?;
    let delayed = observer
        .brokers
        .proxy_health(broker)?
        .limited_logins?
        .remove(&connect.login())?;
    let warnings = view.reports.stats.keys().filter_map(|connector| {
        let direction = match connector.role {
            Role::Source => Direction::Produce,
            Role::Sink => Direction::Consume,
        };
        let bytes = limits.get(&direction).filter(|_| delayed.contains(&direction))?;
        Some(format!(
            "{} {}: it is delayed, because namespace {namespace} has reached its quota of {bytes} {}BytesPerSecond; reduce the namespace's traffic, or ask for more in namespaceQuotas of RivvenCluster {home}/{name}",
            connector.role.as_str(),
            connector.name,
            direction.as_str(),
        ))
    });
    Some(warnings.collect())
}
