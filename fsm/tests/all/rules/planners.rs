//! What the planners of a cluster do in states that its world passes too quickly, or not at all.

use std::collections::BTreeSet;

use chrono::TimeDelta;
use rivven_fsm::Phase;
use rivven_fsm::cluster::forecast::{Event, effects, simulate};
use rivven_fsm::cluster::plan::own_ca;
use rivven_fsm::cluster::rebuild::{Mode, Stage};
use rivven_fsm::cluster::{Certificate, Object, OwnCa, OwnSecret, Restore, Step};
use rivven_fsm::facts::{Admission, Answer, Container, Membership, Presence};
use rivven_fsm::status::Reason;

use super::{Case, for_all, reports, says};
use crate::common::decide::Foreground;
use crate::common::edit::{claim_mut, pod_mut, set_mut};
use crate::common::values::{foreign, text, unreadable};
use crate::common::{State, now, refusal};

#[test]
fn every_name_collision_is_reported_at_once_and_a_single_one_with_its_owner() {
    let objects = [
        Object::ConfigMap,
        Object::ClientService,
        Object::NetworkPolicy,
    ];
    for_all::<3>(|are_foreign| {
        let mut case = Case::released(State::Well);
        let taken = objects.into_iter().zip(are_foreign).filter(|it| it.1);
        case.seen.objects.compared = taken.map(|it| (it.0, foreign())).collect();
        let decision = case.decide();
        assert_eq!(objects.map(|it| says(&decision, it.kind())), are_foreign);
        assert_eq!(
            says(&decision, "another owner"),
            case.seen.objects.compared.len() == 1
        );
    });
}

#[test]
fn a_protected_volume_records_its_size_and_keeps_no_request_that_would_approve_a_later_rebuild() {
    for_all(|[is_requested, has_grown, is_well]| {
        let mut case = Case::released(if is_well { State::Well } else { State::Silent });
        let it = &mut case.seen.recovery.rebuild;
        (it.mode, it.stage, it.creates_placeholders) =
            (Some(Mode::OnRequest), Stage::Protected, true);
        (it.requested, it.unrecorded_bytes) = (is_requested, has_grown.then_some(1));
        let (decision, is_due) = (case.decide(), is_requested || has_grown);
        assert!(
            decision
                .foreground()
                .eq(is_due.then_some(&Step::RecordRebuild(Stage::Protected)))
        );
        assert_eq!(decision.status().reason() == Reason::AsWanted, is_well);
        assert_eq!(decision.is_status_last(), is_due);
    });
}

#[test]
fn a_broker_that_waits_for_its_removal_is_repaired_only_if_it_fails_as_a_member() {
    for_all(|[fails, is_formed]| {
        let mut case = Case::of(&[State::Well, State::Well, State::OutdatedBroken]);
        (case.seen.spec.replicas, case.seen.membership.formed) = (2, is_formed);
        if !fails {
            pod_mut(&mut case.seen, 2).container = Container::Unreported;
        }
        assert_eq!(
            case.decide().foreground().any(Step::is_disruptive),
            fails && is_formed
        );
    });
}

#[test]
fn an_unready_voter_belongs_to_the_end_of_scaling_only_if_it_is_new() {
    for_all(|[is_new]| {
        let mut case = Case::of(&[State::Well; 3]);
        case.seen.meta.last_phase = Some(Phase::Scaling);
        let pod = pod_mut(&mut case.seen, 0);
        (pod.ready, pod.ready_changed) = (false, Some(now()));
        pod.created -= TimeDelta::hours((!is_new).into());
        assert_eq!(
            case.decide().status().phase(),
            if is_new {
                Phase::Scaling
            } else {
                Phase::Degraded
            }
        );
    });
}

#[test]
fn a_stopped_cluster_still_warns_of_the_end_of_its_certificate() {
    for_all(|[is_stopped, ends_soon]| {
        let mut case = Case::released(State::Well);
        case.seen.spec.stopped = is_stopped;
        case.seen.security.certificate = Some(Certificate {
            awaited: None,
            ends_soon,
        });
        case.seen.security.served.get_or_insert_default().expires =
            ends_soon.then(|| now() + TimeDelta::days(1));
        assert_eq!(
            reports(&case.decide(), Reason::CertificateEnding),
            ends_soon
        );
    });
}

