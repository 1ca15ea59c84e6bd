//! Each decision that deletes, or advises a deletion, meets both sides of each of its conditions. The correction of
//! a claim is in `volumes.rs`, and the deletion of a topic in `state_space/topics.rs`.

use std::time::Duration;

use rivven_contract::disk::TopicSize;
use rivven_fsm::Phase;
use rivven_fsm::cluster::plan::{objects, scaling};
use rivven_fsm::cluster::rebuild::{Mode, NO_VOLUME, Stage};
use rivven_fsm::cluster::{self, Deletion, LiveBudget, Observation, ReclaimPolicy, Restore, Step};
use rivven_fsm::facts::{Figures, Membership};
use rivven_fsm::reconcile::Decision;
use rivven_fsm::retention::{Enforcement, Kept, KeptTopics, Rules, Scope};
use rivven_fsm::status::{Cause, Reason};

use crate::common::decide::Foreground;
use crate::common::edit::{claim_mut, pod_mut, set_mut, with};
use crate::common::situations::on;
use crate::common::values::text;
use crate::common::{
    State, broker, claim, cluster, combinations, knows, members, next, now, one_partition,
    standalone, steps_of,
};

/// Checks that something happens without the obstacles, and with no combination of them.
#[track_caller]
fn only_without<const N: usize>(happens: impl Fn([bool; N]) -> bool) {
    for obstacles in combinations() {
        assert_eq!(
            happens(obstacles),
            !obstacles.contains(&true),
            "{obstacles:?}"
        );
    }
}

const fn deletes_volume(step: &Step) -> bool {
    matches!(step, Step::DeleteVolume { .. })
}

const fn policy(retains: bool) -> ReclaimPolicy {
    if retains {
        ReclaimPolicy::Retain
    } else {
        ReclaimPolicy::Delete
    }
}

const fn stopped_unless(has_pod: bool) -> State {
    if has_pod {
        State::Starting
    } else {
        State::Absent
    }
}

fn single(state: State) -> Observation {
    let mut seen = cluster(&[state]);
    seen.spec.capabilities = standalone();
    knows(&mut seen, 0, Membership::Alone);
    seen
}

fn rebuilding(state: State) -> Observation {
    let mut seen = single(state);
    let rebuild = &mut seen.recovery.rebuild;
    (rebuild.mode, rebuild.creates_placeholders) = (Some(Mode::OnRequest), true);
    rebuild.stage = Stage::Rebuilding {
        since: now(),
        bytes: 1 << 30,
    };
    seen
}

fn decide(seen: &Observation, is_orphaning: bool) -> Decision<Step> {
    cluster::decide(&with(seen.clone(), |it| {
        it.meta.is_orphaning = is_orphaning;
    }))
}

#[test]
fn the_volume_of_a_failed_node_is_given_up() {
    only_without(
        |[
            may_return,
            is_remote,
            is_unasked,
            is_foreign,
            is_deleting,
            is_paused,
            lacks_backup,
            has_pod,
            is_unretained,
        ]| {
            let mut seen = rebuilding(stopped_unless(has_pod));
            seen.spec.paused = is_paused;
            claim_mut(&mut seen, 0).ours = !is_foreign;
            claim_mut(&mut seen, 0).deleting = is_deleting;
            seen.recovery.rebuild.on_node_loss = (!is_unasked).then_some(Duration::ZERO);
            seen.recovery.rebuild.backup_problem = lacks_backup.then(text);
            let node = seen.recovery.rebuild.failed_node.get_or_insert_default();
            node.is_dead = !may_return;
            node.local_volume = (!is_remote).then(text);
            node.is_volume_retained = !is_unretained;
            next(&seen, now()).foreground().any(Step::is_disruptive)
        },
    );
}

#[test]
fn the_delay_for_a_failed_node_ends_at_the_announced_second() {
    for (delay, has_ended) in [(61, false), (60, true)] {
        let mut seen = rebuilding(State::Absent);
        seen.recovery.rebuild.on_node_loss = Some(Duration::from_secs(delay));
        seen.recovery.rebuild.stage = Stage::Lost {
            since: seen.meta.now - Duration::from_mins(1),
        };
        let node = seen.recovery.rebuild.failed_node.get_or_insert_default();
        (node.is_dead, node.local_volume) = (true, Some(text()));
        let begins = next(&seen, now())
            .foreground()
            .any(|it| matches!(it, Step::RetainVolume { .. }));
        assert_eq!(begins, has_ended, "{delay}");
    }
}

#[test]
fn a_rebuild_deletes_its_placeholder() {
    only_without(
        |[
            is_foreign,
            is_bound,
            names_volume,
            is_deleting,
            is_paused,
            lacks_backup,
            has_pod,
            has_set,
        ]| {
            let mut seen = rebuilding(stopped_unless(has_pod));
            seen.spec.paused = is_paused;
            seen.objects.stateful_set.take_if(|_| !has_set);
            let it = claim_mut(&mut seen, 0);
            (it.ours, it.bound, it.deleting) = (!is_foreign, is_bound, is_deleting);
            it.volume = Some(if names_volume { "pv" } else { NO_VOLUME }.to_owned());
            seen.recovery.rebuild.backup_problem = lacks_backup.then(text);
            next(&seen, now()).foreground().any(deletes_volume)
        },
    );
}

