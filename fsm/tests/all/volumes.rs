//! The deadlines of an expansion, and the repairs of a single broker's volume.

use std::time::Duration;

use chrono::TimeDelta;
use rivven_fsm::Phase;
use rivven_fsm::cluster::canary::{Probe, Refusal, Topic};
use rivven_fsm::cluster::{AutoExpand, GuardedDisk, Observation, ResizeReport, Restore, Step};
use rivven_fsm::facts::{Claim, Figures, Membership, Resize, Usage};
use rivven_fsm::reconcile::{Decision, ReconcileStep};
use rivven_fsm::status::Reason;

use crate::common::decide::Foreground;
use crate::common::edit::{claim_mut, pod_mut, set_mut};
use crate::common::values::{exit, text};
use crate::common::{OLD, State, claim, cluster, combinations, knows, now, standalone};
use crate::sequences::cluster::state::GIB;

#[derive(Debug)]
struct Case {
    seen: Observation,
}

impl Case {
    fn new(state: State) -> Self {
        let mut seen = cluster(&[state]);
        seen.spec.capabilities = standalone();
        knows(&mut seen, 0, Membership::Alone);
        Self { seen }
    }

    /// The operator has just asked for a larger volume. It has stopped the broker, unless the disk is guarded.
    fn growing(is_guarded: bool, resize: Resize) -> Self {
        let mut case = Self::new(if is_guarded {
            State::Well
        } else {
            State::Absent
        });
        case.seen.meta.last_phase = Some(Phase::Scaling);
        case.seen.spec.storage_bytes = 2 * GIB;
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

    /// The volume has grown under the running broker, and the node may have answered with this code.
    fn on_node(is_guarded: bool, code: Option<&str>) -> Self {
        let mut case = Self::growing(true, code.map_or(Resize::FileSystem, |_| failing()));
        case.seen.storage.disk.take_if(|_| !is_guarded);
        case.report().pending_since = Some(now());
        case.report().node_error = code.map(|it| format!("rpc error: code = {it}"));
        case
    }

    fn report(&mut self) -> &mut ResizeReport {
        self.seen.storage.expansions.entry(0).or_default()
    }

    fn claim(&mut self) -> &mut Claim {
        claim_mut(&mut self.seen, 0)
    }

    fn disk(&mut self) -> &mut GuardedDisk {
        self.seen.storage.disk.get_or_insert_default()
    }

    fn after(&mut self, seconds: i64) -> Decision<Step> {
        self.seen.meta.now = now() + TimeDelta::seconds(seconds);
        rivven_fsm::cluster::decide(&self.seen)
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
    decision.foreground().any(|it| it.name() == step)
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
            case.seen
                .storage
                .without_resizer
                .extend(lacks_resizer.then_some(0));
            case.seen.recovery.canary.recorded.refusal = has_refused_write.then(refused_write);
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
            case.seen.spec.storage_bytes += u64::from(has_new_size) * GIB;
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
        case.seen.recovery.canary.recorded.refusal = has_refused_write.then(refused_write);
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
        case.seen.storage.disk = is_guarded.then(GuardedDisk::default);
        case.seen
            .storage
            .without_resizer
            .extend(lacks_resizer.then_some(0));
        case.claim().asked = Some(GIB);
        case.claim().asked_at = Some(now());
        assert_eq!(case.after(60).requeue(), None, "{case:?}");
        case.seen.spec.storage_bytes = 2 * GIB;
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
            case.seen.spec.auto_expand = Some(AutoExpand {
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
                .foreground()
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
        case.seen.recovery.canary.recorded.replaced_pod = Some("earlier".to_owned());
        case.seen.recovery.canary.probe = Some(Probe {
            container: text(),
            started_at: now(),
            topic: Topic::Found,
            refusal: refuses_writes.then(text),
        });
        let decision = case.after(600 - i64::from(is_early));
        let forgets = decision
            .foreground()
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
        case.seen.objects.stateful_set = None;
        case.seen.spec.paused = is_paused;
        case.seen.finalizer = has_finalizer;
        case.seen.recovery.restore = is_restoring.then_some(Restore::Writing {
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
        case.seen
            .storage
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

#[test]
fn a_file_system_is_shared_if_rounding_cannot_explain_its_size() {
    for (requested, capacity) in [(GIB, 2 * GIB), (2 * GIB, GIB)] {
        let claim = Claim {
            requested,
            capacity: Some(capacity),
            ..claim(0, true, true)
        };
        assert!(!claim.shares_file_system(3 * GIB) && claim.shares_file_system(3 * GIB + 1));
    }
}

#[test]
fn an_error_of_the_node_holds_a_restart_unless_one_exception_applies() {
    for exceptions @ [
        needs_mount,
        is_down,
        has_io_error,
        has_expired,
        is_urgent,
        is_stopped,
    ] in combinations()
    {
        let mut case = Case::on_node(
            true,
            Some(if needs_mount {
                "FailedPrecondition"
            } else {
                "Internal"
            }),
        );
        let pod = pod_mut(&mut case.seen, 0);
        (pod.revision, pod.ready) = (OLD.to_owned(), !is_down);
        let expired = has_expired.then(|| pod.uid.clone());
        case.seen.security.tls.expired_pods.extend(expired);
        case.disk().io_error = has_io_error.then(text);
        case.seen
            .rollout
            .urgent_restarts
            .extend(is_urgent.then_some(0));
        case.seen.spec.stopped = is_stopped;
        let stops = case.after(0).foreground().any(Step::is_disruptive);
        assert_eq!(stops, exceptions.contains(&true), "{exceptions:?}");
    }
}

#[test]
fn a_size_that_is_set_back_releases_a_restart_when_the_error_has_ended() {
    for [has_error, is_outdated] in combinations() {
        let mut case = Case::on_node(true, has_error.then_some("Internal"));
        case.seen.spec.storage_bytes = GIB;
        case.claim().requested = GIB + (1 << 20);
        pod_mut(&mut case.seen, 0).restart_asked = is_outdated;
        let decision = case.after(0);
        assert_eq!(takes(&decision, "RestartPod"), is_outdated && !has_error);
        assert_eq!(decision.status().phase() == Phase::Ready, !is_outdated);
        assert_eq!(decision.status().message().contains("Internal"), has_error);
    }
}

#[test]
fn an_urgent_restart_does_not_wait_behind_a_broker_that_is_held() {
    for is_urgent in [false, true] {
        let mut case = Case::on_node(false, Some("Internal"));
        let report = case.report().clone();
        case.seen = cluster(&[State::OutdatedWell; 3]);
        case.seen.storage.expansions = [(1, report)].into();
        case.seen
            .rollout
            .urgent_restarts
            .extend(is_urgent.then_some(0));
        let decision = case.after(0);
        let stops = |n| decision.foreground().any(|it| it.stops(n));
        assert_eq!([0, 1, 2].map(stops), [is_urgent, false, false]);
    }
}

#[test]
fn a_pending_file_system_gets_its_stop_only_if_it_is_known_to_mount_again() {
    for code in [None, Some("FailedPrecondition"), Some("Internal")] {
        for [is_full, is_unreadable] in combinations() {
            let mut case = Case::on_node(true, code);
            case.disk().is_full = is_full;
            case.disk().contents.restart_makes_room = true;
            case.report().unreadable_events = is_unreadable.then(text);
            let can_mount = code.map_or(!is_unreadable, |it| it != "Internal");
            case.assert_deadline(can_mount.then_some(15), |it| takes(it, "Scale"));
            assert!(can_mount || !case.after(900).status().message().contains("--now"));
        }
    }
}

#[test]
fn a_broker_without_the_proxy_stops_despite_an_error_of_the_node_only_to_protect_records() {
    for flags @ [
        has_refused_write,
        has_condition,
        needs_mount,
        is_new_pod,
        is_up,
    ] in combinations()
    {
        let mut case = Case::on_node(
            false,
            Some(if needs_mount {
                "FailedPrecondition"
            } else {
                "Internal"
            }),
        );
        if !has_condition {
            case.claim().resize = Resize::FileSystem;
        }
        if is_new_pod {
            pod_mut(&mut case.seen, 0).created = now();
        }
        pod_mut(&mut case.seen, 0).ready = is_up;
        case.seen.recovery.canary.recorded.refusal = has_refused_write.then(refused_write);
        let stops = has_refused_write && is_up && !(needs_mount && is_new_pod);
        assert_eq!(takes(&case.after(0), "Scale"), stops, "{flags:?}");
    }
}

#[test]
fn a_pod_is_refreshed_once_for_a_pending_file_system() {
    for obstacles @ [
        is_done,
        has_error,
        is_paused,
        is_foreign,
        is_down,
        lacks_proxy,
    ] in combinations()
    {
        let mut case = Case::on_node(!lacks_proxy, has_error.then_some("Internal"));
        case.seen.recovery.canary.recorded.refusal = Some(refused_write());
        case.report().pod_refreshed_at = Some(now() - TimeDelta::seconds((!is_done).into()));
        case.seen.spec.paused = is_paused;
        case.claim().ours = !is_foreign;
        pod_mut(&mut case.seen, 0).ready = !is_down;
        let step = Step::RefreshPod {
            ordinal: 0,
            pending_since: now(),
        };
        assert_eq!(
            case.after(0).steps().contains(&step),
            !obstacles.contains(&true),
            "{obstacles:?}"
        );
    }
}

#[test]
fn a_stopped_cluster_raises_only_its_own_unused_claims() {
    for obstacles @ [has_pod, is_paused, is_foreign, is_replaced, is_large] in combinations() {
        let mut case = Case::new(if has_pod {
            State::Terminating
        } else {
            State::Absent
        });
        (case.seen.spec.stopped, case.seen.spec.paused) = (true, is_paused);
        case.seen.spec.storage_bytes = 3 * GIB;
        set_mut(&mut case.seen).replicas = 0;
        set_mut(&mut case.seen).claim_bytes = if is_replaced { 2 * GIB } else { GIB };
        case.claim().ours = !is_foreign;
        case.claim().capacity = Some(if is_large { 3 * GIB } else { GIB });
        let decision = case.after(0);
        let steps: Vec<_> = decision.foreground().map(Step::name).collect();
        assert_eq!(
            steps,
            (!obstacles.contains(&true))
                .then_some("ExpandVolume")
                .as_slice(),
            "{obstacles:?}"
        );
        assert_eq!(decision.status().reason(), Reason::Stopped);
        assert!(!is_large || !decision.status().message().contains("grow"));
    }
}

#[test]
fn a_stopped_cluster_reports_its_expansion_and_polls_only_while_the_volume_has_not_grown() {
    for (resize, result) in [
        (Resize::NotReported, "are growing to 2Gi"),
        (failing(), &text()),
        (Resize::FileSystem, "have grown to 2Gi"),
    ] {
        let mut case = Case::growing(false, resize.clone());
        (case.seen.spec.stopped, case.seen.meta.last_phase) = (true, Some(Phase::Pending));
        let decision = case.after(3600);
        crate::common::assert_contains(decision.status().message(), result);
        assert_eq!(decision.requeue().is_none(), resize == Resize::FileSystem);
    }
}

#[test]
fn a_lost_or_read_only_volume_gets_its_own_advice() {
    for (state, error, advice) in [
        (
            State::Unschedulable,
            "1 node(s) had volume node affinity conflict",
            "rebuild.md",
        ),
        (
            State::Unschedulable,
            "1 node(s) didn't match PersistentVolume's node affinity",
            "rebuild.md",
        ),
        (
            State::CrashLoop,
            "Read-only file system (os error 30)",
            "rivven restart",
        ),
    ] {
        let mut case = Case::new(state);
        set_mut(&mut case.seen).last_good = false;
        assert!(!case.after(0).status().message().contains(advice));
        let pod = pod_mut(&mut case.seen, 0);
        match &mut pod.unschedulable {
            Some(it) => it.message = error.to_owned(),
            None => pod.last_exit = Some(exit(1, "Error", error)),
        }
        crate::common::assert_contains(case.after(0).status().message(), advice);
    }
}
