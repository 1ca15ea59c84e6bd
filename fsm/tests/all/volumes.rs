//! The deadlines of an expansion, and the repairs of a single broker's volume.

use std::time::Duration;

use chrono::TimeDelta;
use rivven_fsm::Phase;
use rivven_fsm::cluster::canary::{Canary, Probe, Refusal, Topic};
use rivven_fsm::cluster::{
    AutoExpand, Claim, Figures, GuardedDisk, Input, Membership, Observation, Operations, Resize,
    Restore, Step, Usage,
};
use rivven_fsm::reconcile::Decision;
use rivven_fsm::status::Reason;

use crate::common::decide::decide_input;
use crate::common::edit::{claim_mut, pod_mut, set_mut};
use crate::common::values::text;
use crate::common::{State, claim, cluster, combinations, knows, now, standalone};
use crate::sequences::cluster::state::GIB;

#[derive(Debug)]
struct Case {
    seen: Observation,
    operations: Operations,
    canary: Canary,
}

impl Case {
    fn new(state: State) -> Self {
        let mut seen = cluster(&[state]);
        seen.capabilities = standalone();
        knows(&mut seen, 0, Membership::Alone);
        Self {
            seen,
            operations: Operations::default(),
            canary: Canary::default(),
        }
    }

    /// The operator has just asked for a larger volume. It has stopped the broker, unless the disk is guarded.
    fn growing(is_guarded: bool, resize: Resize) -> Self {
        let mut case = Self::new(if is_guarded {
            State::Well
        } else {
            State::Absent
        });
        case.seen.recorded = Some(Phase::Scaling);
        case.seen.storage_bytes = 2 * GIB;
        set_mut(&mut case.seen).replicas = is_guarded.into();
        let claim = case.claim();
        claim.requested = 2 * GIB;
        claim.asked = Some(2 * GIB);
        claim.asked_at = Some(now());
        claim.resize = resize;
        if is_guarded {
            case.disk().is_asked_online = true;
            case.disk().stall.get_or_insert_default().since = now();
        }
        case
    }

    fn claim(&mut self) -> &mut Claim {
        claim_mut(&mut self.seen, 0)
    }

    fn disk(&mut self) -> &mut GuardedDisk {
        self.operations.disk.get_or_insert_default()
    }

    fn after(&mut self, seconds: i64) -> Decision<Step> {
        self.seen.seen_at = now() + TimeDelta::seconds(seconds);
        decide_input(&Input::new(
            &self.seen,
            &self.operations,
            Some(&self.canary),
            self.seen.seen_at,
        ))
    }

    /// Checks that `happens` begins to hold at exactly this minute, and that a timer wakes the operator for it.
    #[track_caller]
    fn assert_deadline(&mut self, minutes: Option<i64>, happens: fn(&Decision<Step>) -> bool) {
        let seconds = minutes.unwrap_or(10_000) * 60;
        let before = self.after(seconds - 1);
        assert!(
            !happens(&self.after(0)) && !happens(&before),
            "early: {self:?}"
        );
        if minutes.is_some() {
            assert_eq!(before.requeue(), Some(Duration::from_secs(1)), "{self:?}");
            let due = self.after(seconds);
            assert!(happens(&due), "late: {self:?} {due:?}");
            assert_ne!(due.requeue(), Some(Duration::ZERO), "{self:?}");
        }
    }
}

fn takes(decision: &Decision<Step>, step: &str) -> bool {
    decision.own_steps().any(|it| it.name() == step)
}

fn failing() -> Resize {
    Resize::Failing { why: text() }
}

fn refused_write() -> Refusal {
    Refusal {
        container: text(),
        message: text(),
    }
}

#[test]
fn a_stopped_broker_starts_again_when_its_expansion_is_overdue_unless_it_could_lose_records() {
    for (resize, reason) in [
        (Resize::NotReported, Reason::VolumesGrowing),
        (failing(), Reason::VolumeResizeFailed),
    ] {
        for [lacks_resizer, has_refused_write] in combinations() {
            let mut case = Case::growing(false, resize.clone());
            case.operations
                .without_resizer
                .extend(lacks_resizer.then_some(0));
            case.canary.recorded.refusal = has_refused_write.then(refused_write);
            assert_eq!(case.after(0).status().reason(), reason);
            // Without a resizer, the disk cannot grow under the running broker.
            let minutes = if lacks_resizer {
                Some(3)
            } else {
                (!has_refused_write).then_some(15)
            };
            case.assert_deadline(minutes, |it| takes(it, "Scale"));
        }
    }
}

#[test]
fn a_guarded_broker_stops_once_for_an_expansion_that_has_stalled_for_15_minutes() {
    for resize in [Resize::NotReported, Resize::FileSystem, failing()] {
        for [is_full, was_stopped, has_new_size] in combinations() {
            let mut case = Case::growing(true, resize.clone());
            case.disk().is_full = is_full;
            case.disk().is_asked_online = !was_stopped;
            case.seen.storage_bytes += u64::from(has_new_size) * GIB;
            let may_help = resize == Resize::FileSystem || (resize == failing() && is_full);
            let stops = may_help && !was_stopped && !has_new_size;
            case.assert_deadline(stops.then_some(15), |it| takes(it, "Scale"));
            assert_eq!(
                takes(&case.after(3600), "ExpandVolume"),
                has_new_size,
                "{case:?}"
            );
        }
    }
}

