//! The spec history in the annotations of a cluster's StatefulSet and ConfigMap: the accepted spec,
//! the proven spec (the last on which every broker was healthy), and the halted rollout.

use kube::ResourceExt;
use rivven_fsm::cluster as fsm;
use rivven_fsm::cluster::rollback::{self, Release, UpgradeFrom};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::resize::{Resizable, without_sizes};
pub use super::revision::Revision;
use crate::api::reach::Reach;
use crate::api::{RivvenCluster, RivvenClusterSpec};
use crate::broker::capabilities::ANNOTATION;
use crate::cluster::render::{self, Generation};
use crate::names;
use crate::shared::accepted_spec::is_within_limits;

/// The annotation that records a halted rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Halt {
    /// The hash of the pod template, the only part of a spec that can break a broker.
    pub template: String,
    /// The StatefulSet revision of that template.
    pub revision: String,
    /// The broker that did not recover.
    pub broker: u32,
    /// The reason, for users.
    pub message: String,
}

/// The current and previous specs of the brokers.
#[derive(Default)]
pub(crate) struct History {
    /// The revision that was in force when the StatefulSet was last written.
    pub(super) accepted: Option<Revision>,
    /// The last revision on which every broker was healthy.
    pub(super) proven: Option<Revision>,
    pub(super) halt: Option<Halt>,
    pub(super) upgrade_from: Option<UpgradeFrom>,
    pub(super) resizable: Option<Resizable>,
    pub(super) held: Option<Reach>,
    pub(super) logins_ended: Option<i64>,
    /// A pod of the proven spec could not start any more.
    pub(super) is_proven_broken: bool,
    /// The annotations of the live pod template, where there is one.
    pod_annotations: Option<Value>,
    /// The StatefulSet is scaled to zero while its volumes are expanded.
    stopped: bool,
    /// The only broker cannot start, perhaps because its write-ahead log was not trimmed.
    pub(super) needs_repair: bool,
}

impl History {
    pub(super) fn of(set: &Value) -> Self {
        fn read<T: serde::de::DeserializeOwned>(set: &Value, annotation: &str) -> Option<T> {
            let text = set
                .pointer("/metadata/annotations")?
                .get(annotation)?
                .as_str()?;
            serde_json::from_str(text).ok()
        }
        let is_valid = |revision: &Revision| is_within_limits(&revision.spec);
        Self {
            accepted: read(set, names::ACCEPTED_SPEC).filter(is_valid),
            proven: read(set, names::PROVEN_SPEC).filter(is_valid),
            halt: read(set, names::HALTED),
            upgrade_from: read(set, names::UPGRADE_FROM),
            resizable: read(set, names::RESIZABLE),
            // The API server omits empty maps, so a template without annotations is `Some(Null)`.
            pod_annotations: set
                .pointer("/spec/template")
                .map(|template| template["metadata"]["annotations"].clone()),
            stopped: set.pointer("/spec/replicas").and_then(Value::as_u64) == Some(0),
            held: read(set, names::HELD_ACCESS),
            logins_ended: read(set, names::LOGINS_ENDED),
            is_proven_broken: false,
            needs_repair: false,
        }
    }

