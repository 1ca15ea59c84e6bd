//! Reads the spec that the workers of a connect run with. Its ConfigMap has it, beside the placement.

use std::sync::Arc;

use k8s_openapi::api::core::v1::ConfigMap;
use rivven_fsm::connect::Subscription;
use rivven_fsm::connect::choice::ConnectorFacts;
use rivven_fsm::status::ConditionType;

use crate::api::connect::{BUNDLED, bundled_image};
use crate::api::connectors::SinkConnector;
use crate::api::{RivvenConnect, RivvenConnectSpec};
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::is_controlled;
use crate::k8s::status::CommonStatus;
use crate::names;

/// The schema's limit for sources, for sinks, and for the topics of a sink. No schema checks a ConfigMap.
const MAX_ITEMS: usize = 100;

/// Returns the form in which a spec is recorded. It does not name the operator's image, which changes with
/// an upgrade and which `allowed.images` does not restrict.
pub(crate) fn normalized(mut spec: RivvenConnectSpec) -> RivvenConnectSpec {
    if bundled_image(&spec.image).is_some() {
        BUNDLED.clone_into(&mut spec.image);
    }
    spec.paused = false;
    spec
}

pub(crate) fn own_config_map(caches: &Caches, connect: ObjectKey<'_>) -> Option<Arc<ConfigMap>> {
    let name = names::connect_config(connect.name);
    let map = caches.config_maps.get(connect.namespace, &name);
    map.filter(|it| is_controlled(&it.metadata, connect.uid))
}

pub(crate) fn recorded(map: &ConfigMap) -> Option<RivvenConnectSpec> {
    let text = map.data.as_ref()?.get(names::ACCEPTED_KEY)?;
    let spec: RivvenConnectSpec = serde_json::from_str(text).ok()?;
    let topics = spec.sinks.iter().map(|sink| sink.topics.len());
    let longest = topics.chain([spec.sources.len(), spec.sinks.len()]).max();
    (longest <= Some(MAX_ITEMS)).then(|| normalized(spec))
}

/// Returns the connect with the accepted `clusterRef`, and with the accepted settings of each enabled
/// connector that has some. During a move it also has the renamed sinks, which drain under their accepted names.
pub(crate) fn overlaid(connect: &RivvenConnect, accepted: &RivvenConnectSpec) -> RivvenConnect {
    let mut connect = connect.clone();
    if connect.spec.cluster_ref != accepted.cluster_ref {
        let sinks = &mut connect.spec.sinks;
        sinks.retain(|it| it.enabled);
        for sink in &accepted.sinks {
            let has_successor = sinks
                .iter()
                .any(|it| sink_facts(it, accepted).takes_over(&sink.consumer_group));
            if has_successor && sinks.iter().all(|it| it.name != sink.name) {
                sinks.push(sink.clone());
            }
        }
    }
    connect.spec.cluster_ref = accepted.cluster_ref.clone();
    for source in connect.spec.sources.iter_mut().filter(|it| it.enabled) {
        if let Some(accepted) = accepted.sources.iter().find(|it| it.name == source.name) {
            source.clone_from(accepted);
        }
    }
    for sink in connect.spec.sinks.iter_mut().filter(|it| it.enabled) {
        if let Some(accepted) = accepted.sinks.iter().find(|it| it.name == sink.name) {
            sink.clone_from(accepted);
        }
    }
    connect
}

pub(crate) fn subscription(sink: &SinkConnector) -> Subscription<'_> {
    Subscription::new(
        &sink.consumer_group,
        &sink.topics,
        sink.dead_letter_topic.as_deref(),
    )
}

fn sink_facts<'a>(sink: &'a SinkConnector, accepted: &'a RivvenConnectSpec) -> ConnectorFacts<'a> {
    ConnectorFacts {
        requested: Some(subscription(sink)),
        accepted: accepted
            .sinks
            .iter()
            .find(|it| it.name == sink.name)
            .map(subscription),
        ..ConnectorFacts::default()
    }
}

/// Returns [`overlaid`] for the cached record. `None`: the connect's own spec is in force, or none is.
pub(crate) fn in_force(caches: &Caches, connect: &RivvenConnect) -> Option<RivvenConnect> {
    let holds = |kind: ConditionType| {
        let condition = connect.condition_if(kind, true);
        condition.is_some_and(|it| it.observed_generation == connect.metadata.generation)
    };
    // Callers go through all connects, so the record is parsed only for those that may differ from it.
    if holds(ConditionType::Ready) && holds(ConditionType::SpecAccepted) {
        return None;
    }
    let map = own_config_map(caches, ObjectKey::of(connect))?;
    let accepted = recorded(&map)?;
    Some(overlaid(connect, &accepted))
}
