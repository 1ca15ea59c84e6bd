//! What becomes of each step of the operator.

use std::collections::BTreeSet;

use rivven_fsm::cluster::{Object, Pod, Presence, Resize, Step};

use super::{Set, World};

impl World {
    #[allow(
        clippy::too_many_lines,
        reason = "a list of steps and of what comes of each"
    )]
    pub(super) fn carry_out(&mut self, step: &Step) -> Result<(), String> {
        self.steps.push(step.clone());
        match step {
            Step::AddFinalizer => self.finalizer = true,
            Step::RemoveFinalizer => self.finalizer = false,
            Step::Apply(Object::StatefulSet) => {
                let (template, size) = (self.in_force().to_owned(), self.size_in_force());
                let (halted, to_be_proven) = (self.halt().is_some(), self.to_be_proven());
                let before = self.set.take();
                // As observed when the spec changes: what every broker runs well on is then what
                // there is to go back to.
                let well = |set: &Set| {
                    let on = |pod: &Option<Pod>| {
                        pod.as_ref()
                            .is_some_and(|p| p.is_up() && p.revision == set.template)
                    };
                    self.wanted_pods().all(on).then(|| set.template.clone())
                };
                let changes = before.as_ref().is_some_and(|set| set.template != template);
                let proven = match &before {
                    Some(set) if changes || to_be_proven => {
                        well(set).or_else(|| set.proven.clone())
                    }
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
            Step::Apply(object) => {
                for (other, is) in &mut self.objects {
                    if other == object {
                        *is = Presence::Current;
                    }
                }
            }
            Step::DeleteObject { object, .. } => self.objects.retain(|(other, _)| other != object),
            Step::CreateVolume | Step::ReleaseVolume { .. } => {
                return Err("this cluster begins with no backup".to_owned());
            }
            Step::AdoptVolume { claim, .. } => {
                self.claims
                    .iter_mut()
                    .flatten()
                    .filter(|c| c.name == *claim)
                    .for_each(|c| c.ours = true);
            }
            Step::Bootstrap { founder } => {
                let founder = *founder as usize;
                if self.told.iter().any(|told| *told) || !self.runs(founder) {
                    return Err(format!(
                        "bootstrap of a cluster that is one already: {:?}",
                        self.told
                    ));
                }
                self.told[founder] = true;
                self.voters = (0..self.replicas).collect();
                self.bootstraps += 1;
            }
            Step::CreateCanary { .. } | Step::RecordCanary(_) => {
                return Err("this world has no canary".to_owned());
            }
            Step::MarkFormed => self.formed = true,
            Step::ElectLeaders { leaders } => {
                for l in leaders {
                    let mut led = self
                        .partitions
                        .iter_mut()
                        .filter(|p| p.topic == l.topic && p.id == l.partition);
                    match led.find(|p| p.in_sync.contains(&l.to)) {
                        Some(partition) => partition.leader = Some(l.to),
                        None => return Err(format!("{l:?} is not in sync")),
                    }
                }
            }
            Step::HaltRollout {
                broker,
                revision,
                message,
                ..
            } => {
                let Some(set) = &mut self.set else {
                    return Err("no StatefulSet to halt".to_owned());
                };
                set.halted = Some((revision.clone(), *broker, message.clone()));
            }
            Step::ExpandVolume { claim, bytes, .. } => {
                for it in self
                    .claims
                    .iter_mut()
                    .flatten()
                    .filter(|it| it.name == *claim)
                {
                    if *bytes < it.capacity.unwrap_or(0) {
                        return Err(format!(
                            "the API server lets no claim shrink: {it:?} to {bytes}"
                        ));
                    }
                    (it.requested, it.asked, it.resize) =
                        (*bytes, Some(*bytes), Resize::NotReported);
                }
            }
            Step::TryExpansion { .. } => {}
            Step::RecordGrowth { claim, bytes, .. } => {
                if bytes.is_some_and(|bytes| bytes > self.size_in_force()) && !self.is_full() {
                    return Err(format!(
                        "grown to {bytes:?} by figures of the past: {self:#?}"
                    ));
                }
                self.claims
                    .iter_mut()
                    .flatten()
                    .filter(|it| it.name == *claim)
                    .for_each(|it| it.grows_to = *bytes);
            }
            Step::OrphanStatefulSet { .. } => self.set = None,
            Step::Scale { replicas, .. } => {
                let Some(set) = &mut self.set else {
                    return Err("no StatefulSet to scale".to_owned());
                };
                set.replicas = *replicas;
            }
            Step::AddLearner { ordinal } => {
                if self.leader().is_none() || !self.learners.insert(*ordinal) {
                    return Err(format!("broker {ordinal} cannot learn, or learns already"));
                }
                // Whatever it knew is replaced when it has caught up.
                self.told[*ordinal as usize] = false;
            }
            Step::ChangeVoters { voters } => self.change_voters(voters)?,
            Step::TransferController { to } => self.heir = Some(*to as usize),
            Step::RecordMoves { moves } => self.moves.clone_from(moves),
            Step::Reassign {
                topic,
                partition,
                replicas,
            } => self.reassign(topic, *partition, replicas)?,
            Step::RecordEmpty { claim, since, .. } => {
                self.claims
                    .iter_mut()
                    .flatten()
                    .filter(|c| c.name == *claim)
                    .for_each(|c| c.empty_since = *since);
            }
            Step::RestartPod { ordinal, uid } => {
                let pod = self
                    .pods
                    .get_mut(*ordinal as usize)
                    .and_then(Option::as_mut);
                match pod {
                    Some(pod) if pod.uid == *uid => pod.terminating = true,
                    other => {
                        return Err(format!(
                            "the API server refuses the eviction of {uid}: {other:?}"
                        ));
                    }
                }
            }
            Step::DeletePod { ordinal, .. } => {
                self.pods[*ordinal as usize]
                    .iter_mut()
                    .for_each(|pod| pod.terminating = true);
            }
            Step::DeleteStatefulSet { .. } => {
                let Some(set) = &mut self.set else {
                    return Err("no StatefulSet to delete".to_owned());
                };
                set.deleting = true;
            }
            Step::KeepVolume { claim, .. } => {
                self.claims
                    .iter_mut()
                    .flatten()
                    .filter(|c| c.name == *claim)
                    .for_each(|c| c.application = None);
            }
            Step::DeleteVolume { claim, .. } => {
                self.claims
                    .iter_mut()
                    .flatten()
                    .filter(|c| c.name == *claim)
                    .for_each(|c| c.deleting = true);
            }
        }
        Ok(())
    }

    fn change_voters(&mut self, wanted: &[u32]) -> Result<(), String> {
        let wanted: BTreeSet<u32> = wanted.iter().copied().collect();
        let votes = |voters: &BTreeSet<u32>| {
            let able = voters
                .iter()
                .filter(|o| self.runs(**o as usize) && self.told[**o as usize])
                .count();
            2 * able > voters.len()
        };
        if self.leader().is_none()
            || !votes(&wanted)
            || !wanted.iter().all(|o| self.is_member(*o as usize))
        {
            return Err(format!(
                "{wanted:?} cannot vote: {:?} {:?}",
                self.voters, self.learners
            ));
        }
        self.learners.retain(|learner| !wanted.contains(learner));
        self.voters = wanted;
        Ok(())
    }

    /// As the broker does it: whoever leaves is no longer in sync, and one that is must be left.
    fn reassign(&mut self, topic: &str, id: u32, wanted: &[u32]) -> Result<(), String> {
        let found = self
            .partitions
            .iter_mut()
            .find(|p| &*p.topic == topic && p.id == id);
        let Some(found) = found else {
            return Err(format!("{topic}/{id} is not there"));
        };
        found.replicas = wanted.to_vec();
        found.in_sync.retain(|replica| wanted.contains(replica));
        found.leader = found
            .leader
            .filter(|leader| found.in_sync.contains(leader))
            .or(found.in_sync.first().copied());
        if found.in_sync.is_empty() {
            Err(format!("{found} lost every record"))
        } else {
            Ok(())
        }
    }
}
