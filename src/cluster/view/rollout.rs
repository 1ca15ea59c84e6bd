//! Observes how the running pods differ from the desired ones, and which restarts are requested.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::PodSpec;
use kube::ResourceExt;
use rivven_fsm::change::Choice;
use rivven_fsm::cluster::{Object, PodResize, Rollout};
use rivven_fsm::facts;
use serde_json::Value;

use crate::annotations::{self, Annotations};
use crate::api::common::release;
use crate::cluster::observe::basis::Basis;
use crate::cluster::observe::cluster::LiveCluster;
use crate::cluster::resolve::objects::DesiredObjects;
use crate::cluster::resolve::resize;
use crate::cluster::revision::Revision;
use crate::k8s::caches::Caches;
use crate::k8s::{merge, object, stateful_set};
use crate::names;
use crate::observer::Known;
use crate::shared::brokers::broker_pod;

pub(super) fn observe(
    basis: &Basis<'_>,
    choice: &Choice<Revision>,
    desired: &DesiredObjects,
    live_set: Option<&Value>,
    resizes: BTreeMap<u32, PodResize>,
) -> Rollout {
    let live = basis.live;
    let sets = desired
        .objects
        .get(&Object::StatefulSet)
        .zip(live.own_set().and(live_set));
    Rollout {
        outdated_image: desired.outdated_image.clone(),
        same_template: sets.is_some_and(|(desired, live)| merge::has_template(desired, live)),
        resizes,
        unverified: choice.unverified.clone(),
        urgent_restarts: urgent_restarts(&basis.observer.caches, live, basis.brokers),
        changes_version: changes_version(live),
    }
}

/// Also returns the brokers, because a pod that is resized in place counts as up to date.
pub(super) fn resizes(
    known: Known<'_>,
    live: &LiveCluster<'_>,
    desired: &DesiredObjects,
    brokers: Vec<facts::Broker>,
) -> (Vec<facts::Broker>, BTreeMap<u32, PodResize>) {
    if let Some(set) = desired.objects.get(&Object::StatefulSet)
        && let Some((own, resizable)) = live.own_set().zip(desired.resizable.as_ref())
        && let Some(current) = stateful_set::update_revision(own)
    {
        let desired = object::typed(set);
        let set = resize::as_admitted(&desired, own);
        let (brokers, mut resizes) = resizable.compare(known, live.key, set, current, brokers);
        if !resize::is_written(stateful_set::template(&desired), own) {
            resizes.extend(resizable.upcoming(known, live.key, set, &brokers));
        }
        return (brokers, resizes);
    }
    (brokers, BTreeMap::new())
}

/// Compares the images, because a broker that does not answer reports no version.
fn changes_version(live: &LiveCluster<'_>) -> bool {
    fn version(pod: &PodSpec) -> Option<&str> {
        let broker = pod
            .containers
            .iter()
            .find(|it| it.name == names::CONTAINER)?;
        broker.image.as_deref().map(|it| release(it, it))
    }
    let running = live.first_pod.as_ref().and_then(|it| it.spec.as_ref());
    let next = live.own_set().and_then(stateful_set::pod_spec);
    running
        .zip(next)
        .is_some_and(|(running, next)| version(running) != version(next))
}

/// Returns the brokers that await a restart that a user requested regardless of maintenance windows.
fn urgent_restarts(
    caches: &Caches,
    live: &LiveCluster<'_>,
    brokers: &[facts::Broker],
) -> BTreeSet<u32> {
    let annotations = live.cluster.annotations();
    let requested = annotations.load(annotations::RESTARTED_AT);
    let is_urgent = requested.is_some_and(|it| !it.is_empty())
        && annotations.load(annotations::RESTART_NOW) == requested;
    let awaits_restart = |ordinal: &u32| {
        let Some(pod) = broker_pod(caches, live.key, *ordinal) else {
            return false;
        };
        let own = pod.annotations();
        (own.load(annotations::RESTART)
            && own
                .load(annotations::RESTART_NOW)
                .is_some_and(|it| it == "true"))
            || (is_urgent && pod.annotations().load(annotations::RESTARTED_AT) != requested)
    };
    brokers
        .iter()
        .map(|it| it.ordinal)
        .filter(awaits_restart)
        .collect()
}
