//! Which volume claims the planners adopt, record, keep, wait for or replace.

use rivven_fsm::Phase;
use rivven_fsm::cluster::canary::{Ends, Probe, State as Recorded, Topic};
use rivven_fsm::cluster::plan::{Plan, objects, storage};
use rivven_fsm::cluster::rebuild::{Mode, NO_VOLUME, Stage};
use rivven_fsm::cluster::{AutoExpand, Deletion, Object, ReclaimPolicy, Restore, Step};
use rivven_fsm::facts::{Figures, Presence, Resize, Usage};
use rivven_fsm::reconcile::ReconcileStep;
use rivven_fsm::status::Reason;

use super::{Case, for_all, reports, says};
use crate::common::decide::Foreground;
use crate::common::edit::{claim_mut, pod_mut, set_mut};
use crate::common::values::text;
use crate::common::{State, now};

const GIB: u64 = 1 << 30;

impl Case {
    fn has_step(&self, name: &str) -> bool {
        self.decide().foreground().any(|it| it.name() == name)
    }
}

#[test]
fn a_replaced_claim_is_adopted_or_reported_if_the_stateful_set_uses_it() {
    for (replicas, is_used) in [(0, true), (1, false), (2, true)] {
        for_all(|[is_ours, is_deleting, adopts]| {
            let mut case = Case::of(&[State::Well, State::Absent]);
            (
                set_mut(&mut case.seen).replicas,
                case.seen.spec.adopt_volumes,
            ) = (replicas, adopts);
            let claim = claim_mut(&mut case.seen, 1);
            (claim.ours, claim.deleting) = (is_ours, is_deleting);
            let is_replaced = is_used && !is_ours && !is_deleting;
            assert_eq!(
                objects::plan(&case.seen) != Plan::Done,
                is_replaced && adopts
            );
            assert_eq!(
                reports(&case.decide(), Reason::VolumeNotAdopted),
                is_replaced && !adopts
            );
        });
    }
}

#[test]
fn a_deleted_claim_holds_back_the_stateful_set_unless_its_broker_keeps_running() {
    for_all(|[is_stopping]| {
        let mut seen = Case::released(State::Well).seen;
        seen.objects.stateful_set = None;
        claim_mut(&mut seen, 0).deleting = true;
        pod_mut(&mut seen, 0).terminating = is_stopping;
        assert_eq!(
            matches!(objects::plan(&seen), Plan::Wait { .. }),
            is_stopping
        );
    });
}

#[test]
fn deleting_a_foreign_claim_is_advised_only_if_it_has_no_volume() {
    for_all(|[is_bound, names_volume]| {
        let mut case = Case::released(State::Absent);
        case.seen.objects.stateful_set = None;
        let claim = claim_mut(&mut case.seen, 0);
        (claim.ours, claim.bound, claim.volume) = (false, is_bound, names_volume.then(text));
        assert_eq!(
            says(&case.decide(), "destroys its records"),
            is_bound || names_volume
        );
    });
}

#[test]
fn a_deletion_removes_the_label_only_from_its_own_claims_that_stay() {
    for_all(|[is_ours, is_deleting, is_labelled]| {
        let mut case = Case::released(State::Absent);
        case.seen.deletion = Some(Deletion {
            requested_at: now(),
            reclaim: ReclaimPolicy::Retain,
        });
        let claim = claim_mut(&mut case.seen, 0);
        (claim.ours, claim.deleting, claim.application) =
            (is_ours, is_deleting, is_labelled.then(text));
        assert_eq!(
            case.has_step("KeepVolume"),
            is_ours && !is_deleting && is_labelled
        );
    });
}

#[test]
fn an_automatic_size_is_recorded_only_on_the_own_claims_that_stay() {
    for_all(|[is_ours, is_deleting]| {
        let mut case = Case::of(&[State::Well, State::Absent]);
        case.seen.spec.auto_expand = Some(AutoExpand {
            at_percent: 80,
            max_bytes: 4 * GIB,
        });
        claim_mut(&mut case.seen, 0).grows_to = Some(GIB);
        let claim = claim_mut(&mut case.seen, 1);
        (claim.ours, claim.deleting) = (is_ours, is_deleting);
        let records = |step: &Step| matches!(step, Step::RecordGrowth { .. });
        assert_eq!(
            case.decide().foreground().any(records),
            is_ours && !is_deleting
        );
    });
}

#[test]
fn without_auto_expand_a_recorded_size_counts_only_while_the_volume_grows() {
    for_all(|[is_requested, has_grown, fails]| {
        let mut seen = Case::released(State::Well).seen;
        let claim = claim_mut(&mut seen, 0);
        claim.grows_to = Some(2 * GIB);
        claim.requested += GIB * u64::from(is_requested);
        claim.capacity = Some(GIB + GIB * u64::from(has_grown));
        if fails {
            claim.resize = Resize::Failing { why: text() };
        }
        assert_eq!(
            storage::size(GIB, None, 1, &seen.brokers) > GIB,
            is_requested && !has_grown && !fails
        );
    });
}

