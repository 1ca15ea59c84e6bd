//! Combines all inputs for a single broker: its canary probe, a rebuild and the other operations.

use std::collections::BTreeSet;
use std::time::Duration;

use rivven_fsm::Phase;
use rivven_fsm::cluster::canary::{Canary, Probe, Topic};
use rivven_fsm::cluster::rebuild::{Mode, NO_VOLUME, Rebuild, Stage, is_placeholder};
use rivven_fsm::cluster::{
    Object, Observation, PodResize, Restore, Step, claim_deleted_with_pod, decide,
};
use rivven_fsm::facts::{Membership, Presence};
use rivven_fsm::reconcile::{Decision, ReconcileStep};
use rivven_fsm::status::Reason;

use super::canary::single;
use crate::common::decide::Foreground;
use crate::common::{State, claim, knows, next, now};

const DELAY: Duration = Duration::from_mins(1);

fn observations(state: State) -> Vec<Observation> {
    let (bound, mut deleted) = (claim(0, true, true), claim(0, true, true));
    let mut placeholder = claim(0, true, false);
    (deleted.deleting, placeholder.volume) = (true, Some(NO_VOLUME.to_owned()));
    let mut all = Vec::new();
    for claim in [Some(bound), Some(deleted), Some(placeholder), None] {
        for replicas in [Some(1), Some(0), None] {
            for bits in 0..8 {
                let [paused, closed, grows] = [1, 2, 4].map(|bit| bits & bit != 0);
                let mut o = single(state, [paused, closed, grows, false]);
                knows(&mut o, 0, Membership::Alone);
                o.brokers[0].claim.clone_from(&claim);
                if let Some((set, replicas)) = o.objects.stateful_set.as_mut().zip(replicas) {
                    set.replicas = replicas;
                } else {
                    o.objects.stateful_set = None;
                    o.objects.compared = vec![(Object::StatefulSet, Presence::Missing)];
                }
                all.push(o);
            }
        }
    }
    all
}

/// Returns the observation with each combination of a rebuild, a stop and a resize.
fn during_operations(o: &Observation) -> Vec<Observation> {
    let (since, bytes, automatic) = (now() - DELAY, 1 << 30, Some(Mode::Automatic(DELAY)));
    let mut all = Vec::new();
    for (mode, stage, requested, backup_running) in [
        (None, Stage::Off, false, false),
        (automatic, Stage::Off, false, true),
        (automatic, Stage::Protected, false, true),
        (automatic, Stage::Lost { since }, false, true),
        (Some(Mode::OnRequest), Stage::Lost { since }, false, true),
        (Some(Mode::OnRequest), Stage::Lost { since }, true, true),
        (automatic, Stage::Rebuilding { since, bytes }, false, true),
        (automatic, Stage::Rebuilding { since, bytes }, false, false),
    ] {
        let mut rebuild = Rebuild::default();
        (rebuild.mode, rebuild.stage, rebuild.requested) = (mode, stage, requested);
        rebuild.backup_running = backup_running;
        rebuild.creates_placeholders = stage != Stage::Off;
        for bits in 0..4 {
            let mut o = o.clone();
            (o.spec.stopped, o.rollout.same_template) = (bits & 1 != 0, true);
            let resize = (bits & 2 != 0).then_some((0, PodResize::Needed));
            o.rollout.resizes.extend(resize);
            o.recovery.rebuild = rebuild.clone();
            all.push(o);
        }
    }
    all
}

/// One canary for each probe result. `canary.rs` also combines each result with each recorded state.
fn canaries() -> [Canary; 7] {
    let why = "timeout".to_owned();
    [
        (true, true, None, false),
        (false, false, Some(Topic::Missing), false),
        (true, false, Some(Topic::Missing), false),
        (true, true, Some(Topic::Found), false),
        (true, false, Some(Topic::Found), true),
        (true, false, Some(Topic::Deleted), false),
        (true, false, Some(Topic::Unknown { why }), false),
    ]
    .map(|(created, lost, topic, refuses)| {
        let mut canary = Canary::default();
        (canary.recorded.created, canary.recorded.lost_at) = (created, lost.then(now));
        canary.probe = topic.map(|topic| Probe {
            container: "running".to_owned(),
            started_at: now(),
            topic,
            refusal: refuses.then(|| "disk full".to_owned()),
        });
        canary
    })
}