    /// Returns the requested revision. A standalone broker stays standalone on a version that
    /// supports clustering, because its records cannot be migrated into a cluster.
    pub(super) fn requested(&self, cluster: &RivvenCluster) -> Revision {
        let annotation = cluster.annotations().get(ANNOTATION);
        let requested = Revision {
            // These take effect even if the rest of the spec is refused, so they are not recorded.
            spec: RivvenClusterSpec {
                paused: false,
                stopped: false,
                ..cluster.spec.clone()
            },
            overrides: annotation.cloned(),
            generation: Generation::NEWEST,
            proxy_image: None,
            trimmer_image: None,
            check_image: None,
            omitted_because: None,
            has_tried_smaller_pod: false,
            omits_launcher: false,
        };
        let is_standalone = |revision: &Revision| {
            revision.spec.replicas == 1 && !revision.capabilities().clustering
        };
        let stays =
            requested.spec.replicas == 1 && self.accepted.as_ref().is_some_and(is_standalone);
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

    /// Returns `revision` with its desired pod generation. Running pods keep theirs until something
    /// else changes the template, and then get the newest, so an operator upgrade restarts nothing.
    /// The result is boxed because it is held across awaits.
    pub(super) fn with_generation(
        &self,
        revision: &Revision,
        input: &render::Input<'_>,
    ) -> Box<Revision> {
        let with = |generation| {
            Box::new(Revision {
                generation,
                ..revision.clone()
            })
        };
        // An operator upgrade must not retry a halted rollout.
        if let Some(halt) = &self.halt
            && let Some(halted) = Generation::all()
                .map(with)
                .filter(|of| of.template(input) == halt.template)
                .last()
        {
            return halted;
        }
        let runs = !self.stopped && !self.needs_repair;
        let Some(accepted) = self.accepted.as_ref().filter(|_| runs) else {
            return with(Generation::NEWEST);
        };
        // A missing proxy otherwise counts as left out, and would not return when the opt-out is removed.
        let has_opted_out =
            accepted.spec.disables_proxy() && accepted.generation >= Generation::PROTECTED;
        let kept = |generation| {
            let mut kept = with(generation);
            kept.omitted_because.clone_from(&accepted.omitted_because);
            kept.has_tried_smaller_pod = accepted.has_tried_smaller_pod;
            kept.omits_launcher = accepted.omits_launcher;
            if revision.needs_check() {
                kept.check_image.clone_from(&accepted.check_image);
            }
            if (revision.has_proxy() || revision.has_default_proxy()) && !has_opted_out {
                kept.proxy_image.clone_from(&accepted.proxy_image);
            }
            if revision.needs_trimmer() {
                kept.trimmer_image.clone_from(&accepted.trimmer_image);
            }
            kept
        };
        let mut before = accepted.at(accepted.generation, input);
        let after = if revision.has_same_spec(accepted) {
            before.clone()
        } else {
            kept(accepted.generation).at(accepted.generation, input)
        };
        if let (Some(pod_annotations), Some(annotations)) =
            (&self.pod_annotations, &mut before.metadata.annotations)
        {
            let recorded = render::NOTES.iter().filter_map(|key| {
                Some((
                    (*key).to_owned(),
                    pod_annotations.get(key)?.as_str()?.to_owned(),
                ))
            });
            annotations.retain(|key, _| !render::NOTES.contains(&key.as_str()));
            annotations.extend(recorded);
        }
        match after == before || without_sizes(&json!(after)) == without_sizes(&json!(before)) {
            // Without a live template, a newer operator's generation cannot be kept.
            true if self.pod_annotations.is_none() => {
                kept(accepted.generation.min(Generation::NEWEST))
            }
            true => kept(accepted.generation),
            false => with(Generation::NEWEST),
        }
    }

    /// Returns the halt while the spec still requests its template, a proven spec exists, and the
    /// broker is not available on that template. If the broker recovers late, the rollout resumes.
    pub(super) fn active_halt(
        &self,
        requested: &RivvenClusterSpec,
        template: &str,
        brokers: &[fsm::Broker],
    ) -> Option<&Halt> {
        let halt = self
            .halt
            .as_ref()
            .filter(|halt| halt.template == template)?;
        let (proven, requested) = (release(&self.proven.as_ref()?.spec), release(requested));
        let failed = (halt.broker, halt.revision.as_str());
        (!rollback::has_halt_ended(proven, requested, failed, brokers)).then_some(halt)
    }

    /// Returns true if the rollout of this template was halted, whether or not the halt still applies.
    pub(super) fn was_halted(&self, template: &str) -> bool {
        self.halt
            .as_ref()
            .is_some_and(|halt| halt.template == template)
    }

    /// Returns true if a failed rollout can return to the proven spec.
    pub(super) fn can_roll_back(&self, input: &render::Input<'_>, brokers: &[fsm::Broker]) -> bool {
        let (Some(proven), Some(accepted)) = (&self.proven, &self.accepted) else {
            return false;
        };
        let (to, from) = (release(&proven.spec), release(&accepted.spec));
        let is_safe = rollback::may_return(to, from, self.upgrade_from.as_ref(), brokers);
        is_safe
            && !self.is_proven_broken
            && proven != accepted
            && proven.template(input) != accepted.template(input)
    }

    /// Returns the proven spec to record along with `in_force`. A healthy spec is recorded just
    /// before it changes and after each rollout, because a broker may later fail for other reasons.
    pub(super) fn next_proven<'a>(
        &'a self,
        in_force: &'a Revision,
        input: &render::Input<'_>,
        set: Option<&fsm::StatefulSet>,
        brokers: &[fsm::Broker],
    ) -> Option<&'a Revision> {
        let accepted = self.accepted.as_ref()?;
        if !rollback::is_proven(accepted.spec.replicas, set, brokers) {
            return self.proven.as_ref();
        }
        // Record it now, or the same change would cause two writes.
        let no_restart = accepted == in_force || in_force.has_same_pods(accepted, input);
        if no_restart {
            self.proven.as_ref().map(|_| in_force)
        } else {
            Some(accepted)
        }
    }
}

fn release(spec: &RivvenClusterSpec) -> Release<'_> {
    Release::new(&spec.image, spec.release(), spec.replicas)
}

/// Writes the history to a desired object. The ConfigMap needs it too, because the StatefulSet is
/// deleted and recreated after a volume expansion.
pub(super) fn annotate(
    object: &mut Value,
    in_force: &Revision,
    proven: Option<&Revision>,
    halt: Option<&Halt>,
) {
    let annotations = &mut object["metadata"]["annotations"];
    annotations[names::ACCEPTED_SPEC] = json!(json!(in_force).to_string());
    if let Some(proven) = proven {
        annotations[names::PROVEN_SPEC] = json!(json!(proven).to_string());
    }
    if let Some(halt) = halt {
        annotations[names::HALTED] = json!(json!(halt).to_string());
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    fn cluster(replicas: u32, version: &str) -> RivvenCluster {
        let spec =
            serde_json::from_value(json!({ "replicas": replicas, "version": version })).unwrap();
        RivvenCluster::new("x", spec)
    }

    /// Returns the history after `revision` was in force.
    fn after(revision: &Revision) -> History {
        let mut set = json!({ "metadata": { "annotations": {} } });
        annotate(&mut set, revision, None, None);
        History::of(&set)
    }

    #[test]
    fn standalone_broker_stays_standalone_after_upgrade() {
        let standalone = History::default().requested(&cluster(1, "0.0.22"));
        let upgraded = after(&standalone).requested(&cluster(1, "0.1.0"));
        assert!(!upgraded.capabilities().clustering && upgraded.capabilities().tls);
        assert_eq!(
            after(&upgraded).requested(&cluster(1, "0.1.0")),
            upgraded,
            "for good"
        );
        assert!(
            after(&upgraded)
                .requested(&cluster(3, "0.1.0"))
                .capabilities()
                .clustering,
            "which is refused then"
        );
        assert!(
            History::default()
                .requested(&cluster(1, "0.1.0"))
                .capabilities()
                .clustering,
            "a new one is a member"
        );
    }
}
