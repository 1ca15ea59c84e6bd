//! Remembers the optional objects that Kubernetes has refused.
//!
//! A refused write is repeated only when the object or the spec changes, so that an idle cluster stays silent.

use std::collections::BTreeMap;

use k8s_openapi::api::networking::v1::NetworkPolicy;
use rivven_fsm::cluster::Object;
use rivven_fsm::cluster::plan::objects::is_optional;
use rivven_fsm::facts::Presence;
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
        let no_pod = network::no_pod(names::selector(ObjectKey::of(self.cluster).name));
        let policy = self.desired.get(&Object::NetworkPolicy).filter(|_| !exists);
        let selector = policy.and_then(|it| object::typed::<NetworkPolicy>(it).spec?.pod_selector);
        is_optional(object, selector == Some(no_pod))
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

    /// Returns the `compared` objects with their refusals, and forgets the refusals that no longer apply.
    pub(super) fn with_refusals(
        &self,
        compared: Vec<(Object, Presence)>,
    ) -> Vec<(Object, Presence)> {
        let differs = |object: Object| {
            compared
                .iter()
                .any(|it| it.0 == object && it.1 != Presence::Current)
        };
        let refused = self
            .memory
            .update(ObjectKey::of(self.cluster).uid, |state| {
                let refused = &mut state.refused_objects;
                refused.retain(|object, (request, _)| {
                    *request == self.request(*object) && differs(*object)
                });
                refused.clone()
            });
        let with_refusal = |(object, presence)| match refused.get(&object) {
            Some((_, why)) => (object, Presence::Refused { why: why.clone() }),
            None => (object, presence),
        };
        compared.into_iter().map(with_refusal).collect()
    }
}

/// Returns true if an object is known to be refused, and so is not worth a read.
pub(super) fn is_refused(memory: &Memory, cluster: &str, object: Object) -> bool {
    memory.update(cluster, |it| it.refused_objects.contains_key(&object))
}
