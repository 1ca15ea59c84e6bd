//! Simulates each step's effect on the observed state, for the forecast and the state machine tests.

use std::collections::BTreeSet;

use super::facts::rebuild::Stage;
use super::facts::{
    Answer, Broker, Claim, Membership, Object, Observation, Operations, Partition, Partitions,
    PodResize, Presence, Resize, Restore, StatefulSet, Usage,
};
use super::step::Step;

/// Updates an observation as if the step had succeeded. Kubernetes has not reacted yet: an evicted pod
/// is terminating, and has not been replaced.
pub fn apply(seen: &mut Observation, operations: &mut Operations, step: &Step) {
    match step {
        Step::AddFinalizer => seen.finalizer = true,
        Step::RemoveFinalizer => seen.finalizer = false,
        Step::MarkFormed => seen.formed = true,
        Step::RecordMoves { moves } => seen.moves.clone_from(moves),
        Step::Apply(Object::StatefulSet) => apply_stateful_set(seen, operations),
        Step::Apply(object) => set_presence(seen, *object, Presence::Current),
        Step::DeleteObject { object, .. } => seen.objects.retain(|(other, _)| other != object),
        Step::Scale { replicas, .. } => {
            edit(seen.stateful_set.as_mut(), |set| set.replicas = *replicas);
        }
        Step::OrphanStatefulSet { .. } => {
            seen.stateful_set = None;
            set_presence(seen, Object::StatefulSet, Presence::Missing);
        }
        Step::DeleteStatefulSet { .. } => {
            edit(seen.stateful_set.as_mut(), |set| set.deleting = true);
            set_presence(seen, Object::StatefulSet, Presence::Deleting);
        }
        Step::RestartPod { ordinal, .. } | Step::DeletePod { ordinal, .. } => {
            let pod = broker(seen, *ordinal).and_then(|broker| broker.pod.as_mut());
            edit(pod, |pod| pod.terminating = true);
            operations.resizes.remove(ordinal);
        }
        Step::ResizePod { ordinal, .. } => {
            drop(operations.resizes.insert(*ordinal, PodResize::InProgress));
        }
        Step::RecordRebuild(stage) => {
            operations.rebuild.stage = *stage;
            operations.rebuild.requested &= stage.lacks_volume();
            operations.rebuild.recorded_bytes = operations.rebuild.volume_bytes();
            operations.rebuild.unrecorded_bytes = None;
        }
        Step::StartEmpty => {
            let rebuild = &mut operations.rebuild;
            (rebuild.stage, rebuild.requested, rebuild.is_blank) = (Stage::Off, false, false);
        }
        Step::RetainVolume { .. } => {
            edit(operations.rebuild.failed_node.as_mut(), |it| {
                it.is_volume_retained = true;
            });
        }
        Step::CreateVolume => create_volume(seen),
        Step::ReleaseVolume { .. } => seen.restore = None,
        Step::AdoptVolume { claim, .. } => edit(named(seen, claim), |it| it.ours = true),
        Step::KeepVolume { claim, .. } => edit(named(seen, claim), |it| it.application = None),
        Step::DeleteVolume { claim, .. } => edit(named(seen, claim), |it| it.deleting = true),
        Step::RecordGrowth { claim, bytes, .. } => {
            edit(named(seen, claim), |it| it.grows_to = *bytes);
        }
        Step::RecordEmpty { claim, since, .. } => {
            edit(named(seen, claim), |it| it.empty_since = *since);
        }
        Step::ExpandVolume { claim, bytes, .. } => expand(seen, operations, claim, *bytes),
        Step::Bootstrap { founder } => {
            set_members(seen, &(0..seen.replicas).collect(), &BTreeSet::new());
            set_leader(seen, *founder);
        }
        Step::AddLearner { ordinal } => {
            let (voters, mut learners) = members(seen);
            learners.insert(*ordinal);
            set_members(seen, &voters, &learners);
        }
        Step::ChangeVoters { voters } => {
            let voters = voters.iter().copied().collect();
            set_members(seen, &voters, &(&members(seen).1 - &voters));
        }
        Step::TransferController { to } => set_leader(seen, *to),
        Step::ElectLeaders { leaders } => edit_partitions(seen, |partition| {
            let mut elected = leaders
                .iter()
                .filter(|it| it.topic == partition.topic && it.partition == partition.id);
            partition.leader = elected.next().map(|it| it.to).or(partition.leader);
        }),
        Step::Reassign {
            topic,
            partition,
            replicas,
        } => edit_partitions(seen, |it| {
            if *it.topic == **topic && it.id == *partition {
                reassign(it, replicas);
            }
        }),
        // A halt only affects spec admission, and the canary topic is observed separately.
        Step::HaltRollout { .. }
        | Step::TryExpansion { .. }
        | Step::CreateCanary { .. }
        | Step::RecordCanary(_) => {}
    }
}

