//! Checks and applies the operator's steps. `effects::apply` defines their observable effect.

use std::collections::BTreeSet;

use rivven_fsm::cluster::{
    Claim, Object, Observation, Operations, Pod, Presence, Resize, Step, effects,
};

use super::{Set, World};

impl World {
    pub(super) fn carry_out(&mut self, step: &Step) -> Result<(), String> {
        self.steps.push(step.clone());
        if !self.accepts(step) {
            return Err(format!("{step:?} is refused: {self:#?}"));
        }
        let mut seen = self.observe();
        effects::apply(&mut seen, &mut Operations::default(), step);
        self.apply_unobserved(step, &seen);
        self.store(seen);
        Ok(())
    }

    /// Whether the API server or the broker accepts the step, and it is safe.
    fn accepts(&self, step: &Step) -> bool {
        match step {
            Step::CreateVolume
            | Step::ReleaseVolume { .. }
            | Step::CreateCanary { .. }
            | Step::RecordCanary(_)
            | Step::ResizePod { .. }
            | Step::RetainVolume { .. }
            | Step::RecordRebuild(_) => false,
            Step::HaltRollout { .. } | Step::Scale { .. } | Step::DeleteStatefulSet { .. } => {
                self.set.is_some()
            }
            Step::Bootstrap { founder } => {
                !self.bootstrapped.contains(&true) && self.runs(*founder as usize)
            }
            Step::ElectLeaders { leaders } => leaders
                .iter()
                .all(|it| self.in_sync(&it.topic, it.partition).contains(&it.to)),
            Step::Reassign {
                topic,
                partition,
                replicas,
            } => self
                .in_sync(topic, *partition)
                .iter()
                .any(|replica| replicas.contains(replica)),
            Step::ExpandVolume { claim, bytes, .. } => self
                .claims
                .iter()
                .flatten()
                .all(|it| it.name != *claim || it.capacity <= Some(*bytes)),
            Step::RecordGrowth { bytes, .. } => {
                *bytes <= Some(self.size_in_force()) || self.is_full()
            }
            Step::AddLearner { ordinal } => {
                self.leader().is_some() && !self.learners.contains(ordinal)
            }
            Step::ChangeVoters { voters } => {
                let mut ordinals = voters.iter().map(|ordinal| *ordinal as usize);
                let able = ordinals
                    .clone()
                    .filter(|o| self.runs(*o) && self.bootstrapped[*o])
                    .count();
                self.leader().is_some()
                    && 2 * able > voters.len()
                    && ordinals.all(|o| self.is_member(o))
            }
            Step::RestartPod { ordinal, uid } => self.pods[*ordinal as usize]
                .as_ref()
                .is_some_and(|pod| pod.uid == *uid),
            _ => true,
        }
    }

    fn in_sync(&self, topic: &str, id: u32) -> &[u32] {
        let found = self
            .partitions
            .iter()
            .find(|it| &*it.topic == topic && it.id == id);
        found.map_or(&[], |it| &it.in_sync)
    }

    /// Updates the state from which observations are derived: templates, and the brokers' volumes.
    fn apply_unobserved(&mut self, step: &Step, seen: &Observation) {
        match step {
            Step::Apply(Object::StatefulSet) => self.write_template(),
            Step::HaltRollout {
                broker,
                revision,
                message,
                ..
            } => {
                if let Some(set) = &mut self.set {
                    set.halted = Some((revision.clone(), *broker, message.clone()));
                }
            }
            Step::Bootstrap { founder } => {
                self.bootstrapped[*founder as usize] = true;
                self.bootstraps += 1;
            }
            // The learner's old membership is replaced when it has caught up.
            Step::AddLearner { ordinal } => self.bootstrapped[*ordinal as usize] = false,
            Step::TransferController { to } => self.heir = Some(*to as usize),
            _ => {}
        }
        if matches!(
            step,
            Step::Bootstrap { .. } | Step::AddLearner { .. } | Step::ChangeVoters { .. }
        ) {
            (self.voters, self.learners) = effects::members(seen);
        }
    }

    fn store(&mut self, seen: Observation) {
        if let Some(partitions) = seen.known_partitions() {
            self.partitions = partitions.to_vec();
        }
        (self.finalizer, self.formed, self.moves) = (seen.finalizer, seen.formed, seen.moves);
        self.objects = seen.objects;
        self.objects
            .retain(|(object, _)| *object != Object::StatefulSet);
        self.set = self
            .set
            .take()
            .zip(seen.stateful_set)
            .map(|(set, seen)| Set {
                replicas: seen.replicas,
                deleting: seen.deleting,
                ..set
            });
        for broker in seen.brokers {
            self.pods[broker.ordinal as usize] = broker.pod;
            // `seen_at` never advances here, so the cooldown would prevent a second expansion.
            self.claims[broker.ordinal as usize] = broker.claim.map(|claim| Claim {
                asked_at: None,
                ..claim
            });
        }
    }

    fn write_template(&mut self) {
        let (template, size) = (self.in_force().to_owned(), self.size_in_force());
        let (halted, to_be_proven) = (self.halt().is_some(), self.to_be_proven());
        let before = self.set.take();
        // When the spec changes, a template on which every broker is healthy becomes the rollback
        // target.
        let well = |set: &Set| {
            let on = |pod: &Option<Pod>| {
                pod.as_ref()
                    .is_some_and(|p| p.is_up() && p.revision == set.template)
            };
            self.wanted_pods().all(on).then(|| set.template.clone())
        };
        let changes = before.as_ref().is_some_and(|set| set.template != template);
        let proven = match &before {
            Some(set) if changes || to_be_proven => well(set).or_else(|| set.proven.clone()),
            Some(set) => set.proven.clone(),
            None => None,
        };
        self.set = Some(Set {
            template,
            observed: before.as_ref().and_then(|set| set.observed.clone()),
            proven,
            replicas: before.as_ref().map_or(self.replicas, |set| set.replicas),
            claims: before.as_ref().map_or(size, |set| set.claims),
            halted: before.and_then(|set| set.halted).filter(|_| halted),
            deleting: false,
        });
    }
}
