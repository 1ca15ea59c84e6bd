//! Filling disks: how they are reported, and how volumes expand automatically.

use crate::common::decide::{Foreground, decide};
use crate::common::edit::{claim_mut, claims_mut, set_mut};
use crate::common::situations::{never, rolling};
use crate::common::values::text;
use crate::common::{Random, State, cluster, now};
use crate::sequences::cluster::state::GIB;
use crate::sequences::cluster::{Cluster, RELEASED, replicas};
use crate::sequences::run::{Run, Turn};
use crate::sequences::world::SETTLE;
use chrono::TimeDelta;
use rivven_fsm::cluster::plan::storage;
use rivven_fsm::cluster::{AutoExpand, Observation, Step};
use rivven_fsm::facts::{self, Claim, Figures, Resize, Usage};
use rivven_fsm::status::{Condition, ConditionStatus, ConditionType, Reason};

/// Sets the usage of a volume of `size` GiB to `percent` of its file system.
fn used(claim: &mut Claim, size: u64, percent: u64) {
    let capacity = size * GIB / 100 * 97;
    let used = capacity / 100 * percent + 100;
    claim.usage = Usage::Known(Figures {
        used,
        capacity,
        percent: facts::percent(used, capacity, None),
    });
}

/// Three brokers with volumes of 10 GiB, filled to the given percentages.
fn volumes(percent: [u64; 3], change: impl FnOnce(&mut Observation)) -> Observation {
    rolling(&[State::Well; 3], |o| {
        o.spec.storage_bytes = 10 * GIB;
        sized(o, 10);
        for (claim, percent) in claims_mut(o).zip(percent) {
            used(claim, 10, percent);
        }
        change(o);
    })
}

/// Sets all volumes to `size` GiB.
fn sized(o: &mut Observation, size: u64) {
    set_mut(o).claim_bytes = size * GIB;
    for claim in claims_mut(o) {
        (claim.requested, claim.capacity) = (size * GIB, Some(size * GIB));
    }
}

fn reported(o: &Observation) -> Condition {
    let decision = decide(o, now());
    let condition = decision
        .status()
        .condition(ConditionType::VolumesFilling)
        .cloned();
    condition.unwrap_or_else(|| panic!("nothing is said"))
}

/// The target size of an automatic expansion in GiB, if one is planned.
fn growth(o: &Observation) -> Option<u64> {
    notes(o).into_iter().find_map(|(_, size)| size)
}

fn auto(at_percent: u32, max: u64) -> AutoExpand {
    AutoExpand {
        at_percent,
        max_bytes: max * GIB,
    }
}

#[test]
fn disk_usage_is_reported_in_a_status_condition() {
    let unread = decide(&cluster(&[State::Well; 3]), now());
    assert_eq!(
        unread.status().condition(ConditionType::VolumesFilling),
        None
    );
    let it = reported(&volumes([10, 79, 20], |_| {}));
    assert_eq!(
        (it.status, it.reason),
        (ConditionStatus::False, Reason::AsWanted)
    );
    let it = reported(&volumes([10, 80, 97], |_| {}));
    assert_eq!(
        (it.status, it.reason),
        (ConditionStatus::True, Reason::VolumesFilling)
    );
    assert!(
        it.message
            .starts_with("data-rivven-x-1 is 80 % full, data-rivven-x-2 is 95 % full. "),
        "{it:?}"
    );
    // A volume with unknown usage may be full. A full volume is reported even if others are unknown.
    let unknown = |o: &mut Observation| claim_mut(o, 0).usage = Usage::Unknown { why: text() };
    assert_eq!(
        reported(&volumes([10; 3], unknown)).status,
        ConditionStatus::Unknown
    );
    assert_eq!(
        reported(&volumes([90; 3], unknown)).status,
        ConditionStatus::True
    );
    // A desired broker without a volume counts as unknown. A removed broker is ignored.
    let away = |o: &mut Observation| o.brokers[2].claim = None;
    assert_eq!(
        reported(&volumes([10; 3], away)).status,
        ConditionStatus::Unknown
    );
    let has_left = |o: &mut Observation| {
        claim_mut(o, 2).usage = Usage::Unknown { why: text() };
        o.spec.replicas = 2;
    };
    assert_eq!(
        reported(&volumes([10; 3], has_left)).status,
        ConditionStatus::False
    );
    // With automatic expansion, a filling volume is reported only if the expansion does not help.
    let reason = |percent, max| {
        reported(&volumes([percent; 3], |o| {
            o.spec.auto_expand = Some(auto(80, max));
        }))
        .reason
    };
    assert_eq!(reason(82, 20), Reason::AsWanted);
    assert_eq!(reason(90, 20), Reason::VolumesFilling);
    assert_eq!(reason(82, 10), Reason::VolumesAtMaximum);
}

