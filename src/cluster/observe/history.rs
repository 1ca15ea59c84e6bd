//! The specs that the brokers of a cluster run and ran by, as its StatefulSet and its ConfigMap
//! carry them: the one in force, the last one that every broker ran well on, and the rollout that
//! was halted.

use kube::ResourceExt;
use rivven_fsm::cluster::{self as fsm, Capabilities};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::upgrade::UpgradeFrom;
use crate::api::{RivvenCluster, RivvenClusterSpec};
use crate::broker::capabilities::ANNOTATION;
use crate::broker::{as_reported, capabilities, capabilities_of};
use crate::cluster::render::{self, Generation};
use crate::k8s::compare;
use crate::names;
use crate::shared::accepted_spec::is_within_limits;

/// A rollout that was halted, as it stands in the annotation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Halt {
    /// The hash of the pod template: nothing else of a spec can break a broker.
    pub template: String,
    /// The revision that it had.
    pub revision: String,
    /// The broker that did not come back.
    pub broker: u32,
    /// Why, for a person.
    pub message: String,
}

/// A spec, and what its user said of its brokers then.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Revision {
    /// The spec.
    #[serde(flatten)]
    pub spec: RivvenClusterSpec,
    /// The annotation [`ANNOTATION`] of that time. What runs goes on as it was begun: with another
    /// answer to whether brokers are one cluster, their restart would make unrelated stores of
    /// them.
    #[serde(
        rename = "capabilities",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    overrides: Option<String>,
    /// How its pods are made.
    #[serde(
        rename = "podGeneration",
        default,
        skip_serializing_if = "Generation::is_first"
    )]
    pub(super) generation: Generation,
}

impl Revision {
    /// What the brokers can do, or what is wrong with the annotation.
    pub(super) fn check(&self) -> Result<Capabilities, String> {
        capabilities_of(
            self.spec.release(),
            self.spec.replicas,
            self.overrides.as_deref(),
        )
    }

    /// What the brokers can do, as far as the spec tells.
    pub(super) fn capabilities(&self) -> Capabilities {
        self.check()
            .unwrap_or_else(|_| capabilities(self.spec.release()))
    }

    /// What the brokers can do by the versions that they report, where the spec does not tell.
    pub(super) fn as_reported(&self, brokers: &[fsm::Broker]) -> Capabilities {
        let told = brokers.iter().filter_map(|broker| match &broker.answer {
            fsm::Answer::Reported { version, .. } => Some(version.as_str()),
            _ => None,
        });
        as_reported(
            self.capabilities(),
            self.spec.release(),
            told,
            self.overrides.as_deref(),
        )
    }

    /// The input that the objects of this revision are rendered from.
    pub(super) fn input<'a>(&'a self, of: &render::Input<'a>) -> render::Input<'a> {
        render::Input {
            spec: &self.spec,
            capabilities: self.capabilities(),
            ..*of
        }
    }

    /// The hash of the pod template.
    pub(super) fn template(&self, input: &render::Input<'_>) -> String {
        compare::hash(&self.at(self.generation, input))
    }

    /// Whether its user says the same: of one generation, their templates are one.
    fn says_as(&self, other: &Self) -> bool {
        (&self.spec, &self.overrides) == (&other.spec, &other.overrides)
    }

    /// Whether brokers that run well on `other` do so on this one, as none restarts for it.
    fn is_as_proven_as(&self, other: &Self, input: &render::Input<'_>) -> bool {
        self.generation == other.generation
            && self.spec.replicas == other.spec.replicas
            && self.template(input) == other.template(input)
    }

    /// The pod template that a generation makes of the spec.
    fn at(&self, generation: Generation, input: &render::Input<'_>) -> Value {
        render::template(generation, &self.input(input))
    }

    /// Whether a newer operator made the pods, before a downgrade. They stay as they are.
    pub(super) fn is_of_a_newer_operator(&self) -> bool {
        self.generation > Generation::NEWEST
    }

