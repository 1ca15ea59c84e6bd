//! Combines every state of a single broker with every canary probe result and image check state.

use rivven_fsm::change::image_check::ImageCheck;
use rivven_fsm::cluster::canary::{Canary, Probe, Refusal, Topic};
use rivven_fsm::cluster::{Observation, Partitions, Step};
use rivven_fsm::facts::Container;
use rivven_fsm::status::{ConditionType, Reason};
use rivven_fsm::{Kind, Phase};

use crate::common::decide::{Foreground, decide};
use crate::common::edit::with;
use crate::common::invariants::{is_silent, status_holds};
use crate::common::situations::nightly;
use crate::common::values::text;
use crate::common::{State, cluster, now, phases, standalone};

const RUNNING: &str = "running";

fn canaries() -> Vec<Canary> {
    let unknown = Topic::Unknown { why: text() };
    let mut probes = vec![None];
    for topic in [Topic::Found, Topic::Missing, Topic::Deleted, unknown] {
        for refusal in [None, Some("disk full".to_owned())] {
            probes.push(Some(Probe {
                container: RUNNING.to_owned(),
                started_at: now(),
                topic: topic.clone(),
                refusal,
            }));
        }
    }
    let mut all = Vec::new();
    for (created, lost_at) in [(false, None), (true, None), (true, Some(now()))] {
        for refused_by in [None, Some(RUNNING), Some("earlier")] {
            for probe in &probes {
                let mut canary = Canary::default();
                (canary.recorded.created, canary.recorded.lost_at) = (created, lost_at);
                canary.recorded.refusal = refused_by.map(|container| Refusal {
                    container: container.to_owned(),
                    message: "disk full".to_owned(),
                });
                canary.probe.clone_from(probe);
                all.push(canary);
            }
        }
    }
    all
}

pub fn single(state: State, [paused, closed, grows, claim_deleted]: [bool; 4]) -> Observation {
    let mut o = cluster(&[state]);
    (o.spec.capabilities, o.membership.partitions, o.spec.paused) =
        (standalone(), Partitions::Unreplicated, paused);
    o.spec.windows.extend(closed.then(|| nightly(now(), 5)));
    o.spec.storage_bytes *= if grows { 2 } else { 1 };
    if let Some(claim) = &mut o.brokers[0].claim {
        claim.deleting = claim_deleted;
    }
    o
}

fn check(o: &Observation, canary: &Canary) {
    let d = decide(
        &with(o.clone(), |it| it.recovery.canary.clone_from(canary)),
        now(),
    );
    let holds = |holds: bool, rule: &str| assert!(holds, "{rule}\n{o:#?}\n{canary:#?}\n{d:#?}");
    // A cluster stays Ready while its canary topic is created. Otherwise an operator upgrade would change
    // the cluster's phase.
    let mut result = status_holds(Kind::Cluster, o.meta.last_phase, false, d.status());
    if d.status().phase() == Phase::Ready {
        let mut others = d.steps().to_vec();
        others.retain(|step| !matches!(step, Step::CreateCanary { .. } | Step::RecordCanary(_)));
        let requeue = d.requeue().filter(|_| canary.recorded.created);
        result = result.and(is_silent(Kind::Cluster, &others, requeue));
    }
    if let Err(rule) = result {
        holds(false, &rule);
    }
    let (recorded, probe) = (&canary.recorded, canary.probe.as_ref());
    let gone = probe.is_some_and(|probe| {
        (recorded.created && probe.topic == Topic::Missing)
            || (recorded.lost_at.is_some() && probe.topic != Topic::Found)
    });
    let refuses = probe.is_some_and(|probe| {
        probe.refusal.is_some()
            || recorded
                .refusal
                .as_ref()
                .is_some_and(|refusal| refusal.container == RUNNING)
    });
    if d.status().reason() != Reason::VolumeClaimDeleted {
        holds(
            (d.status().cause() == Reason::RecordsGone) == gone,
            "a loss is reported, and nothing else as one",
        );
        holds(
            (d.status().reason() == Reason::WritesRefused) == (refuses && !gone),
            "a refusal lasts as long as its container",
        );
    }
    if gone || refuses {
        holds(d.status().phase() != Phase::Ready, "not Ready");
        holds(
            d.status().condition(ConditionType::Stalled).is_some(),
            "Stalled",
        );
    }
    if recorded.created && probe.is_some_and(|probe| matches!(probe.topic, Topic::Unknown { .. })) {
        holds(d.status().phase() != Phase::Ready, "unknown is not Ready");
    }
    holds(
        !o.spec.paused || d.steps().is_empty(),
        "nothing is written while paused",
    );

    let (mut others, mut exists) = (
        Vec::new(),
        recorded.created || probe.is_some_and(|probe| probe.topic == Topic::Found),
    );
    for step in d.steps() {
        if matches!(step, Step::CreateCanary { .. }) {
            holds(!gone, "no new canary hides a loss");
            exists = true;
        }
        match step.canary() {
            Some(state) => holds(
                (
                    state.created,
                    state.lost_at.is_some(),
                    state.refusal.is_some(),
                ) == (exists, gone, refuses),
                "what is recorded is true",
            ),
            None => others.push(step.clone()),
        }
    }
    let mut plain = o.clone();
    plain.spec.windows.retain(|_| !refuses);
    holds(
        others == decide(&plain, now()).only_foreground(),
        "a refusal lifts the windows, and no other guard",
    );
}

#[test]
fn canary_invariants_hold_in_every_state_of_a_single_broker() {
    let mut sample = super::Sample::new();
    let (canaries, mut visited) = (canaries(), 0);
    for state in State::ALL {
        for switches in 0..16 {
            let mut o = single(state, [1, 2, 4, 8].map(|bit| switches & bit != 0));
            for recorded in phases().filter(|phase| *phase != Some(Phase::Terminating)) {
                o.meta.last_phase = recorded;
                for canary in canaries.iter().filter(|_| sample.takes_next()) {
                    check(&o, canary);
                    visited += 1;
                }
            }
        }
    }
    println!("canary: states: {visited}");
}

#[test]
fn volume_of_a_crashing_broker_expands_outside_the_maintenance_window() {
    for (state, stops) in [
        (State::CrashLoop, true),
        (State::Starting, false),
        (State::Well, false),
    ] {
        let mut observed = single(state, [false, true, true, false]);
        // A new template that crashes would be rolled back first.
        observed.objects.stateful_set.as_mut().unwrap().last_good = false;
        let decision = decide(&observed, now());
        assert_eq!(
            decision.only_foreground().iter().any(Step::is_disruptive),
            stops,
            "{state:?}"
        );
    }
}

#[test]
fn image_check_passes_only_after_the_container_has_run() {
    let later = now() + chrono::Duration::hours(1);
    for state in State::ALL {
        let pod = cluster(&[state]).brokers.remove(0).pod;
        let runs = pod.as_ref().is_some_and(|pod| pod.ready);
        let check = pod.map_or(ImageCheck::Pending, |mut pod| {
            pod.ready_changed = Some(now());
            if runs {
                pod.container = Container::Running;
            }
            ImageCheck::Started(Box::new(pod))
        });
        let expected = match state {
            State::CrashLoop | State::ImagePull | State::OutdatedBroken => {
                Some(Reason::ImageCheckFailed)
            }
            _ => (!runs).then_some(Reason::CheckingImage),
        };
        assert_eq!(
            check.refusal("image", later).map(|cause| cause.reason),
            expected,
            "{state:?}"
        );
        assert!(check.refusal("image", now()).is_some(), "{state:?}");
    }
}