#[test]
fn reported_disk_usage_percentage_does_not_flap() {
    let of = |used, before| facts::percent(used, 1000, before);
    assert_eq!(
        [of(849, None), of(850, None), of(0, None), of(1000, None)],
        [80, 85, 0, 100]
    );
    assert_eq!(
        [
            of(849, Some(85)),
            of(830, Some(85)),
            of(820, Some(85)),
            of(900, Some(85))
        ],
        [85, 85, 80, 90]
    );
    assert_eq!(facts::percent(u64::MAX, 1, None), 100);
    assert_eq!(
        facts::percent(0, 0, None),
        100,
        "nothing fits on a disk of nothing"
    );
}

#[test]
fn volumes_grow_when_one_is_too_full_and_only_once_per_usage_report() {
    let with = |at, max| move |o: &mut Observation| o.spec.auto_expand = Some(auto(at, max));
    assert_eq!(
        growth(&volumes([90; 3], |_| {})),
        None,
        "nobody asked for it"
    );
    assert_eq!(growth(&volumes([10, 79, 10], with(80, 99))), None);
    assert_eq!(
        growth(&volumes([10, 80, 10], with(80, 99))),
        Some(20),
        "at least 10 more"
    );
    assert_eq!(
        growth(&volumes([10, 80, 10], with(80, 11))),
        Some(11),
        "no further than allowed"
    );
    assert_eq!(growth(&volumes([10, 99, 10], with(80, 10))), None);
    let large = |o: &mut Observation| {
        (o.spec.storage_bytes, o.spec.auto_expand) = (400 * GIB, Some(auto(80, 999)));
        sized(o, 400);
        claims_mut(o).for_each(|claim| used(claim, 400, 95));
    };
    assert_eq!(
        growth(&volumes([0; 3], large)),
        Some(485),
        "a quarter more than the file system holds"
    );
    // The volume has grown, and the kubelet still reports the old usage.
    let stale = |o: &mut Observation| {
        (o.spec.storage_bytes, o.spec.auto_expand) = (20 * GIB, Some(auto(80, 99)));
        sized(o, 20);
    };
    assert_eq!(growth(&volumes([99; 3], stale)), None);
    // A directory on the node's disk reports the usage of that whole disk.
    let shared = |o: &mut Observation| {
        o.spec.auto_expand = Some(auto(80, 9999));
        claims_mut(o).for_each(|claim| used(claim, 500, 90));
    };
    assert_eq!(growth(&volumes([0; 3], shared)), None);
}

/// Clouds refuse to change a volume twice within six hours, and a broker that was stopped for it
/// would be down until then.
#[test]
fn volumes_do_not_auto_expand_during_the_cooldown() {
    let grown = |online, minutes, percent| {
        volumes([percent; 3], |o| {
            (
                o.spec.auto_expand,
                o.spec.capabilities.online_growth_when_full,
            ) = (Some(auto(80, 99)), online);
            claim_mut(o, 1).asked_at = Some(now() - TimeDelta::minutes(minutes));
        })
    };
    assert_eq!(
        [
            growth(&grown(false, 6 * 60, 90)),
            growth(&grown(false, 7 * 60, 90))
        ],
        [None, Some(20)]
    );
    assert_eq!(
        [growth(&grown(true, 5, 90)), growth(&grown(true, 15, 90))],
        [None, Some(20)],
        "older figures"
    );
    assert_eq!(
        growth(&grown(false, -60, 90)),
        Some(20),
        "the note says nothing that can be"
    );
    // During the cooldown, a filling volume is reported at the usual threshold: only the user can act.
    let it = reported(&grown(false, 30, 80));
    assert_eq!(it.status, ConditionStatus::True);
    assert!(it.message.ends_with(" at 2024-10-04T06:00:00Z."), "{it:?}");
}

