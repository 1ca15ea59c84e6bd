//! Safety invariants for each kind of step.

use chrono::{DateTime, Utc};
use rivven_fsm::cluster::plan::Plan;
use rivven_fsm::cluster::rebuild::is_placeholder;
use rivven_fsm::cluster::{Leadership, Object, Observation, ReclaimPolicy, Restore, Step};
use rivven_fsm::facts::{Answer, Broker, Claim, Membership, MissingPod, Pod, Presence};
use rivven_fsm::status::Reason;

use super::hold;
use super::members::{
    change_holds, discard_holds, holds_none, is_healthy, knows_of, leaders_membership, leads,
    moves_hold, named_claim, named_partition, partitions, reassign_holds, scale_holds, voters_hold,
};
use crate::common::decide::plan_rollout;
use crate::common::edit::with;

#[allow(
    clippy::too_many_lines,
    reason = "a list of steps and of what each must not do"
)]
pub fn step_holds(o: &Observation, step: &Step, at: DateTime<Utc>) -> Result<(), String> {
    let in_range = || o.brokers.iter().filter(|b| b.ordinal < o.spec.replicas);
    let no_pods = o.brokers.iter().all(|b| b.pod.is_none());
    // The placeholder of a lost volume has no records. It is removed once no broker can be running.
    let mut pods = o.brokers.iter().filter_map(|b| b.pod.as_ref());
    let is_lost = o.claim(0).is_some_and(is_placeholder) && pods.all(|p| p.unschedulable.is_some());
    let may_remove = o.deletion.is_some() || is_lost;
    let reclaim = o.deletion.map(|it| it.reclaim);
    let untouchable = o
        .objects
        .compared
        .iter()
        .any(|(_, p)| matches!(p, Presence::Foreign { .. } | Presence::Unknown { .. }));
    let stale =
        !o.spec.adopt_volumes && o.objects.stateful_set.is_none() && o.claims().any(|c| !c.ours);
    match step {
        Step::AddFinalizer => hold!(
            o.deletion.is_none() && !o.finalizer,
            "the finalizer is there"
        ),
        Step::Apply(object) => {
            hold!(o.finalizer, "applied without a finalizer");
            // In a real observation, the StatefulSet either exists or is `Missing`.
            let starts = *object == Object::StatefulSet
                && o.objects.stateful_set.is_none()
                && o.objects.compared.contains(&(*object, Presence::Missing));
            hold!(
                !starts || o.recovery.restore.is_none(),
                "a broker starts before its volume is written"
            );
            hold!(
                !untouchable && !stale,
                "applied {object:?} next to something foreign or unknown"
            );
            hold!(
                o.objects.compared.iter().any(|(other, p)| other == object
                    && matches!(p, Presence::Missing | Presence::Drifted | Presence::Stale)),
                "applied {object:?} although it is as wanted"
            );
        }
        Step::DeleteObject { object, uid } => {
            hold!(
                !untouchable && !stale,
                "deleted {object:?} next to something foreign or unknown"
            );
            let unwanted = Presence::Surplus { uid: uid.clone() };
            hold!(
                o.objects.compared.contains(&(*object, unwanted)),
                "deleted {object:?}, which is wanted or not ours"
            );
        }
        Step::CreateVolume => hold!(
            o.recovery.restore == Some(Restore::Wanted) && o.claim(0).is_none(),
            "a volume is made that nobody asked for"
        ),
        Step::ReleaseVolume { restored, .. } => hold!(
            matches!(&o.recovery.restore, Some(Restore::Writing { done: Some(done), .. }) if done == restored),
            "a volume is released before it is written"
        ),
        Step::AdoptVolume { claim, .. } => hold!(o.spec.adopt_volumes, "adopted {claim} unasked"),
        Step::Bootstrap { founder } => bootstrap_holds(o, *founder)?,
        Step::CreateCanary { .. } | Step::RecordCanary(_) => {
            return Err("a step without a canary".to_owned());
        }
        Step::ResizePod { .. }
        | Step::RetainVolume { .. }
        | Step::RecordRebuild(_)
        | Step::StartEmpty => {
            return Err("a step without an operation".to_owned());
        }
        Step::MarkFormed => {
            hold!(!o.membership.formed, "marked twice");
            hold!(
                in_range().count() == o.spec.replicas as usize,
                "marked while a broker was not looked at"
            );
            let has_a_vote = |b: &Broker| matches!(knows_of(b), Some(Membership::Of { voters, .. }) if voters.contains(&b.ordinal));
            let is_leader = |b: &&Broker| leads(b) && is_healthy(b) && has_a_vote(b);
            let Some(Membership::Of {
                voters, foreign, ..
            }) = o.brokers.iter().find(is_leader).and_then(knows_of)
            else {
                return Err("marked without a leader that knows the members".to_owned());
            };
            hold!(
                foreign.is_empty(),
                "marked with members that are none of this cluster's brokers"
            );
            let agrees = |b: &Broker| matches!(knows_of(b), Some(Membership::Of { voters: v, .. }) if v == voters);
            let mut votes = in_range().filter(|b| voters.contains(&b.ordinal));
            hold!(
                votes.all(agrees),
                "marked before those that have a vote agree on who has one"
            );
        }
        Step::ElectLeaders { leaders } => leaders_hold(o, leaders)?,
        Step::TransferController { to } => {
            hold!(
                o.broker(*to).is_some_and(Broker::serves),
                "the controller goes to broker {to}, which does not serve"
            );
            hold!(
                o.brokers.iter().any(|b| leads(b) && b.ordinal != *to),
                "nobody hands the controller over"
            );
            hold!(*to < o.spec.replicas, "broker {to} is to leave itself");
        }
        Step::ExpandVolume { claim, bytes, .. } => expand_holds(o, claim, *bytes)?,
        Step::TryExpansion { claim, .. } => {
            let (broker, it) = named_claim(o, claim)?;
            let ours = it.ours && broker.ordinal < o.spec.replicas;
            hold!(ours, "{claim} is not ours to ask for");
        }
        Step::RecordGrowth { claim, bytes, .. } => {
            let (_, it) = named_claim(o, claim)?;
            hold!(
                it.ours && it.grows_to != *bytes,
                "{claim} is not ours, or noted as it is"
            );
            let size = bytes.unwrap_or(o.spec.storage_bytes);
            let max = o.spec.auto_expand.map_or(0, |auto| auto.max_bytes);
            hold!(
                size <= o.spec.storage_bytes.max(max),
                "volumes grow to {size}, and {max} is allowed"
            );
            hold!(
                size >= o.spec.storage_bytes,
                "noted that volumes shrink to {size}"
            );
        }
        Step::OrphanStatefulSet { .. } => {
            hold!(o.deletion.is_none(), "orphaned while it is deleted");
            // A deleted claim cannot grow. While its broker runs, `records_stay` forbids this step.
            let grown = |c: &Claim| {
                !c.ours
                    || c.deleting
                    || c.capacity.max(Some(c.requested)) >= Some(o.spec.storage_bytes)
            };
            hold!(
                in_range().filter_map(|b| b.claim.as_ref()).all(grown),
                "replaced before the volumes have grown"
            );
        }
        // Brokers that would lose records during an online expansion are stopped for it.
        Step::Scale { replicas: 0, .. } if !o.spec.capabilities.online_growth_when_full => {
            hold!(o.deletion.is_none(), "scaled while it is deleted");
        }
        Step::HaltRollout {
            broker, revision, ..
        } => {
            let set = o.objects.stateful_set.as_ref();
            hold!(
                set.is_some_and(|set| set.last_good),
                "halted with nowhere to go back to"
            );
            hold!(
                set.and_then(|set| set.update_revision.as_ref()) == Some(revision),
                "halted another revision"
            );
            let failed = o.broker(*broker).is_some_and(|broker| match &broker.pod {
                Some(pod) => pod.revision == *revision && !pod.ready,
                None => matches!(broker.missing, MissingPod::Refused { .. }),
            });
            hold!(failed, "halted by a broker that is well");
        }
        // A broker that waits for its removal is only repaired.
        Step::RestartPod { ordinal, uid } if *ordinal >= o.spec.replicas => {
            hold!(
                o.broker(*ordinal).is_some_and(Broker::is_unavailable),
                "restart of surplus broker {ordinal}, which may serve"
            );
            let replicas = o.objects.stateful_set.as_ref().map_or(0, |it| it.replicas);
            restart_holds(
                &with(o.clone(), |it| it.spec.replicas = replicas),
                *ordinal,
                uid,
            )?;
        }
        Step::RestartPod { ordinal, uid } => restart_holds(o, *ordinal, uid)?,
        Step::DeletePod { ordinal, uid } => {
            hold!(
                may_remove && o.objects.stateful_set.is_none(),
                "a broker stopped that is kept by somebody"
            );
            let it = o.broker(*ordinal);
            hold!(
                it.and_then(|b| b.claim.as_ref()).is_some_and(|c| c.ours),
                "{ordinal} is not proven to be ours"
            );
            hold!(
                it.and_then(|b| b.pod.as_ref())
                    .is_some_and(|p| p.orphan && p.uid == *uid),
                "another's pod"
            );
        }
        Step::DeleteStatefulSet { .. } => hold!(may_remove, "StatefulSet deleted unasked"),
        Step::DeleteVolume { claim, .. }
            if o.recovery.restore == Some(Restore::Outdated) || is_lost && no_pods =>
        {
            hold!(
                o.claim(0).is_some_and(|c| c.ours && c.name == *claim)
                    && o.objects.stateful_set.is_none(),
                "{claim} is not the volume that is to be written"
            );
        }
        Step::DeleteVolume { claim, .. } if o.deletion.is_none() => discard_holds(o, claim)?,
        Step::Scale { uid, replicas } => scale_holds(o, uid, *replicas)?,
        Step::AddLearner { ordinal } => {
            let (voters, learners) = leaders_membership(o)?;
            hold!(
                *ordinal < o.spec.replicas,
                "broker {ordinal} is not wanted and is brought in"
            );
            hold!(
                !voters.contains(ordinal) && !learners.contains(ordinal),
                "broker {ordinal} is a member"
            );
            let claim = o.claim(*ordinal);
            hold!(
                claim.is_none_or(|c| c.empty_since.is_none()),
                "broker {ordinal} joins with a note that it left"
            );
            change_holds(o, *ordinal)?;
        }
        Step::ChangeVoters { voters } => voters_hold(o, voters, at)?,
        Step::RecordMoves { moves } => moves_hold(o, moves)?,
        Step::Reassign {
            topic,
            partition,
            replicas,
        } => reassign_holds(o, topic, *partition, replicas)?,
        Step::RecordEmpty { claim, since, .. } => {
            let (found, it) = named_claim(o, claim)?;
            hold!(it.empty_since != *since, "{claim} is noted as it is");
            hold!(
                since.is_none() || found.ordinal >= o.spec.replicas,
                "{claim} is wanted and noted as empty"
            );
            hold!(
                since.is_none() || holds_none(o, found.ordinal),
                "{claim} is noted as empty and is not"
            );
        }
        Step::KeepVolume { claim, .. } => {
            let kept = reclaim == Some(ReclaimPolicy::Retain);
            let ours = named_claim(o, claim)?.1.ours;
            hold!(kept && ours, "{claim} is not ours to keep");
        }
        Step::DeleteVolume { claim, .. } => {
            hold!(
                reclaim == Some(ReclaimPolicy::Delete),
                "volume deleted unasked"
            );
            hold!(
                o.objects.stateful_set.is_none() && no_pods,
                "volume deleted under a broker"
            );
            hold!(
                named_claim(o, claim)?.1.ours,
                "{claim} is not proven to be ours"
            );
        }
        Step::RemoveFinalizer => {
            hold!(
                o.deletion.is_some(),
                "finalizer removed from a living cluster"
            );
            hold!(
                o.objects.stateful_set.is_none() && no_pods,
                "finalizer removed while brokers run"
            );
            let left = o.claims().any(|c| c.ours);
            let delete = reclaim == Some(ReclaimPolicy::Delete);
            hold!(
                !(left && delete),
                "finalizer removed before the volumes are gone"
            );
        }
        _ => hold!(step.is_background(), "no rule allows {step:?}"),
    }
    Ok(())
}