#[test]
fn the_template_of_a_cluster_without_a_volume_is_corrected_after_an_edit_or_before_its_start() {
    for_all(
        |[
            has_other_class,
            has_other_size,
            is_edited,
            is_stopped,
            is_pending,
        ]| {
            let mut case = Case::released(State::Absent);
            case.seen.brokers[0].claim = None;
            case.seen.meta.last_phase = Some(if is_pending {
                Phase::Pending
            } else {
                Phase::Provisioning
            });
            case.seen.spec.storage_bytes += u64::from(has_other_size);
            set_mut(&mut case.seen).replicas = (!is_stopped).into();
            let provisioning = &mut case.seen.storage.provisioning;
            (provisioning.has_other_class, provisioning.is_edited) = (has_other_class, is_edited);
            assert_eq!(
                case.has_step("DeleteStatefulSet"),
                (has_other_class || has_other_size) && (is_edited || is_stopped && is_pending)
            );
        },
    );
}

#[test]
fn the_template_gets_its_protection_only_while_its_brokers_run_on_a_volume() {
    for_all(|[is_stopped, is_deleting, is_drifted]| {
        let mut case = Case::released(State::Well);
        let set = set_mut(&mut case.seen);
        (set.replicas, set.deleting) = ((!is_stopped).into(), is_deleting);
        case.seen
            .objects
            .compared
            .extend(is_drifted.then_some((Object::ConfigMap, Presence::Drifted)));
        let rebuild = &mut case.seen.recovery.rebuild;
        (rebuild.mode, rebuild.stage) = (Some(Mode::OnRequest), Stage::Protected);
        assert_eq!(
            case.has_step("OrphanStatefulSet"),
            !(is_stopped || is_deleting || is_drifted)
        );
    });
}

#[test]
fn without_a_rebuild_a_placeholder_claim_is_removed_once_its_pod_cannot_run() {
    for_all(|[may_run, has_set, is_stopping]| {
        let mut case = Case::released(if may_run {
            State::Starting
        } else {
            State::Unschedulable
        });
        case.seen.objects.stateful_set.take_if(|_| !has_set);
        pod_mut(&mut case.seen, 0).terminating = is_stopping;
        let claim = claim_mut(&mut case.seen, 0);
        (claim.bound, claim.volume) = (false, Some(NO_VOLUME.to_owned()));
        assert_eq!(case.has_step("DeleteStatefulSet"), !may_run && has_set);
        assert_eq!(
            case.has_step("DeletePod"),
            !may_run && !has_set && !is_stopping
        );
    });
}

#[test]
fn a_rebuild_creates_its_volume_only_after_the_backup_has_stopped() {
    for_all(|[is_backup_running, is_restore_known]| {
        let mut case = Case::released(State::Absent);
        (case.seen.objects.stateful_set, case.seen.brokers[0].claim) = (None, None);
        case.seen.recovery.restore = is_restore_known.then_some(Restore::Wanted);
        let rebuild = &mut case.seen.recovery.rebuild;
        (rebuild.mode, rebuild.backup_running) = (Some(Mode::OnRequest), is_backup_running);
        rebuild.stage = Stage::Rebuilding {
            since: now(),
            bytes: GIB,
        };
        assert_eq!(
            says(&case.decide(), "saves its last records"),
            is_backup_running || !is_restore_known
        );
    });
}

#[test]
fn creating_the_canary_records_it_as_the_own_one() {
    for_all(|[is_inherited]| {
        let mut case = Case::released(State::Well);
        let recorded = &mut case.seen.recovery.canary.recorded;
        (recorded.created, recorded.inherited_from) = (is_inherited, is_inherited.then(text));
        case.seen.recovery.canary.probe = Some(Probe {
            container: text(),
            started_at: now(),
            topic: if is_inherited {
                Topic::Found
            } else {
                Topic::Missing
            },
            refusal: None,
        });
        let own = Recorded {
            created: true,
            ..Recorded::default()
        };
        assert_eq!(case.decide().steps(), [creation(own)]);
    });
}

fn creation(state: Recorded) -> Step {
    Step::CreateCanary {
        container: text(),
        state: state.into(),
    }
}

fn probed(topic: Topic) -> Probe {
    Probe {
        container: text(),
        started_at: now(),
        topic,
        refusal: None,
    }
}

