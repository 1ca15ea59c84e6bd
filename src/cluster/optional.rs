//! Lets the brokers run without the objects that they do not need, if Kubernetes refuses those.
//!
//! A refused write is repeated only when the object or the spec changes, so that an idle cluster stays silent.

use std::collections::BTreeMap;

use k8s_openapi::api::networking::v1::NetworkPolicy;
use rivven_fsm::cluster::{Object, Presence};
use serde_json::{Value, json};

use crate::api::RivvenCluster;
use crate::k8s::key::ObjectKey;
use crate::k8s::{compare, network, object};
use crate::memory::Memory;
use crate::names;

pub(super) struct Optional<'a> {
    pub memory: &'a Memory,
    pub cluster: &'a RivvenCluster,
    pub desired: &'a BTreeMap<Object, Value>,
}

impl Optional<'_> {
    pub(super) fn contains(&self, object: Object, exists: bool) -> bool {
        match (object, self.desired.get(&object)) {
            (Object::PodDisruptionBudget, _) => true,
            // Without a policy that is turned on, the brokers would be open to every pod.
            (Object::NetworkPolicy, Some(policy)) if !exists => {
                let brokers = names::selector(ObjectKey::of(self.cluster).name);
                let policy: NetworkPolicy = object::typed(policy);
                policy.spec.and_then(|it| it.pod_selector) == Some(network::no_pod(brokers))
            }
            _ => false,
        }
    }

    fn request(&self, object: Object) -> String {
        compare::hash(&json!([
            self.cluster.metadata.generation,
            self.desired.get(&object)
        ]))
    }

    pub(super) fn record_refusal(&self, object: Object, why: &str) {
        let refusal = (
            self.request(object),
            format!("its {} is refused: {why}", object.kind()),
        );
        self.memory.update(ObjectKey::of(self.cluster).uid, |it| {
            it.refused_objects.insert(object, refusal)
        });
    }

    /// Takes the refused objects out of `presences`, and forgets the refusals that no longer apply.
    pub(super) fn omit_refused(&self, presences: &mut Vec<(Object, Presence)>) {
        self.memory
            .update(ObjectKey::of(self.cluster).uid, |state| {
                state.refused_objects.retain(|object, (request, _)| {
                    *request == self.request(*object)
                        && presences
                            .iter()
                            .any(|it| it.0 == *object && it.1 != Presence::Current)
                });
                presences.retain(|it| !state.refused_objects.contains_key(&it.0));
            });
    }
}

/// Only the budget is reported, because nobody misses a network policy that is turned off.
pub(super) fn budget_refusal(memory: &Memory, cluster: &str) -> Option<String> {
    memory.get(cluster, |it| {
        Some(
            it.refused_objects
                .get(&Object::PodDisruptionBudget)?
                .1
                .clone(),
        )
    })
}

/// Returns true if an object is known to be refused, and so is not worth a read.
pub(super) fn is_refused(memory: &Memory, cluster: &str, object: Object) -> bool {
    memory.update(cluster, |it| it.refused_objects.contains_key(&object))
}