#[test]
fn a_restore_deletes_the_volume_of_an_earlier_attempt() {
    only_without(|[is_abandoned, is_foreign, is_deleting, has_set]| {
        let mut seen = single(State::Absent);
        seen.spec.adopt_volumes = true;
        seen.recovery.restore = Some(if is_abandoned {
            Restore::Abandoned
        } else {
            Restore::Outdated
        });
        seen.objects.stateful_set.take_if(|_| !has_set);
        claim_mut(&mut seen, 0).ours = !is_foreign;
        claim_mut(&mut seen, 0).deleting = is_deleting;
        steps_of(objects::plan(&seen)).iter().any(deletes_volume)
    });
}

#[test]
fn a_start_deletes_a_stateful_set_that_has_another_storage_class() {
    only_without(
        |[
            has_same_class,
            has_replica,
            has_pod,
            has_started,
            is_foreign,
            is_deleting,
        ]| {
            let mut seen = single(stopped_unless(has_pod));
            seen.meta.last_phase = Some(if has_started {
                Phase::Provisioning
            } else {
                Phase::Pending
            });
            set_mut(&mut seen).replicas = has_replica.into();
            set_mut(&mut seen).deleting = is_deleting;
            claim_mut(&mut seen, 0).ours = !is_foreign;
            seen.storage.provisioning.has_other_class = !has_same_class;
            next(&seen, now())
                .foreground()
                .any(|it| matches!(it, Step::DeleteStatefulSet { .. }))
        },
    );
}

#[test]
fn a_deleted_cluster_deletes_its_volume() {
    only_without(
        |[
            retains,
            is_orphaning,
            is_released,
            has_set,
            has_pod,
            is_foreign,
            is_deleting,
        ]| {
            let mut seen = single(stopped_unless(has_pod));
            seen.deletion = Some(Deletion {
                requested_at: now(),
                reclaim: policy(retains),
            });
            seen.finalizer = !is_released;
            seen.objects.stateful_set.take_if(|_| !has_set);
            claim_mut(&mut seen, 0).ours = !is_foreign;
            claim_mut(&mut seen, 0).deleting = is_deleting;
            let decision = decide(&seen, is_orphaning);
            let deletes = decision.foreground().any(deletes_volume);
            assert!(!deletes || decision.requeue() == Some(Duration::ZERO));
            deletes
        },
    );
}

#[test]
fn a_claim_that_outlives_its_cluster_is_kept_from_pruning() {
    for [retains, is_orphaning] in combinations() {
        let mut seen = single(State::Well);
        seen.deletion = Some(Deletion {
            requested_at: now(),
            reclaim: policy(retains),
        });
        let decision = decide(&seen, is_orphaning);
        let keeps = decision
            .foreground()
            .any(|it| matches!(it, Step::KeepVolume { .. }));
        assert_eq!(keeps, retains || is_orphaning);
    }
}

#[test]
fn a_deleted_cluster_deletes_its_orphaned_pod() {
    only_without(
        |[
            is_orphaning,
            has_owner,
            is_stopping,
            is_foreign,
            would_lose_volume,
        ]| {
            let mut seen = single(State::Well);
            seen.deletion = Some(Deletion {
                requested_at: now(),
                reclaim: ReclaimPolicy::Retain,
            });
            seen.objects.stateful_set = None;
            pod_mut(&mut seen, 0).orphan = !has_owner;
            pod_mut(&mut seen, 0).terminating = is_stopping;
            claim_mut(&mut seen, 0).ours = !is_foreign;
            claim_mut(&mut seen, 0).deleting = would_lose_volume;
            decide(&seen, is_orphaning)
                .foreground()
                .any(|it| it.stops(0))
        },
    );
}

#[test]
fn a_scale_in_deletes_the_volume_of_a_removed_broker() {
    only_without(
        |[
            retains,
            is_in_set,
            has_pod,
            is_member,
            is_foreign,
            is_deleting,
            is_unrecorded,
            has_replica,
        ]| {
            let mut seen = cluster(&[State::Well; 3]);
            seen.brokers.push(broker(
                3,
                stopped_unless(has_pod),
                false,
                Some(claim(3, !is_foreign, true)),
            ));
            seen.spec.scale_in = policy(retains);
            seen.membership.partitions = on(&[&[0, if has_replica { 3 } else { 1 }]]);
            set_mut(&mut seen).replicas += u32::from(is_in_set);
            for ordinal in 0..3 {
                knows(&mut seen, ordinal, members(3 + u32::from(is_member)));
            }
            claim_mut(&mut seen, 3).deleting = is_deleting;
            claim_mut(&mut seen, 3).empty_since = (!is_unrecorded).then(now);
            [scaling::plan_out(&seen), scaling::plan_in(&seen, now())]
                .map(steps_of)
                .concat()
                .iter()
                .any(deletes_volume)
        },
    );
}