/// Checks the decision. `plain` has the steps that are taken without a probe of the canary.
fn check(o: &Observation, d: &Decision<Step>, plain: &[Step]) {
    let canary = &o.recovery.canary;
    let holds = |holds: bool, rule: &str| assert!(holds, "{rule}\n{o:#?}\n{d:#?}");
    let (rebuild, pod) = (&o.recovery.rebuild, o.brokers[0].pod.as_ref());
    let topic = canary.probe.as_ref().map(|probe| &probe.topic);
    let gone = canary.recorded.created && topic == Some(&Topic::Missing);
    let refuses = canary.refusal().is_some();
    let has_volume = o.claims().any(|claim| !is_placeholder(claim));
    let at_risk = claim_deleted_with_pod(&o.brokers[0]).is_some();
    let may_write = pod.is_some_and(|pod| pod.unschedulable.is_none());

    holds(
        d.status().illegal_transition().is_none(),
        "the transition is legal",
    );
    holds(
        !o.spec.paused || d.steps().is_empty(),
        "a pause stops all writes",
    );
    holds(
        d.status().phase() != Phase::Ready || (o.is_available(0) && !gone && !refuses && !at_risk),
        "Ready means that the broker serves and has its records",
    );
    holds(
        d.status().phase() != Phase::Ready || has_volume || rebuild.stage == Stage::Off,
        "a lost volume is not Ready",
    );
    if !at_risk && d.status().reason() != Reason::Stopped {
        holds(
            (d.status().cause() == Reason::RecordsGone) == gone,
            "a loss is reported",
        );
        holds(
            (d.status().reason() == Reason::WritesRefused) == refuses,
            "a refusal is reported",
        );
        let records = |step: &Step| matches!(step, Step::RecordCanary(it) if it.lost_at.is_some());
        holds(
            !gone || o.spec.paused || d.steps().first().is_some_and(records),
            "a loss is recorded before any other step",
        );
    }
    let is_canary =
        |step: &&Step| matches!(step, Step::CreateCanary { .. } | Step::RecordCanary(_));
    holds(
        refuses || d.steps().iter().filter(|step| !is_canary(step)).eq(plain),
        "only a refused write changes the other steps",
    );
    for step in d.steps() {
        holds(
            !(at_risk && step.stops(0)),
            "a deleted claim keeps its broker",
        );
        holds(
            !(step.is_disruptive() && o.is_available(0) && has_volume)
                || o.spec.windows.is_empty()
                || o.spec.stopped
                || refuses,
            "a broker that serves stops only in a window",
        );
        let is_safe = match step {
            Step::CreateCanary { .. } => !gone && !refuses && !rebuild.stage.lacks_volume(),
            Step::RecordCanary(state) => state.lost_at.is_some() == gone,
            Step::CreateVolume if rebuild.stage == Stage::Off => {
                o.claim(0).is_none() && o.objects.stateful_set.is_none()
            }
            Step::CreateVolume => pod.is_none() && !rebuild.backup_running && !o.spec.stopped,
            Step::DeleteVolume { .. } => !has_volume && pod.is_none(),
            Step::DeleteStatefulSet { .. } | Step::DeletePod { .. } => !has_volume && !may_write,
            Step::RecordRebuild(stage) if stage.lacks_volume() && *stage != rebuild.stage => {
                !has_volume && !may_write
            }
            // A stage that lets backups be pruned again is recorded only once the volume is back.
            Step::RecordRebuild(stage) => {
                stage.lacks_volume() || !rebuild.stage.lacks_volume() || has_volume
            }
            Step::ResizePod { .. } => o.is_available(0) && !o.spec.stopped,
            // A new StatefulSet starts a broker, so a stopped cluster gets one only to adopt a pod.
            Step::Apply(Object::StatefulSet) => {
                pod.is_some() || (!o.spec.stopped && (has_volume || !rebuild.stage.lacks_volume()))
            }
            Step::Scale { replicas: 1.., .. } => !o.spec.stopped || at_risk,
            _ => true,
        };
        holds(is_safe, step.name());
    }
}

#[test]
fn canary_rebuild_and_operations_are_safe_together() {
    let canaries = canaries();
    let (mut visited, mut steps) = (0_u32, BTreeSet::new());
    // Only a long run tests every recorded phase with every case. A normal run rotates the phases.
    let is_long = crate::depth::is_long();
    let mut phases = [Phase::Pending, Phase::Ready, Phase::Scaling]
        .into_iter()
        .cycle();
    for o in State::ALL.into_iter().flat_map(observations) {
        // The operator probes only a broker that is up.
        let probes = if o.brokers[0].is_unavailable() {
            1
        } else {
            canaries.len()
        };
        for mut o in during_operations(&o) {
            let is_blank = o.objects.stateful_set.is_none() && o.claim(0).is_none();
            let is_rebuilt = is_blank && o.recovery.rebuild.stage.suspends_backups();
            o.recovery.restore = is_rebuilt.then_some(Restore::Wanted);
            for recorded in phases.by_ref().take(if is_long { 3 } else { 1 }) {
                o.meta.last_phase = Some(recorded);
                let mut plain = [None, None];
                for canary in &canaries[..probes] {
                    // A recorded canary shows that the first volume has been used.
                    o.recovery.canary = Canary::default();
                    o.recovery.canary.recorded.created = canary.recorded.created;
                    let plain = plain[usize::from(canary.recorded.created)]
                        .get_or_insert_with(|| next(&o, now()).only_foreground());
                    o.recovery.canary.clone_from(canary);
                    // Predicting later steps is slow and changes no step, so only some cases do it.
                    let decision = if visited % 101 == 0 {
                        decide(&o)
                    } else {
                        next(&o, now())
                    };
                    check(&o, &decision, plain);
                    steps.extend(decision.steps().iter().map(Step::name));
                    visited += 1;
                }
            }
        }
    }
    println!("canary, rebuild and operations: states visited: {visited}");
    for step in [
        "CreateCanary",
        "CreateVolume",
        "DeleteVolume",
        "ResizePod",
        "RestartPod",
    ] {
        assert!(steps.contains(step), "no state leads to {step}");
    }
}
