//! Observes the node of a single broker. Nodes and volumes are read only while the broker is down, and
//! never from a cache, because a stale one could make the operator give up a volume.

use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};
use rivven_fsm::cluster::FailedNode;
use rivven_fsm::facts::{Claim, Pod};

use super::basis::Basis;
use crate::errors::in_words;
use crate::k8s::pod;
use crate::k8s::pod_spec::HOSTNAME_LABEL;
use crate::shared::brokers::broker_pod;
use crate::shared::rebuild::recorded;

const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
const NAME_FIELD: &str = "metadata.name";

pub(super) async fn failed_node(basis: &Basis<'_>) -> Result<Option<FailedNode>, String> {
    let (observer, owner) = (basis.observer, basis.live);
    let [broker] = basis.brokers else {
        return Ok(None);
    };
    if broker.pod.as_ref().is_some_and(Pod::is_up)
        || basis.spec.stopped
        || owner.deletion().is_some()
    {
        return Ok(None);
    }
    let live = broker_pod(&observer.caches, owner.key, 0);
    let name = live
        .as_ref()
        .and_then(|it| it.spec.as_ref()?.node_name.clone());
    if !observer.settings.node_recovery {
        // A terminating pod may be on a dead node, and has a reason of its own once it is stuck.
        let is_silent = live.is_some_and(|it| {
            it.metadata.deletion_timestamp.is_none() && pod::has_silent_kubelet(&it)
        });
        return Ok(name.filter(|_| is_silent).map(|name| failed(name, false)));
    }
    let claim = broker.claim.as_ref().filter(|it| it.bound && !it.deleting);
    let named = recorded(owner.cluster).retained;
    let cached = claim.and_then(|it| observer.caches.claims.get(owner.key.namespace, &it.name));
    let selected = cached.and_then(|it| it.annotations().get(pod::SELECTED_NODE).cloned());
    read(&observer.reader.client, name, selected, claim, &named).await
}

async fn read(
    client: &Client,
    of_pod: Option<String>,
    selected: Option<String>,
    claim: Option<&Claim>,
    named: &[String],
) -> Result<Option<FailedNode>, String> {
    let unreadable = |error: kube::Error| in_words(&error);
    let volume = match claim.and_then(|it| it.volume.as_ref()) {
        Some(name) => Api::<PersistentVolume>::all(client.clone())
            .get_opt(name)
            .await
            .map_err(unreadable)?,
        None => None,
    };
    let local = volume.as_ref().and_then(only_node);
    let known = of_pod.or(selected.filter(|_| local.is_some()));
    let Some(name) = known.clone().or(local.map(|(_, value)| value.to_owned())) else {
        return Ok(None);
    };
    // A node's label need not be its name, and a node that has just returned lacks its driver's labels.
    let api = Api::<Node>::all(client.clone());
    let mut nodes = Vec::from_iter(api.get_opt(&name).await.map_err(unreadable)?);
    if let Some((label, value)) = local.filter(|(label, _)| *label != NAME_FIELD) {
        nodes.extend(
            api.list(&ListParams::default().labels(&format!("{label}={value}")))
                .await
                .map_err(unreadable)?,
        );
        // Only the kubelet's own label is on every node from the start.
        if nodes.is_empty() && known.is_none() && label != HOSTNAME_LABEL {
            return Err(format!(
                "no node has the label {label}={value}, and the volume claim does not name its node; if that node is gone for good, annotate the claim with {}=NODE",
                pod::SELECTED_NODE
            ));
        }
    }
    if nodes.iter().any(reports) {
        return Ok(None);
    }
    let name = nodes.first().map_or(name, ResourceExt::name_any);
    let mut node = failed(name, nodes.iter().all(is_out_of_service));
    if let Some(volume) = volume.as_ref().filter(|_| local.is_some()) {
        let policy = volume
            .spec
            .as_ref()
            .and_then(|it| it.persistent_volume_reclaim_policy.as_deref());
        node.is_volume_retained = policy == Some("Retain") && named.contains(&volume.name_any());
        node.local_volume = Some(volume.name_any());
    }
    Ok(Some(node))
}

fn failed(name: String, is_dead: bool) -> FailedNode {
    FailedNode {
        name,
        is_dead,
        local_volume: None,
        is_volume_retained: false,
    }
}

/// A node that shuts down reports that it is not ready, and becomes `Unknown` once it is off.
fn reports(node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|it| &it.conditions).flatten();
    !conditions.any(|it| it.type_ == "Ready" && it.status == "Unknown")
}

fn is_out_of_service(node: &Node) -> bool {
    let mut taints = node.spec.iter().flat_map(|it| &it.taints).flatten();
    taints.any(|it| it.key == OUT_OF_SERVICE)
}

/// Returns the label and value that tie a volume to one node. Drivers of local disks each have their
/// own label. A zone does not count, even if it has one node: the volume outlives that.
fn only_node(volume: &PersistentVolume) -> Option<(&str, &str)> {
    let selector = volume
        .spec
        .as_ref()?
        .node_affinity
        .as_ref()?
        .required
        .as_ref()?;
    let [term] = &selector.node_selector_terms[..] else {
        return None;
    };
    let mut requirements = term
        .match_expressions
        .iter()
        .chain(&term.match_fields)
        .flatten();
    requirements.find_map(|it| {
        match (
            it.key.rsplit('/').next()?,
            it.operator.as_str(),
            it.values.as_deref()?,
        ) {
            ("hostname" | "node" | "nodeid" | "nodename" | NAME_FIELD, "In", [value]) => {
                Some((it.key.as_str(), value.as_str()))
            }
            _ => None,
        }
    })
}
