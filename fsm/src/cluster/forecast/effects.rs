//! Simulates each step's effect on the observed state, for the forecast and the state machine tests.

use std::collections::BTreeSet;

use crate::cluster::observation::rebuild::Stage;
use crate::cluster::observation::{Object, Observation, Partition, Partitions, PodResize, Restore};
use crate::cluster::plan::protection;
use crate::cluster::step::Step;
use crate::facts::{Answer, Broker, Claim, Membership, Presence, Resize, StatefulSet, Usage};

/// Updates an observation as if the step had succeeded. Kubernetes has not reacted yet: an evicted pod
/// is terminating, and has not been replaced.
pub fn apply(observed: &mut Observation, step: &Step) {
    match step {
        Step::AddFinalizer => observed.finalizer = true,
        Step::RemoveFinalizer => observed.finalizer = false,
        Step::MarkFormed => observed.membership.formed = true,
        Step::RecordMoves { moves } => observed.membership.moves.clone_from(moves),
        Step::Apply(Object::StatefulSet) => apply_stateful_set(observed),
        Step::Apply(object) => set_presence(observed, *object, Presence::Current),
        Step::DeleteObject { object, .. } => observed
            .objects
            .compared
            .retain(|(other, _)| other != object),
        Step::Scale { replicas, .. } => {
            edit(observed.objects.stateful_set.as_mut(), |set| {
                set.replicas = *replicas;
            });
        }
        Step::OrphanStatefulSet { .. } => {
            observed.objects.stateful_set = None;
            set_presence(observed, Object::StatefulSet, Presence::Missing);
        }
        Step::DeleteStatefulSet { .. } => {
            edit(observed.objects.stateful_set.as_mut(), |set| {
                set.deleting = true;
            });
            set_presence(observed, Object::StatefulSet, Presence::Deleting);
        }
        Step::RestartPod { ordinal, .. } | Step::DeletePod { ordinal, .. } => {
            let pod = broker(observed, *ordinal).and_then(|broker| broker.pod.as_mut());
            edit(pod, |pod| pod.terminating = true);
            observed.rollout.resizes.remove(ordinal);
            // Only the pod that has refused a blank disk shows that.
            observed.recovery.rebuild.is_blank = false;
        }
        Step::ResizePod { ordinal, .. } => {
            drop(
                observed
                    .rollout
                    .resizes
                    .insert(*ordinal, PodResize::InProgress),
            );
        }
        Step::RecordRebuild(stage) => record_stage(observed, *stage),
        _ if step
            .canary()
            .is_some_and(|it| protection::begins_with_canary(observed, it)) =>
        {
            record_stage(observed, Stage::Protected);
        }
        Step::StartEmpty => {
            let rebuild = &mut observed.recovery.rebuild;
            (rebuild.stage, rebuild.requested, rebuild.is_blank) = (Stage::Off, false, false);
        }
        Step::RetainVolume { .. } => {
            edit(observed.recovery.rebuild.failed_node.as_mut(), |it| {
                it.is_volume_retained = true;
            });
        }
        Step::CreateVolume => create_volume(observed),
        Step::ReleaseVolume { .. } => observed.recovery.restore = None,
        Step::AdoptVolume { claim, .. } => edit(named(observed, claim), |it| it.ours = true),
        Step::KeepVolume { claim, .. } => edit(named(observed, claim), |it| it.application = None),
        Step::DeleteVolume { claim, .. } => edit(named(observed, claim), |it| it.deleting = true),
        Step::RecordGrowth { claim, bytes, .. } => {
            edit(named(observed, claim), |it| it.grows_to = *bytes);
        }
        Step::RecordEmpty { claim, since, .. } => {
            edit(named(observed, claim), |it| it.empty_since = *since);
        }
        Step::ExpandVolume { claim, bytes, .. } => expand(observed, claim, *bytes),
        Step::Bootstrap { founder } => {
            set_members(
                observed,
                &(0..observed.spec.replicas).collect(),
                &BTreeSet::new(),
            );
            set_leader(observed, *founder);
        }
        Step::AddLearner { ordinal } => {
            let (voters, mut learners) = members(observed);
            learners.insert(*ordinal);
            set_members(observed, &voters, &learners);
        }
        Step::ChangeVoters { voters } => {
            let voters = voters.iter().copied().collect();
            set_members(observed, &voters, &(&members(observed).1 - &voters));
        }
        Step::TransferController { to } => set_leader(observed, *to),
        Step::ElectLeaders { leaders } => edit_partitions(observed, |partition| {
            let mut elected = leaders
                .iter()
                .filter(|it| it.topic == partition.topic && it.partition == partition.id);
            partition.leader = elected.next().map(|it| it.to).or(partition.leader);
        }),
        Step::Reassign {
            topic,
            partition,
            replicas,
        } => edit_partitions(observed, |it| {
            if *it.topic == **topic && it.id == *partition {
                reassign(it, replicas);
            }
        }),
        // A halt only affects spec admission, and the canary topic is observed separately.
        Step::HaltRollout { .. }
        | Step::TryExpansion { .. }
        | Step::CreateCanary { .. }
        | Step::RecordCanary(_)
        | Step::RecordAborted { .. }
        | Step::RecordLosses { .. }
        | Step::LabelClaim { .. }
        | Step::RecordNamespaces { .. }
        | Step::CreateCa
        | Step::RecordCa { .. }
        | Step::RecordCaPublication { .. }
        | Step::IssueCertificate { .. }
        | Step::UpdateSecret { .. }
        | Step::RecordCaReplacement
        | Step::RefreshPod { .. }
        | Step::Job(_) => {}
    }
}