/// A restart takes no partition below its minimum, unless the partition has no replica to spare. All
/// other replicas must have caught up.
fn partitions_hold(o: &Observation, ordinal: u32) -> Result<(), String> {
    for p in partitions(o)? {
        let left = p.in_sync.iter().filter(|r| **r != ordinal).count();
        let concerned = p.replicas.contains(&ordinal) && p.replicas.len() > p.min_in_sync as usize;
        hold!(
            !concerned || left >= p.min_in_sync as usize,
            "{p} left with {left} of {} in sync",
            p.min_in_sync
        );
        let caught_up = p
            .replicas
            .iter()
            .all(|r| *r == ordinal || p.in_sync.contains(r));
        hold!(
            caught_up,
            "restart of {ordinal} while another replica of {p} is behind"
        );
    }
    Ok(())
}

/// Only our own claims are resized, never below their capacity, and never under a running broker that
/// could lose records.
fn expand_holds(o: &Observation, claim: &str, bytes: u64) -> Result<(), String> {
    let (_, it) = named_claim(o, claim)?;
    hold!(it.ours && !it.deleting, "{claim} is not ours to grow");
    hold!(
        bytes >= it.capacity.unwrap_or(0),
        "{claim} would shrink to {bytes}"
    );
    let stopped = o.brokers.iter().all(|b| b.pod.is_none());
    let grows = bytes > it.requested;
    hold!(
        !grows || o.spec.capabilities.online_growth_when_full || stopped,
        "grown under a broker that may lose records"
    );
    Ok(())
}

