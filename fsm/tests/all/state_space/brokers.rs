//! Clusters whose brokers, objects and volumes are in any state.

use chrono::Duration;
use rivven_fsm::Phase;
use rivven_fsm::cluster::{self, Deletion, Object, Observation, ReclaimPolicy, Step};
use rivven_fsm::facts::{Admission, Presence};

use super::{Sample, every_broker_state, from_every_phase, presences};
use crate::common::decide::Foreground;
use crate::common::edit::{claim_mut, claims_mut};
use crate::common::{
    self, State, broker, claim, cluster, cluster_holds, now, partition_classes, phases, refusal,
};

/// The combinations of StatefulSet and volume claim states. Claims matter most without a StatefulSet.
const SETS: [(&str, &str); 12] = [
    ("absent", "none"),
    ("absent", "ours"),
    ("absent", "unbound"),
    ("absent", "foreign"),
    ("unknown", "ours"),
    ("unknown", "unbound"),
    ("known", "ours"),
    ("known", "unbound"),
    ("known", "going"),
    ("absent", "going"),
    ("deleting", "ours"),
    ("deleting", "foreign"),
];

/// The recorded phases from which a state is decided. A state of three or more brokers gets one in turn,
/// except in a long run.
struct Recorded {
    all: Vec<Option<Phase>>,
    is_long: bool,
}

impl Recorded {
    fn new() -> Self {
        Self {
            all: phases().collect(),
            is_long: crate::depth::is_long(),
        }
    }

    fn next(&mut self, replicas: u32) -> &[Option<Phase>] {
        if self.is_long || replicas < 3 {
            return &self.all;
        }
        self.all.rotate_left(1);
        &self.all[..1]
    }

    /// The least number of visits, from that of the long form.
    fn least(&self, long: u64) -> u64 {
        if self.is_long {
            long
        } else {
            long / self.all.len() as u64
        }
    }
}

fn with_set(o: &mut Observation, (set, claims): (&str, &str)) {
    match (set, o.objects.stateful_set.as_mut()) {
        ("absent", _) => o.objects.stateful_set = None,
        ("unknown", Some(set)) => set.update_revision = None,
        ("deleting", Some(set)) => set.deleting = true,
        _ => {}
    }
    for broker in &mut o.brokers {
        broker.claim = match claims {
            "none" => None,
            kind => Some(claim(
                broker.ordinal,
                kind != "foreign",
                matches!(kind, "ours" | "going"),
            )),
        };
        if let Some(claim) = broker.claim.as_mut().filter(|_| claims == "going") {
            claim.deleting = true;
        }
    }
}

fn every_object_class(
    o: &Observation,
    sample: &mut Sample,
    mut visit: impl FnMut(&mut Observation),
) {
    for presence in presences() {
        for set in SETS {
            for finalizer in [true, false] {
                for paused in [false, true].into_iter().filter(|_| sample.takes_next()) {
                    let mut o = o.clone();
                    (o.finalizer, o.spec.paused) = (finalizer, paused);
                    with_set(&mut o, set);
                    let object = if set.0 == "absent" {
                        Object::StatefulSet
                    } else {
                        Object::ConfigMap
                    };
                    for (other, is) in &mut o.objects.compared {
                        if *other == object {
                            *is = presence.clone();
                        }
                    }
                    visit(&mut o);
                }
            }
        }
    }
}

#[test]
fn every_cluster_state_has_a_valid_decision_and_none_is_stuck() {
    let mut sample = Sample::new();
    let mut recorded = Recorded::new();
    let mut visited = 0;
    for replicas in 1..=3 {
        every_broker_state(replicas, |states| {
            let base = cluster(states);
            every_object_class(&base, &mut sample, |o| {
                visited += from_every_phase(o, recorded.next(replicas));
            });
        });
    }
    println!("cluster, accepted spec: states visited: {visited}");
    assert!(
        visited >= sample.least(recorded.least(2_500_000)),
        "{visited} is too few"
    );
}

#[test]
fn refused_spec_is_reported_and_the_last_valid_spec_stays_in_effect() {
    let mut sample = Sample::new();
    let recorded: Vec<_> = phases().collect();
    let mut visited = 0;
    for replicas in 1..=2 {
        every_broker_state(replicas, |states| {
            for admission in [
                Admission::Kept(vec![refusal()]),
                Admission::Refused(vec![refusal()]),
            ] {
                let mut base = cluster(states);
                base.admission.outcome = admission;
                every_object_class(&base, &mut sample, |o| {
                    visited += from_every_phase(o, &recorded);
                    if matches!(o.admission.outcome, Admission::Kept(_)) {
                        let kept = common::next(o, now());
                        o.admission.outcome = Admission::Accepted;
                        let accepted = common::next(o, now());
                        assert_eq!(
                            (kept.status().phase(), kept.only_foreground()),
                            (accepted.status().phase(), accepted.only_foreground()),
                            "{o:?}"
                        );
                    }
                });
            }
        });
    }
    println!("cluster, refused spec: states visited: {visited}");
    assert!(visited >= sample.least(400_000), "{visited} is too few");
}