    /// What can happen to its brokers as their pods are not of the newest generation. Not every
    /// cluster lacks what a generation brought: then its template is the same.
    pub(super) fn risks(&self, input: &render::Input<'_>) -> Vec<&'static str> {
        let mut later = self.generation.later().peekable();
        if later.peek().is_none() {
            return Vec::new();
        }
        let mut now = self.at(self.generation, input);
        let matters = |(generation, _): &(Generation, _)| {
            let next = self.at(*generation, input);
            std::mem::replace(&mut now, next.clone()) != next
        };
        later.filter(matters).filter_map(|(_, what)| what).collect()
    }
}

/// The specs that the brokers run and ran by.
#[derive(Default)]
pub(crate) struct History {
    /// The revision that was in force when the StatefulSet was last written.
    pub(super) accepted: Option<Revision>,
    /// The last revision that every broker ran well on.
    pub(super) proven: Option<Revision>,
    halt: Option<Halt>,
    pub(super) upgrade_from: Option<UpgradeFrom>,
    /// The annotations of the live pod template, where there is one.
    notes: Option<Value>,
    /// None of the brokers is to run: they are stopped while their volumes grow.
    stopped: bool,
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
            // The API server leaves out what is empty: there is a template, and nothing is noted on
            // it.
            notes: set
                .pointer("/spec/template")
                .map(|template| template["metadata"]["annotations"].clone()),
            stopped: set.pointer("/spec/replicas").and_then(Value::as_u64) == Some(0),
        }
    }

    /// What the spec asks for now. A broker that runs alone goes on alone when it moves to a
    /// version that clusters: its records could not move into a cluster.
    pub(super) fn requested(&self, cluster: &RivvenCluster) -> Revision {
        let said = cluster.annotations().get(ANNOTATION);
        let requested = Revision {
            spec: cluster.spec.clone(),
            overrides: said.cloned(),
            generation: Generation::NEWEST,
        };
        let is_alone = |revision: &Revision| {
            revision.spec.replicas == 1 && !revision.capabilities().clustering
        };
        let goes_on = requested.spec.replicas == 1 && self.accepted.as_ref().is_some_and(is_alone);
        if !goes_on || is_alone(&requested) {
            return requested;
        }
        // The entries of the user come later, and win.
        let alone = ["clustering=false"]
            .into_iter()
            .chain(said.map(String::as_str))
            .collect::<Vec<_>>()
            .join(",");
        Revision {
            overrides: Some(alone),
            ..requested
        }
    }

    /// `revision`, with pods of the generation that they are to have. Those that run keep theirs
    /// until something else changes their template, and get the newest with that: an upgrade of the
    /// operator restarts nobody. Boxed, as it is held while others are waited for.
    pub(super) fn settled(&self, revision: &Revision, input: &render::Input<'_>) -> Box<Revision> {
        let with = |generation| {
            Box::new(Revision {
                generation,
                ..revision.clone()
            })
        };
        // Nor does an upgrade try a halted rollout again.
        if let Some(halt) = &self.halt
            && let Some(halted) = Generation::all()
                .map(with)
                .filter(|of| of.template(input) == halt.template)
                .last()
        {
            return halted;
        }
        let Some(accepted) = self.accepted.as_ref().filter(|_| !self.stopped) else {
            return with(Generation::NEWEST);
        };
        let mut was = accepted.at(accepted.generation, input);
        let is = if revision.says_as(accepted) {
            was.clone()
        } else {
            revision.at(accepted.generation, input)
        };
        if let (Some(notes), Some(annotations)) =
            (&self.notes, was["metadata"]["annotations"].as_object_mut())
        {
            let noted = render::NOTES
                .iter()
                .filter_map(|key| Some(((*key).to_owned(), notes.get(key)?.clone())));
            annotations.retain(|key, _| !render::NOTES.contains(&key.as_str()));
            annotations.extend(noted);
        }
        match is == was {
            // There is no template that a newer operator made, so there is nothing to keep of it.
            true if self.notes.is_none() => with(accepted.generation.min(Generation::NEWEST)),
            true => with(accepted.generation),
            false => with(Generation::NEWEST),
        }
    }

    /// The halt, as long as it stands: the spec still asks for that template, there is a spec to go
    /// back to, and the broker is still not well on it. A broker that came to life late lifts it,
    /// and the rollout goes on.
    pub(super) fn standing_halt(&self, template: &str, brokers: &[fsm::Broker]) -> Option<&Halt> {
        let halt = self
            .halt
            .as_ref()
            .filter(|halt| halt.template == template && self.proven.is_some())?;
        let came_back = |broker: &fsm::Broker| {
            broker.ordinal == halt.broker && broker.is_available_on(&halt.revision)
        };
        (!brokers.iter().any(came_back)).then_some(halt)
    }

    /// What the StatefulSet is to carry as the last proven spec once `in_force` is in force. What
    /// every broker runs well on now is noted when it is about to change, and after each rollout:
    /// later a broker may be ill for another reason.
    pub(super) fn proven_then<'a>(
        &'a self,
        in_force: &'a Revision,
        input: &render::Input<'_>,
        set: Option<&fsm::StatefulSet>,
        brokers: &[fsm::Broker],
    ) -> Option<&'a Revision> {
        let accepted = self.accepted.as_ref()?;
        let is_proven = set
            .and_then(|set| set.update_revision.as_ref())
            .is_some_and(|revision| {
                let runs = |ordinal| {
                    brokers
                        .iter()
                        .any(|broker| broker.ordinal == ordinal && broker.is_available_on(revision))
                };
                (0..accepted.spec.replicas).all(runs)
            });
        if !is_proven {
            return self.proven.as_ref();
        }
        // At once, or the same change would be written twice.
        let restarts_nobody = accepted == in_force || in_force.is_as_proven_as(accepted, input);
        if restarts_nobody {
            self.proven.as_ref().map(|_| in_force)
        } else {
            Some(accepted)
        }
    }
}

/// Puts on a desired object what it is to carry. Not only the StatefulSet: it is taken away and
/// made anew when its volumes have grown, and what was in force must still be known then.
pub(super) fn carry(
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

    /// What is known after `revision` was in force.
    fn after(revision: &Revision) -> History {
        let mut set = json!({ "metadata": { "annotations": {} } });
        carry(&mut set, revision, None, None);
        History::of(&set)
    }

    #[test]
    fn a_broker_that_runs_alone_goes_on_alone_whatever_its_version() {
        let alone = History::default().requested(&cluster(1, "0.0.22"));
        let upgraded = after(&alone).requested(&cluster(1, "0.1.0"));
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