#[test]
fn the_status_advises_to_delete_an_unused_claim() {
    only_without(
        |[is_requested, has_pod, is_foreign, is_deleting, is_retained]| {
            // Only a paused cluster is Ready while its pods differ from its spec.
            let mut seen = single(State::Well);
            seen.spec.paused = true;
            seen.spec.replicas += u32::from(is_requested);
            seen.brokers.push(broker(
                1,
                stopped_unless(has_pod),
                false,
                Some(claim(1, !is_foreign, true)),
            ));
            claim_mut(&mut seen, 1).deleting = is_deleting;
            claim_mut(&mut seen, 1).empty_since = is_retained.then(now);
            next(&seen, now())
                .findings()
                .iter()
                .any(|it| it.text().contains("kubectl delete pvc"))
        },
    );
}

#[test]
fn the_status_advises_to_delete_a_foreign_claim() {
    only_without(|[is_ours, is_bound, names_volume, is_adopted]| {
        let mut seen = single(State::Absent);
        (seen.objects.stateful_set, seen.spec.adopt_volumes) = (None, is_adopted);
        let it = claim_mut(&mut seen, 0);
        (it.ours, it.bound, it.volume) = (is_ours, is_bound, names_volume.then(text));
        next(&seen, now())
            .status()
            .message()
            .contains("or delete them")
    });
}

#[test]
fn the_status_advises_to_delete_records_from_a_full_disk() {
    only_without(|[awaits_backup, is_compacted, is_internal, frees_little]| {
        let files = TopicSize {
            topic: if is_internal { "_schemas" } else { "orders" }.to_owned(),
            compacted: is_compacted,
            closed_bytes: if frees_little { 10 } else { 11 },
            ..TopicSize::default()
        };
        let mut seen = single(State::Well);
        let disk = seen.storage.disk.get_or_insert_default();
        disk.is_full = true;
        disk.figures = Some(Figures {
            used: 1000,
            capacity: 1000,
            percent: 100,
        });
        disk.contents.largest.push(files);
        seen.retention.hold = awaits_backup.then(|| Cause::new(Reason::WaitingForBackup, text()));
        seen.retention.enforcement = Some(Enforcement {
            is_turned_off: false,
            scope: Some(Scope::Managed),
            segment_bytes: 1,
            volume_bytes: 1000,
            fewest_bytes: None,
            failure: None,
        });
        decide(&seen, false)
            .status()
            .message()
            .contains("shorten the retention")
    });
}

#[test]
fn retention_confirms_a_deletion_only_if_the_rules_of_its_topic_are_unchanged() {
    let short = Kept { time: 1, bytes: 1 };
    let named = |kept: Option<Kept>| kept.map(|it| (text(), it)).into_iter().collect();
    let limits = [None, Some(short), Some(Kept::ALL)];
    for (before, after) in limits
        .into_iter()
        .flat_map(|before| limits.map(|after| (before, after)))
    {
        for changes @ [has_other_scope, has_other_default, is_unread] in combinations() {
            let earlier = Rules {
                scope: Scope::All,
                default: short,
                named: named(before),
                released: KeptTopics::default(),
                all_read: true,
            };
            let current = Rules {
                scope: if has_other_scope {
                    Scope::Managed
                } else {
                    Scope::All
                },
                default: if has_other_default { Kept::ALL } else { short },
                named: named(after),
                released: KeptTopics::default(),
                all_read: !is_unread,
            };
            let is_same = before == after && (before.is_some() || !changes.contains(&true));
            assert_eq!(
                current.confirms(&earlier, &text()),
                is_same,
                "{earlier:?} {current:?}"
            );
        }
    }
}

#[test]
fn a_restart_deletes_its_pod_only_if_the_budget_would_never_allow_the_eviction() {
    for flags @ [blocks_drains, has_expired, is_closed, is_lagging] in combinations() {
        let mut seen = cluster(&[State::Well; 3]);
        seen.membership.partitions = one_partition(&[0, 1, 2], &[u32::from(is_lagging), 2], 1);
        let expired = pod_mut(&mut seen, (!has_expired).into()).uid.clone();
        seen.security.tls.expired_pods.extend([expired]);
        let mut budget = LiveBudget::default();
        (budget.blocks_drains, budget.is_closed) = (blocks_drains, is_closed);
        assert_eq!(
            budget.is_bypassed(&seen, 0),
            blocks_drains || has_expired || (is_closed && is_lagging),
            "{flags:?}"
        );
    }
}

#[test]
fn volumes_are_deleted_only_if_the_owner_asks_for_that_now_and_in_a_spec_that_has_passed_its_checks()
 {
    for flags @ [
        retains_now,
        retained_before,
        is_refused,
        changes_pod,
        is_first,
    ] in combinations()
    {
        let (requested, accepted) = (policy(retains_now), policy(retained_before));
        let in_force = if is_refused { accepted } else { requested };
        let earlier = (!is_first).then_some((accepted, in_force, !changes_pod));
        let has_passed = is_first || !retained_before || !is_refused && !changes_pod;
        let deletes = requested.in_force(earlier) == ReclaimPolicy::Delete;
        assert_eq!(deletes, !retains_now && has_passed, "{flags:?}");
    }
}