#[test]
fn a_slow_expansion_of_a_guarded_disk_is_reported_after_15_minutes() {
    for [needs_mount, has_refused_write] in combinations() {
        let mut case = Case::growing(
            true,
            if needs_mount {
                Resize::FileSystem
            } else {
                Resize::NotReported
            },
        );
        case.disk().is_asked_online = !needs_mount;
        case.canary.recorded.refusal = has_refused_write.then(refused_write);
        assert_eq!(case.after(0).status().reason(), Reason::VolumesGrowing);
        case.assert_deadline(Some(15), |it| {
            it.status().reason() == Reason::VolumeCannotExpand
        });
    }
}

#[test]
fn a_completed_expansion_leaves_no_timer_and_blocks_no_later_one() {
    for [is_guarded, lacks_resizer] in combinations() {
        let mut case = Case::new(State::Well);
        case.operations.disk = is_guarded.then(GuardedDisk::default);
        case.operations
            .without_resizer
            .extend(lacks_resizer.then_some(0));
        case.claim().asked = Some(GIB);
        case.claim().asked_at = Some(now());
        assert_eq!(case.after(60).requeue(), None, "{case:?}");
        case.seen.storage_bytes = 2 * GIB;
        let step = if is_guarded {
            "ExpandVolume"
        } else {
            "TryExpansion"
        };
        assert!(takes(&case.after(3600), step), "{case:?}");
    }
}

/// A cloud refuses an early expansion, and a stall can stop a guarded broker too.
#[test]
fn a_guarded_disk_expands_by_itself_only_after_the_long_cooldown_unless_it_is_full() {
    for is_full in [false, true] {
        for minutes in [0, 10, 389, 390] {
            let mut case = Case::new(State::Well);
            case.disk().is_full = is_full;
            case.seen.auto_expand = Some(AutoExpand {
                at_percent: 80,
                max_bytes: 99 * GIB,
            });
            case.claim().asked_at = Some(now());
            case.claim().usage = Usage::Known(Figures {
                used: GIB,
                capacity: GIB,
                percent: 100,
            });
            let decision = case.after(minutes * 60);
            let grows = decision
                .own_steps()
                .any(|it| matches!(it, Step::RecordGrowth { .. }));
            assert_eq!(grows, is_full || minutes == 390, "{case:?}");
        }
    }
}

#[test]
fn a_replaced_pod_is_forgotten_only_after_its_successor_has_worked_for_ten_minutes() {
    for doubts @ [is_silent, has_io_error, refuses_writes, is_early] in combinations() {
        let mut case = Case::new(if is_silent {
            State::Silent
        } else {
            State::Well
        });
        pod_mut(&mut case.seen, 0).ready_changed = Some(now());
        case.disk().io_error = has_io_error.then(text);
        case.canary.recorded.replaced_pod = Some("earlier".to_owned());
        case.canary.probe = Some(Probe {
            container: text(),
            started_at: now(),
            topic: Topic::Found,
            refusal: refuses_writes.then(text),
        });
        let decision = case.after(600 - i64::from(is_early));
        let forgets = decision
            .own_steps()
            .any(|it| matches!(it, Step::RecordCanary(state) if state.replaced_pod.is_none()));
        assert_eq!(forgets, !doubts.contains(&true), "{doubts:?}");
    }
}

#[test]
fn a_correction_deletes_an_unbound_claim_and_its_orphaned_pod_once() {
    for flags @ [
        is_orphan,
        is_terminating,
        is_deleting,
        is_unprovisioned,
        is_paused,
        is_restoring,
        has_finalizer,
    ] in combinations()
    {
        let mut case = Case::new(State::Unschedulable);
        case.seen.stateful_set = None;
        case.seen.paused = is_paused;
        case.seen.finalizer = has_finalizer;
        case.seen.restore = is_restoring.then_some(Restore::Writing {
            done: None,
            failed: None,
            running: None,
        });
        *case.claim() = Claim {
            deleting: is_deleting,
            volume: None,
            ..claim(0, true, false)
        };
        let name = case.claim().name.clone();
        case.operations
            .provisioning
            .unprovisioned
            .extend(is_unprovisioned.then(|| (name, text())));
        pod_mut(&mut case.seen, 0).orphan = is_orphan;
        pod_mut(&mut case.seen, 0).terminating = is_terminating;
        let decision = case.after(0);
        let is_due = is_unprovisioned && has_finalizer && !is_paused && !is_restoring;
        assert_eq!(
            takes(&decision, "DeleteVolume"),
            is_due && !is_deleting,
            "{flags:?}"
        );
        assert_eq!(
            takes(&decision, "DeletePod"),
            is_due && is_orphan && !is_terminating,
            "{flags:?}"
        );
    }
}
