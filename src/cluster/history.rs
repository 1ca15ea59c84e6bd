//! The history of a cluster's specs, in the annotations of its StatefulSet and ConfigMap.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use rivven_fsm::change::{self, PodOptions};

use super::revision::Revision;
use crate::annotations::{self, Annotation, Annotations, Json};
use crate::api::{RivvenCluster, RivvenClusterSpec};
use crate::shared::accepted_spec::{self, is_within_limits};

pub(super) type History = change::History<Revision>;

const LAST_GOOD: Annotation<Json<Revision>> = annotations::PROVEN_SPEC.holding();

pub(super) fn read(object: &ObjectMeta) -> History {
    let is_valid = |revision: &Revision| is_within_limits(&revision.spec);
    History {
        accepted: accepted_spec::read(object).filter(is_valid),
        last_good: object.load(LAST_GOOD).filter(is_valid),
        halt: object.load(annotations::HALTED),
        upgrade_from: object.load(annotations::UPGRADE_FROM),
    }
}

pub(super) fn write(object: &mut ObjectMeta, history: &History) {
    if let Some(accepted) = &history.accepted {
        accepted_spec::write(object, accepted);
    }
    object.store_any(LAST_GOOD, history.last_good.as_ref());
    object.store_any(annotations::HALTED, history.halt.as_ref());
    object.store_any(annotations::UPGRADE_FROM, history.upgrade_from.as_ref());
}

/// Returns the requested revision. A standalone broker stays standalone on a version that
/// supports clustering, because its records cannot be migrated into a cluster.
pub(super) fn requested(history: &History, cluster: &RivvenCluster) -> Revision {
    let annotation = cluster.annotations().load(annotations::CAPABILITIES);
    let requested = Revision {
        // These take effect even if the rest of the spec is refused, so they are not recorded.
        spec: Box::new(RivvenClusterSpec {
            paused: false,
            stopped: false,
            ..cluster.spec.clone()
        }),
        overrides: annotation.cloned(),
        is_same_as_latest: false,
        options: PodOptions::newest(),
    };
    let is_standalone =
        |revision: &Revision| revision.spec.replicas == 1 && !revision.capabilities().clustering;
    let stays =
        requested.spec.replicas == 1 && history.accepted.as_ref().is_some_and(is_standalone);
    if !stays || is_standalone(&requested) {
        return requested;
    }
    // The user's entries come last and take precedence.
    let standalone = ["clustering=false"]
        .into_iter()
        .chain(annotation.map(String::as_str))
        .collect::<Vec<_>>()
        .join(",");
    Revision {
        overrides: Some(standalone),
        ..requested
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use serde_json::json;

    use super::*;

    fn cluster(replicas: u32, version: &str) -> RivvenCluster {
        let spec =
            serde_json::from_value(json!({ "replicas": replicas, "version": version })).unwrap();
        RivvenCluster::new("x", spec)
    }

    /// Returns the history after `revision` was in force.
    fn after(revision: &Revision) -> History {
        let mut set = ObjectMeta::default();
        let history = History {
            accepted: Some(revision.clone()),
            ..History::default()
        };
        write(&mut set, &history);
        read(&set)
    }

    #[test]
    fn standalone_broker_stays_standalone_after_upgrade() {
        let standalone = requested(&History::default(), &cluster(1, "0.0.22"));
        let upgraded = requested(&after(&standalone), &cluster(1, "0.1.0"));
        assert!(!upgraded.capabilities().clustering && upgraded.capabilities().tls);
        assert_eq!(
            requested(&after(&upgraded), &cluster(1, "0.1.0")),
            upgraded,
            "for good"
        );
        assert!(
            requested(&after(&upgraded), &cluster(3, "0.1.0"))
                .capabilities()
                .clustering,
            "which is refused then"
        );
        assert!(
            requested(&History::default(), &cluster(1, "0.1.0"))
                .capabilities()
                .clustering,
            "a new one is a member"
        );
    }
}