/// The voters and the learners as reported by the leader, or by any member if there is no leader.
pub fn members(observed: &Observation) -> (BTreeSet<u32>, BTreeSet<u32>) {
    let leader = observed
        .brokers
        .iter()
        .filter(|broker| broker.leads_controller());
    let reported =
        leader
            .chain(&observed.brokers)
            .find_map(|broker| match broker.membership()? {
                Membership::Of {
                    voters, learners, ..
                } => Some((voters.clone(), learners.clone())),
                _ => None,
            });
    reported.unwrap_or_default()
}

fn record_stage(observed: &mut Observation, stage: Stage) {
    let rebuild = &mut observed.recovery.rebuild;
    rebuild.stage = stage;
    rebuild.requested &= stage.lacks_volume();
    rebuild.recorded_bytes = rebuild.volume_bytes();
    rebuild.unrecorded_bytes = None;
}

fn expand(observed: &mut Observation, claim: &str, bytes: u64) {
    let now = observed.meta.now;
    let is_online = observed.objects.is_scaled_up();
    edit(observed.storage.disk.as_mut(), |it| {
        it.is_asked_online = is_online;
    });
    edit(named(observed, claim), |it| {
        it.requested = bytes;
        it.asked = Some(bytes);
        it.asked_at = Some(now);
        it.resize = Resize::NotReported;
    });
}

fn apply_stateful_set(observed: &mut Observation) {
    set_presence(observed, Object::StatefulSet, Presence::Current);
    observed.storage.provisioning.is_edited = false;
    if observed.objects.stateful_set.is_none() {
        observed.storage.provisioning.has_other_class = false;
        observed.recovery.rebuild.creates_placeholders =
            observed.recovery.rebuild.is_for_single_broker();
    }
    let running = observed
        .brokers
        .iter()
        .filter(|broker| broker.pod.is_some());
    let set = observed
        .objects
        .stateful_set
        .get_or_insert_with(|| StatefulSet {
            uid: "new".to_owned(),
            replicas: running
                .map(|broker| broker.ordinal + 1)
                .fold(observed.spec.replicas, u32::max),
            update_revision: None,
            claim_bytes: observed.spec.storage_bytes,
            last_good: false,
            outdated: None,
            deleting: false,
            foreign_finalizers: Vec::new(),
        });
    if !std::mem::replace(&mut observed.rollout.same_template, true) {
        (set.update_revision, set.outdated) = (None, None);
    }
}

fn create_volume(observed: &mut Observation) {
    let claim = new_claim(0, observed.spec.storage_bytes);
    edit(broker(observed, 0), |broker| broker.claim = Some(claim));
    match &mut observed.recovery.restore {
        Some(restore) => {
            *restore = Restore::Writing {
                done: None,
                failed: None,
                running: None,
            };
        }
        None => observed.storage.provisioning.has_requested_claim = true,
    }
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

pub(super) fn edit_partitions(observed: &mut Observation, change: impl FnMut(&mut Partition)) {
    if let Partitions::Known(all) = &mut observed.membership.partitions {
        std::sync::Arc::make_mut(all).iter_mut().for_each(change);
    }
}

fn set_members(observed: &mut Observation, voters: &BTreeSet<u32>, learners: &BTreeSet<u32>) {
    for broker in &mut observed.brokers {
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

fn set_leader(observed: &mut Observation, ordinal: u32) {
    for broker in &mut observed.brokers {
        if let Answer::Reported { leader, .. } = &mut broker.answer {
            *leader = broker.ordinal == ordinal;
        }
    }
}

pub(super) fn set_presence(observed: &mut Observation, object: Object, presence: Presence) {
    edit(
        observed
            .objects
            .compared
            .iter_mut()
            .find(|(other, _)| *other == object),
        |entry| entry.1 = presence,
    );
}

fn broker(observed: &mut Observation, ordinal: u32) -> Option<&mut Broker> {
    observed
        .brokers
        .iter_mut()
        .find(|broker| broker.ordinal == ordinal)
}

fn named<'a>(observed: &'a mut Observation, name: &str) -> Option<&'a mut Claim> {
    observed
        .brokers
        .iter_mut()
        .filter_map(|broker| broker.claim.as_mut())
        .find(|claim| claim.name == name)
}

fn edit<T>(found: Option<&mut T>, change: impl FnOnce(&mut T)) {
    if let Some(found) = found {
        change(found);
    }
}