#[test]
fn a_rollout_of_four_brokers_restarts_one_at_a_time() {
    let recorded: Vec<_> = phases().collect();
    let (mut visited, mut restarts) = (0, 0_u64);
    every_broker_state(4, |states| {
        let mut o = cluster(states);
        visited += from_every_phase(&mut o, &recorded);
        restarts += u64::from(!common::next(&o, now()).steps().is_empty());
    });
    println!("cluster of four: states visited: {visited}, with a restart: {restarts}");
    assert!(
        visited >= 110_000 && restarts >= 1_000,
        "{visited} visited, {restarts} restarts"
    );
}

#[test]
fn no_restart_takes_a_partition_below_its_min_isr() {
    let mut recorded = Recorded::new();
    let (mut visited, mut restarts, mut held, mut handed) = (0, 0_u64, 0_u64, 0_u64);
    for replicas in 1..=4 {
        let classes = partition_classes(replicas);
        every_broker_state(replicas, |states| {
            let mut o = cluster(states);
            let unreplicated = common::next(&o, now()).only_foreground();
            if replicas == 4 && unreplicated.is_empty() {
                return;
            }
            for partitions in &classes {
                o.membership.partitions = partitions.clone();
                visited += from_every_phase(&mut o, recorded.next(replicas));
                let steps = common::next(&o, now()).only_foreground();
                let hands_over = matches!(steps[..], [Step::ElectLeaders { .. }]);
                handed += u64::from(hands_over);
                restarts += u64::from(!steps.is_empty() && !hands_over);
                held += u64::from(steps.is_empty() && !unreplicated.is_empty());
                let other = !steps.is_empty() && !hands_over && steps != unreplicated;
                assert!(!other, "partitions choose another broker: {o:#?}");
            }
        });
    }
    println!(
        "cluster, partitions: states visited: {visited}, with a restart: {restarts}, held back: {held}, handed over: {handed}"
    );
    assert!(
        visited >= recorded.least(400_000) && restarts >= 30_000 && held >= 200 && handed >= 10,
        "{visited} {restarts} {held} {handed}"
    );
}

#[test]
fn cluster_deletion_steps_run_in_order_from_every_state() {
    let mut recorded = Recorded::new();
    let mut visited = 0;
    for replicas in 1..=3 {
        every_broker_state(replicas, |states| {
            for reclaim in [ReclaimPolicy::Retain, ReclaimPolicy::Delete] {
                for set in SETS {
                    for (finalizer, going) in [(true, false), (true, true), (false, false)] {
                        for admission in [Admission::Accepted, Admission::Refused(vec![refusal()])]
                        {
                            let mut o = cluster(states);
                            o.deletion = Some(Deletion {
                                requested_at: now() - Duration::seconds(5),
                                reclaim,
                            });
                            (o.finalizer, o.admission.outcome, o.spec.paused) =
                                (finalizer, admission, going);
                            with_set(&mut o, set);
                            for claim in claims_mut(&mut o) {
                                claim.deleting = going;
                            }
                            visited += from_every_phase(&mut o, recorded.next(replicas));
                        }
                    }
                }
            }
        });
    }
    println!("cluster, deletion: states visited: {visited}");
    assert!(visited >= recorded.least(1_000_000), "{visited} is too few");
}

#[test]
fn existing_volume_is_adopted_only_with_the_adoption_annotation() {
    let mut visited = 0;
    for ours in [true, false] {
        for adopt in [true, false] {
            for deleting in [true, false] {
                let mut o = cluster(&[State::Absent]);
                o.objects.stateful_set = None;
                o.objects
                    .compared
                    .iter_mut()
                    .for_each(|(_, is)| *is = Presence::Missing);
                o.spec.adopt_volumes = adopt;
                o.brokers = vec![broker(0, State::Absent, true, Some(claim(0, ours, true)))];
                claim_mut(&mut o, 0).deleting = deleting;
                let decision = common::next(&o, now());
                cluster_holds(&o, &decision).unwrap();
                let adopted = decision
                    .only_foreground()
                    .iter()
                    .any(|s| matches!(s, cluster::Step::AdoptVolume { .. }));
                assert_eq!(adopted, adopt && !ours && !deleting, "{o:?}");
                visited += 1;
            }
        }
    }
    println!("adoption: states visited: {visited}");
    assert_eq!(visited, 8);
}