#[test]
fn desired_size_is_the_spec_size_or_a_larger_recorded_one() {
    let noted = volumes([0; 3], |o| {
        claim_mut(o, 0).grows_to = Some(12 * GIB);
    });
    let size = |spec: u64, auto: Option<AutoExpand>| {
        storage::size(spec * GIB, auto.as_ref(), 3, &noted.brokers) / GIB
    };
    assert_eq!(
        [
            size(10, Some(auto(80, 99))),
            size(10, Some(auto(80, 11))),
            size(20, Some(auto(80, 99))),
            size(10, None)
        ],
        [12, 11, 20, 10]
    );
}

/// The sizes that the decision records on each claim, in GiB.
fn notes(o: &Observation) -> Vec<(String, Option<u64>)> {
    let noted = decide(o, now())
        .only_foreground()
        .into_iter()
        .filter_map(|step| match step {
            Step::RecordGrowth { claim, bytes, .. } => {
                Some((claim, bytes.map(|bytes| bytes / GIB)))
            }
            _ => None,
        });
    noted.collect()
}

fn on_claims(ordinals: std::ops::Range<u32>, size: Option<u64>) -> Vec<(String, Option<u64>)> {
    ordinals
        .map(|ordinal| (format!("data-rivven-x-{ordinal}"), size))
        .collect()
}

#[test]
fn expanded_size_is_recorded_on_every_claim_and_survives_the_loss_of_one_claim() {
    assert_eq!(
        notes(&volumes([10, 90, 10], |o| o.spec.auto_expand = Some(auto(80, 99)))),
        on_claims(0..3, Some(20))
    );
    let recreated = volumes([10; 3], |o| {
        o.spec.auto_expand = Some(auto(80, 99));
        sized(o, 20);
        for claim in claims_mut(o).skip(1) {
            claim.grows_to = Some(20 * GIB);
        }
        o.spec.storage_bytes = storage::size(10 * GIB, o.spec.auto_expand.as_ref(), 3, &o.brokers);
    });
    assert_eq!(
        (recreated.spec.storage_bytes, notes(&recreated)),
        (20 * GIB, on_claims(0..1, Some(20)))
    );
}

#[test]
fn a_recorded_size_follows_a_lower_maximum_and_is_cleared_by_a_larger_spec() {
    for spec in [10, 20, 30] {
        for max in [15, 20, 99] {
            let seen = volumes([10; 3], |o| {
                o.spec.auto_expand = Some(auto(80, max));
                claims_mut(o).for_each(|claim| claim.grows_to = Some(20 * GIB));
                o.spec.storage_bytes =
                    storage::size(spec * GIB, o.spec.auto_expand.as_ref(), 3, &o.brokers);
            });
            let expected = match (spec, max) {
                (30, _) => on_claims(0..3, None),
                (10, 15) => on_claims(0..3, Some(15)),
                _ => Vec::new(),
            };
            assert_eq!(notes(&seen), expected, "{spec} {max}");
        }
    }
}

#[test]
fn disabling_auto_expand_cancels_an_expansion_unless_it_is_under_way() {
    let noted = |requested: [u64; 3], resize: Resize| {
        volumes([10; 3], |o| {
            for (claim, requested) in claims_mut(o).zip(requested) {
                (claim.grows_to, claim.requested, claim.asked) =
                    (Some(20 * GIB), requested * GIB, Some(requested * GIB));
                claim.resize = resize.clone();
            }
            o.spec.storage_bytes = storage::size(10 * GIB, None, 3, &o.brokers);
        })
    };
    let waits = noted([10; 3], Resize::NotReported);
    assert_eq!(
        (waits.spec.storage_bytes, notes(&waits)),
        (10 * GIB, on_claims(0..3, None))
    );
    let grows = noted([20; 3], Resize::NotReported);
    assert_eq!(
        (grows.spec.storage_bytes, notes(&grows)),
        (20 * GIB, Vec::new())
    );
    let fails = noted([20; 3], Resize::Failing { why: text() });
    assert_eq!(
        (fails.spec.storage_bytes, notes(&fails)),
        (10 * GIB, on_claims(0..3, None)),
        "there is a way back"
    );
}