/// Leadership moves only to healthy, in-sync brokers.
fn leaders_hold(o: &Observation, leaders: &[Leadership]) -> Result<(), String> {
    for l in leaders {
        hold!(
            o.broker(l.to).is_some_and(Broker::serves),
            "broker {} is to lead and does not serve",
            l.to
        );
        let p = named_partition(o, &l.topic, l.partition)?;
        hold!(p.in_sync.contains(&l.to), "{l:?} is not in sync");
    }
    Ok(())
}

/// A bootstrap happens once: every desired broker has responded, and none knows any members.
fn bootstrap_holds(o: &Observation, founder: u32) -> Result<(), String> {
    hold!(
        o.spec.capabilities.clustering,
        "bootstrap of brokers that run alone"
    );
    hold!(
        o.deletion.is_none() && !o.spec.paused,
        "bootstrap of a cluster that is deleted or paused"
    );
    hold!(founder == 0, "another founder than always");
    hold!(
        !o.membership.formed,
        "bootstrap of a cluster that was formed before"
    );
    for ordinal in 0..o.spec.replicas {
        let knows = o.broker(ordinal).and_then(knows_of);
        hold!(
            matches!(knows, Some(Membership::Unknown | Membership::Alone)),
            "bootstrap although broker {ordinal} says {knows:?}"
        );
    }
    Ok(())
}