/// The voters and the learners as reported by the leader, or by any member if there is no leader.
pub fn members(seen: &Observation) -> (BTreeSet<u32>, BTreeSet<u32>) {
    let leader = seen
        .brokers
        .iter()
        .filter(|broker| broker.leads_controller());
    let reported = leader
        .chain(&seen.brokers)
        .find_map(|broker| match broker.membership()? {
            Membership::Of {
                voters, learners, ..
            } => Some((voters.clone(), learners.clone())),
            _ => None,
        });
    reported.unwrap_or_default()
}

fn expand(seen: &mut Observation, operations: &mut Operations, claim: &str, bytes: u64) {
    let now = seen.seen_at;
    let is_online = seen
        .stateful_set
        .as_ref()
        .is_some_and(|set| set.replicas > 0);
    edit(operations.disk.as_mut(), |it| {
        it.is_asked_online = is_online;
    });
    edit(named(seen, claim), |it| {
        it.requested = bytes;
        it.asked = Some(bytes);
        it.asked_at = Some(now);
        it.resize = Resize::NotReported;
    });
}

fn apply_stateful_set(seen: &mut Observation, operations: &mut Operations) {
    set_presence(seen, Object::StatefulSet, Presence::Current);
    operations.provisioning.is_edited = false;
    if seen.stateful_set.is_none() {
        operations.provisioning.has_other_class = false;
        operations.rebuild.creates_placeholders = operations.rebuild.stage != Stage::Off;
    }
    let running = seen.brokers.iter().filter(|broker| broker.pod.is_some());
    let set = seen.stateful_set.get_or_insert_with(|| StatefulSet {
        uid: "new".to_owned(),
        replicas: running
            .map(|broker| broker.ordinal + 1)
            .fold(seen.replicas, u32::max),
        update_revision: None,
        claim_bytes: seen.storage_bytes,
        proven: false,
        outdated: None,
        deleting: false,
    });
    if !std::mem::replace(&mut operations.same_template, true) {
        (set.update_revision, set.outdated) = (None, None);
    }
}

fn create_volume(seen: &mut Observation) {
    let claim = new_claim(0, seen.storage_bytes);
    edit(broker(seen, 0), |broker| broker.claim = Some(claim));
    seen.restore = Some(Restore::Writing {
        done: None,
        failed: None,
        running: None,
    });
}

pub(super) fn new_claim(ordinal: u32, bytes: u64) -> Claim {
    Claim {
        name: format!("the volume of broker {ordinal}"),
        uid: format!("new-{ordinal}"),
        ours: true,
        bound: false,
        volume: None,
        deleting: false,
        application: None,
        requested: bytes,
        asked: None,
        asked_at: None,
        resize: Resize::NotReported,
        refused: None,
        capacity: None,
        empty_since: None,
        usage: Usage::NotRead,
        grows_to: None,
    }
}

/// Rivven keeps only the leader in sync, until the other replicas have fetched again.
fn reassign(partition: &mut Partition, replicas: &[u32]) {
    partition.leader = partition.leader_among(replicas);
    partition.in_sync = partition.leader.into_iter().collect();
    partition.replicas = replicas.to_vec();
}

pub(super) fn edit_partitions(seen: &mut Observation, change: impl FnMut(&mut Partition)) {
    if let Partitions::Known(all) = &mut seen.partitions {
        std::sync::Arc::make_mut(all).iter_mut().for_each(change);
    }
}

fn set_members(seen: &mut Observation, voters: &BTreeSet<u32>, learners: &BTreeSet<u32>) {
    for broker in &mut seen.brokers {
        let is_member = voters.contains(&broker.ordinal) || learners.contains(&broker.ordinal);
        if let Answer::Reported {
            membership, leader, ..
        } = &mut broker.answer
            && (is_member || *leader)
        {
            *membership = Membership::Of {
                voters: voters.clone(),
                learners: learners.clone(),
                foreign: Vec::new(),
            };
        }
    }
}

fn set_leader(seen: &mut Observation, ordinal: u32) {
    for broker in &mut seen.brokers {
        if let Answer::Reported { leader, .. } = &mut broker.answer {
            *leader = broker.ordinal == ordinal;
        }
    }
}

pub(super) fn set_presence(seen: &mut Observation, object: Object, presence: Presence) {
    edit(
        seen.objects.iter_mut().find(|(other, _)| *other == object),
        |entry| entry.1 = presence,
    );
}

fn broker(seen: &mut Observation, ordinal: u32) -> Option<&mut Broker> {
    seen.brokers
        .iter_mut()
        .find(|broker| broker.ordinal == ordinal)
}

fn named<'a>(seen: &'a mut Observation, name: &str) -> Option<&'a mut Claim> {
    seen.brokers
        .iter_mut()
        .filter_map(|broker| broker.claim.as_mut())
        .find(|claim| claim.name == name)
}

fn edit<T>(found: Option<&mut T>, change: impl FnOnce(&mut T)) {
    if let Some(found) = found {
        change(found);
    }
}