#[test]
fn only_a_pause_or_a_loss_delays_the_canary() {
    for_all(|[has_other_step, is_paused, is_lost]| {
        let mut case = Case::released(State::Well);
        case.seen.recovery.canary.probe = Some(probed(Topic::Missing));
        case.seen.spec.paused = is_paused;
        if has_other_step {
            let service = (Object::ExternalService(0), Presence::Missing);
            case.seen.objects.compared.push(service);
        }
        if is_lost {
            case.seen.recovery.rebuild.stage = Stage::Lost { since: now() };
        }
        let decision = case.decide();
        let creation = decision
            .steps()
            .iter()
            .find(|it| it.name() == "CreateCanary");
        assert_eq!(creation.is_some(), !is_paused && !is_lost);
        assert!(creation.is_none_or(|it| it.policy().is_background));
    });
}

#[test]
fn an_earlier_volume_of_the_cluster_is_a_loss_unless_a_recovery_has_chosen_it() {
    for_all(|[is_own, is_recovered]| {
        let mut case = Case::released(State::Well);
        let canary = &mut case.seen.recovery.canary;
        canary.recorded = Recorded::of_new_volume(now());
        (canary.recorded.created, canary.probe) = (true, Some(probed(Topic::Missing)));
        (canary.other_topic, canary.earlier_suffix) = (Some(text()), is_own.then(String::new));
        canary.is_recovery_requested = is_recovered;
        let decision = case.decide();
        let [Step::RecordCanary(state)] = decision.steps() else {
            panic!("{decision:?}");
        };
        let continues = is_own && is_recovered;
        assert_eq!((state.suffix.is_empty(), state.created), (continues, true));
        assert_eq!(reports(&decision, Reason::RecordsGone), !continues);
    });
}

#[test]
fn only_its_own_id_confirms_that_the_canary_is_gone() {
    let mut case = Case::released(State::Well);
    let canary = &mut case.seen.recovery.canary;
    (canary.recorded.created, canary.probe) = (true, Some(probed(Topic::Missing)));
    canary.recorded = canary.state();
    let decision = case.decide();
    let id = &decision.status().unconfirmed()[0]
        .confirmation()
        .unwrap()
        .id;
    case.seen.meta.confirmed_losses = vec![text(), id.clone()];
    let accepted = Step::RecordCanary(Recorded::of_new_volume(now()));
    assert_eq!(case.decide().steps(), [accepted]);

    case.seen.recovery.canary.recorded.lost_at = Some(now() + chrono::TimeDelta::seconds(1));
    assert_eq!(case.decide().steps(), []);
    case.seen.recovery.canary.recorded.lost_at = Some(now());
    case.seen.meta.uid.push('2');
    assert_eq!(case.decide().steps(), []);
}

#[test]
fn an_empty_start_is_offered_unless_a_recovery_can_still_finish() {
    for_all(|[is_requested, lacks_backup]| {
        let mut case = Case::released(State::Absent);
        case.seen.brokers[0].claim = None;
        let recovery = &mut case.seen.recovery;
        recovery.rebuild.mode = Some(Mode::OnRequest);
        recovery.rebuild.stage = Stage::Lost { since: now() };
        recovery.rebuild.backup_problem = lacks_backup.then(text);
        recovery.request = is_requested.then(Default::default);
        let is_offered = !case.decide().status().unconfirmed().is_empty();
        assert_eq!(is_offered, !is_requested || lacks_backup);
    });
}

#[test]
fn an_unknown_end_of_the_canary_has_not_fallen() {
    let recorded = Recorded {
        created: true,
        end: Some(7),
        ..Recorded::default()
    };
    for (found, has_fallen) in [(None, false), (Some(6), true), (Some(7), false)] {
        let ends = Ends {
            found,
            ..Ends::default()
        };
        assert_eq!(recorded.has_fallen(ends, "container"), has_fallen);
    }
}

#[test]
fn a_new_canary_forgets_the_end_offset_of_the_deleted_one() {
    let mut case = Case::released(State::Well);
    let canary = &mut case.seen.recovery.canary;
    (canary.recorded.created, canary.recorded.end) = (true, Some(7));
    canary.ends.written = Some(9);
    canary.probe = Some(Probe {
        container: text(),
        started_at: now(),
        topic: Topic::Deleted,
        refusal: None,
    });
    let recorded = Recorded {
        created: true,
        ..Recorded::default()
    };
    assert_eq!(case.decide().steps(), [creation(recorded)]);
}

#[test]
fn a_volume_grows_as_soon_as_it_reaches_the_percentage() {
    for (used, grows) in [(799, false), (800, true)] {
        let mut case = Case::of(&[State::Well]);
        case.seen.spec.auto_expand = Some(AutoExpand {
            at_percent: 80,
            max_bytes: 4 * GIB,
        });
        claim_mut(&mut case.seen, 0).usage = Usage::Known(Figures {
            used,
            capacity: 1000,
            percent: 75,
        });
        assert_eq!(case.has_step("NoteGrowth"), grows);
    }
}