fn restart_holds(o: &Observation, ordinal: u32, uid: &str) -> Result<(), String> {
    hold!(
        o.deletion.is_none(),
        "restart of a cluster that is being deleted"
    );
    let is_as_wanted =
        |(object, p): &(Object, Presence)| object.is_external_access() || *p == Presence::Current;
    hold!(
        o.objects.compared.iter().all(is_as_wanted),
        "restart onto a template that is not as wanted"
    );
    let Some(wanted) = o
        .objects
        .stateful_set
        .as_ref()
        .and_then(|set| set.update_revision.as_ref())
    else {
        return Err("restart without a known revision".to_owned());
    };
    let Some((it, pod)) = o
        .brokers
        .iter()
        .find(|b| b.ordinal == ordinal && b.ordinal < o.spec.replicas)
        .and_then(|b| b.pod.as_ref().map(|pod| (b, pod)))
    else {
        return Err(format!("restart of broker {ordinal}, which is not there"));
    };
    hold!(pod.uid == uid, "restart by another pod's uid");
    hold!(
        pod.revision != *wanted || pod.restart_asked,
        "restart of a broker that is current"
    );
    let halted = o
        .admission
        .outcome
        .refusals()
        .iter()
        .any(|refusal| refusal.reason == Reason::RolloutHalted);
    // Nothing else can serve, so the only broker returns to the last good spec if it is down.
    let rolls_back = o.spec.replicas == 1 && !pod.is_up();
    hold!(
        !halted || pod.restart_asked || rolls_back,
        "restart in a halted rollout"
    );
    hold!(!pod.terminating, "restart of a broker that stops already");
    let up = |b: &Broker| {
        b.pod.as_ref().is_some_and(Pod::is_up)
            && !matches!(b.answer, Answer::Reported { down: true, .. })
    };
    if up(it) {
        hold!(
            is_healthy(it),
            "restart of a broker that is not known to be well"
        );
        let others = || {
            o.brokers
                .iter()
                .filter(|b| b.ordinal < o.spec.replicas && b.ordinal != ordinal)
        };
        hold!(
            others().count() + 1 == o.spec.replicas as usize,
            "restart of {ordinal} while another was not looked at"
        );
        hold!(
            others().all(|b| up(b) && is_healthy(b)),
            "restart of {ordinal} while another is not well"
        );
        partitions_hold(o, ordinal)?;
        if leads(it) {
            let behind = others()
                .any(|b| b.pod.as_ref().is_some_and(|p| p.revision != *wanted) && !leads(b));
            hold!(!behind, "the leader restarts before broker behind it");
        }
    }
    hold!(
        matches!(plan_rollout(o), Plan::Act { .. }),
        "restart that is not the plan's"
    );
    Ok(())
}