#[test]
fn the_forecast_names_each_write_of_an_object_once_and_leaves_out_quiet_updates() {
    let mut case = Case::released(State::Well);
    let (object, uid) = (Object::Ingress, text());
    case.seen.objects.compared = vec![
        (Object::AuthSecret, Presence::Stale),
        (Object::ConfigMap, Presence::Drifted),
        (Object::ClientService, Presence::Missing),
        (object, Presence::Surplus { uid: uid.clone() }),
    ];
    let expected = [
        Event::Step(Step::Apply(Object::ConfigMap)),
        Event::Create(Object::ClientService),
        Event::Step(Step::DeleteObject { object, uid }),
    ];
    assert_eq!(simulate(&case.seen).events, expected);
}

#[test]
fn the_forecast_of_a_restored_cluster_ends_with_a_ready_broker() {
    let mut case = Case::released(State::Absent);
    let seen = &mut case.seen;
    (
        seen.meta.last_phase,
        seen.objects.stateful_set,
        seen.brokers[0].claim,
    ) = (None, None, None);
    (seen.recovery.restore, seen.objects.compared) = (
        Some(Restore::Wanted),
        vec![(Object::StatefulSet, Presence::Missing)],
    );
    let forecast = simulate(&case.seen);
    assert_eq!(
        forecast.events.last(),
        Some(&Event::Create(Object::StatefulSet))
    );
    assert_eq!(forecast.end.status().phase(), Phase::Ready);
}

#[test]
fn an_expansion_counts_as_online_exactly_if_the_broker_was_not_stopped() {
    for_all(|[runs]| {
        let mut case = Case::released(State::Well);
        set_mut(&mut case.seen).replicas = runs.into();
        case.seen.storage.disk.get_or_insert_default();
        let step = Step::ExpandVolume {
            claim: claim_mut(&mut case.seen, 0).name.clone(),
            uid: text(),
            bytes: 2 << 30,
        };
        effects::apply(&mut case.seen, &step);
        assert_eq!(case.seen.storage.disk.unwrap().is_asked_online, runs);
    });
}

#[test]
fn a_cluster_without_a_valid_spec_gets_only_the_job_that_checks_its_image() {
    for_all(|[is_paused]| {
        let mut case = Case::released(State::Absent);
        (case.seen.admission.outcome, case.seen.spec.paused) =
            (Admission::Refused(vec![refusal()]), is_paused);
        case.seen.objects.compared = vec![
            (Object::ConfigMap, Presence::Missing),
            (Object::ImageCheckJob, Presence::Missing),
        ];
        let job = Step::Apply(Object::ImageCheckJob);
        assert!(case.decide().foreground().eq((!is_paused).then_some(&job)));
    });
}

#[test]
fn a_pod_lacks_the_own_certificate_only_if_that_is_known_to_be_invalid() {
    for_all(|[is_readable, is_valid]| {
        let presence = if is_readable {
            Presence::Current
        } else {
            unreadable()
        };
        let secret = OwnSecret {
            name: text(),
            presence,
            is_restored: false,
        };
        let mut own = OwnCa {
            ca_secret: secret.clone(),
            certificate_secret: secret,
            cas: Vec::new(),
            certificate: None,
            recorded: None,
            published: BTreeSet::new(),
        };
        own.certificate.get_or_insert_default().expires =
            now() + TimeDelta::seconds(is_valid.into());
        assert_eq!(
            own_ca::lacks_certificate(&own, now()),
            is_readable && !is_valid
        );
    });
}

#[test]
fn the_forecast_lets_only_a_voter_lead() {
    let mut case = Case::of(&[State::OutdatedWell; 3]);
    for broker in &mut case.seen.brokers {
        if let Answer::Reported {
            leader, membership, ..
        } = &mut broker.answer
        {
            *leader = false;
            *membership = Membership::Of {
                voters: [1, 2].into(),
                learners: [0].into(),
                foreign: Vec::new(),
            };
        }
    }
    let events = simulate(&case.seen).events;
    let restarts = events.iter().filter_map(|it| match it {
        Event::Step(Step::RestartPod { ordinal, .. }) => Some(*ordinal),
        _ => None,
    });
    assert_eq!(
        restarts.collect::<Vec<_>>(),
        [2, 0, 1],
        "the leader restarts last"
    );
}