/// The rules for offline expansion also apply to automatic expansion.
#[test]
fn offline_auto_expansion_stops_brokers_only_in_a_window_and_after_a_dry_run() {
    let noted = |change: fn(&mut Observation)| {
        let observed = volumes([90; 3], |o| {
            o.spec.capabilities.online_growth_when_full = false;
            o.spec.auto_expand = Some(auto(80, 99));
            o.spec.storage_bytes = 12 * GIB;
            claims_mut(o).for_each(|claim| claim.grows_to = Some(12 * GIB));
            change(o);
        });
        decide(&observed, now())
    };
    let steps = noted(|_| {}).only_foreground();
    assert!(
        matches!(
            steps[..],
            [
                Step::TryExpansion { .. },
                ..,
                Step::Scale { replicas: 0, .. }
            ]
        ),
        "{steps:?}"
    );
    let closed = noted(|o| o.spec.windows = vec![never()]);
    assert_eq!(
        (closed.status().cause(), closed.steps().len()),
        (Reason::OutsideMaintenanceWindow, 0)
    );
    assert_eq!(closed.status().reason(), Reason::VolumesFilling);
}

/// With actors in any order, no volume grows because of outdated usage or beyond the maximum, and none
/// stays too full if it may grow.
#[test]
fn auto_expansion_converges_in_any_order_of_events() {
    let starts = [RELEASED, replicas(1), replicas(2), replicas(3)]
        .map(|it| Run::<Cluster>::after(&[it, SETTLE]));
    let runs = crate::seed::sample(600);
    let mut growths = 0;
    for (seed, start) in (0..u64::from(runs)).zip(starts.iter().cycle()) {
        let mut random = Random(seed);
        let mut run = start.clone();
        let max = 2 + random.below(40);
        let at_percent = 50 + random.below(46);
        run.world.objects.spec.auto_expand = Some(auto(u32::try_from(at_percent).unwrap(), max));
        run.world.written = random.below(50 * GIB);
        let sizes = |run: &Run<Cluster>| {
            run.world
                .objects
                .claims()
                .filter_map(|it| it.capacity)
                .collect::<Vec<_>>()
        };
        // The file system reserves a part of the volume.
        let is_full = |run: &Run<Cluster>, size: &u64| {
            run.world.written * 100 >= size / 100 * 97 * at_percent
        };
        for period in 0..8 {
            if period == 4 && seed % 5 == 0 {
                run.world.objects.spec.auto_expand = None;
            }
            for _ in 0..30 {
                let before = sizes(&run);
                let target = run
                    .world
                    .objects
                    .claims()
                    .filter_map(|it| it.grows_to)
                    .max();
                for step in run.random_round(&mut random) {
                    if matches!(step, Step::RecordGrowth { bytes, .. } if bytes > target) {
                        assert!(before.iter().any(|it| is_full(&run, it)), "seed {seed}");
                        growths += 1;
                    }
                }
            }
            run.settle();
            // Clouds allow an expansion only every six hours.
            run.turn(Turn::Minutes(400));
        }
        run.assert_safe(format_args!("seed {seed}"));
        let has_limit = run.world.objects.spec.auto_expand.is_some();
        for size in sizes(&run) {
            assert!(size <= max * GIB, "seed {seed}: {size}");
            assert!(
                !has_limit || size == max * GIB || !is_full(&run, &size),
                "seed {seed}: {size}"
            );
        }
        assert!(
            has_limit || run.world.objects.claims().all(|it| it.grows_to.is_none()),
            "seed {seed}"
        );
    }
    println!("disks that fill: runs: {runs}, growths: {growths}");
    assert!(growths > runs / 2, "{growths}");
}

/// Random sequences rarely let an expansion stall for long enough.
#[test]
fn a_stalled_expansion_stops_the_broker_once_in_any_order_of_events() {
    let start = Run::<Cluster>::after(&[RELEASED, SETTLE]);
    for seed in 0..60 {
        let mut random = Random(seed.into());
        let mut run = start.clone();
        let driver = seed % 5;
        let is_closed = seed % 3 > 0;
        let is_full = seed % 3 == 2;
        run.script(&[
            ("the driver becomes one of kind {n}", driver),
            ("storage.size grows", 0),
        ]);
        run.script(
            is_closed
                .then_some(("the maintenance window closes", 0))
                .as_slice(),
        );
        run.script(is_full.then_some(("the disk fills", 0)).as_slice());
        for _ in 0..6 {
            for _ in 0..20 {
                run.random_round(&mut random);
            }
            run.turn(Turn::Minutes(16));
        }
        run.assert_safe(format_args!("seed {seed}"));
        let awaits_mount = driver == 1;
        let is_stopped = driver < 3 && (is_full || (awaits_mount && !is_closed));
        assert_eq!(
            run.world.pods_created,
            1 + u32::from(is_stopped),
            "seed {seed}"
        );
        assert!(run.world.serves(0), "seed {seed}");
    }
}
