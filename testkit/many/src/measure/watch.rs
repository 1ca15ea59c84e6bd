//! Waits for conditions in the local Kubernetes cluster.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::pin::pin;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use futures::StreamExt;
use k8s_openapi::api::core::v1::{Namespace, PersistentVolume, Pod};
use kube::api::{DeleteParams, ListParams};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Resource, ResourceExt};
use rivven_e2e::audit::Mark;
use rivven_e2e::{Place, operator, wait};
use rivven_operator::api::{Phase, RivvenCluster};
use serde::de::DeserializeOwned;

const LIMIT: Duration = Duration::from_mins(15);
/// Exceeds both the audit log's buffering time and the operator's delay before a status write.
const QUIET: Duration = Duration::from_secs(2);

/// Waits until `count` objects have each been ready, and returns that time.
pub async fn all_ready<K>(api: Api<K>, count: usize, is_ready: fn(&K) -> bool) -> Result<Instant>
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + 'static,
{
    let changes = watcher(api, watcher::Config::default()).default_backoff();
    let (mut changes, mut ready) = (pin!(changes.applied_objects()), BTreeSet::new());
    let all = async {
        while ready.len() < count {
            let object = changes.next().await.and_then(Result::ok);
            ready.extend(object.filter(is_ready).map(|object| object.name_any()));
        }
        Instant::now()
    };
    let ended = tokio::time::timeout(LIMIT, all).await;
    ended.with_context(|| format!("{} of {count} {} are ready", ready.len(), K::plural(&())))
}

pub fn is_cluster_ready(cluster: &RivvenCluster) -> bool {
    cluster.status.as_ref().and_then(|status| status.phase) == Some(Phase::Ready)
}

pub fn is_pod_ready(pod: &Pod) -> bool {
    let status = pod.status.iter();
    let mut conditions = status.flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// Waits until the operator sends no more requests.
pub async fn operator_idle() -> Result<()> {
    wait::until("an idle operator", || async {
        let mark = Mark::now()?;
        tokio::time::sleep(QUIET).await;
        Ok(mark.requests(operator::USER)?.is_empty().then_some(()))
    })
    .await
}

/// Deletes a namespace, and waits until its volumes are deleted, so that the next run is undisturbed.
pub async fn delete(place: &Place) -> Result<()> {
    let namespaces = Api::<Namespace>::all(place.client.clone());
    let volumes = Api::<PersistentVolume>::all(place.client.clone());
    let (name, all) = (&place.namespace, ListParams::default());
    namespaces.delete(name, &DeleteParams::default()).await?;
    // The released broker takes 15 seconds to stop.
    let soon = DeleteParams::default().grace_period(1);
    place.api::<Pod>().delete_collection(&soon, &all).await?;
    wait::patiently("a deleted namespace", || async {
        if namespaces.get_opt(name).await?.is_some() {
            return Ok(None);
        }
        let is_left = |volume: &PersistentVolume| {
            let claim = volume
                .spec
                .as_ref()
                .and_then(|spec| spec.claim_ref.as_ref());
            claim.is_some_and(|claim| claim.namespace.as_ref() == Some(name))
        };
        Ok((!volumes.list(&all).await?.iter().any(is_left)).then_some(()))
    })
    .await
}
