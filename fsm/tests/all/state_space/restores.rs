//! Restores into running clusters, in any state.

use rivven_fsm::facts::Presence;
use rivven_fsm::reconcile::Decision;
use rivven_fsm::restore::{self, Step};
use rivven_fsm::status::Reason;
use rivven_fsm::{Kind, Phase};

use super::{clusters, decide_from, is_stuck, presences};
use crate::common::decide::{Foreground, decide};
use crate::common::invariants::{hold, job_is_sound};
use crate::common::restores::{a_restore, restored};
use crate::common::values::{secret, text};
use crate::common::{assert_contains, now, phases, pod};

fn observations() -> Vec<restore::Observation> {
    let mut all = Vec::new();
    let done = [
        None,
        Some(restored("this", false)),
        Some(restored("this", true)),
        Some(restored("another", false)),
        Some(restored("another", true)),
    ];
    for cluster in clusters() {
        let others = [Some(Presence::Surplus { uid: text() }), None];
        for job in presences().into_iter().map(Some).chain(others) {
            for (recorded, unrecorded) in done.iter().flat_map(|a| done.iter().map(move |b| (a, b)))
            {
                for bits in 0..32_u32 {
                    let bit = |nth: u32| bits & (1 << nth) > 0;
                    all.push(a_restore(|o| {
                        o.cluster = cluster.clone();
                        o.job.clone_from(&job);
                        (o.recorded, o.unrecorded) = (recorded.clone(), unrecorded.clone());
                        o.deletion = bit(0);
                        if bit(1) {
                            o.requested.problems = vec!["rename: no name".to_owned()];
                        }
                        if bit(2) {
                            o.prerequisites = secret(None);
                        }
                        o.failed = bit(3).then(|| pod(0, "", false));
                        o.running = bit(4).then(|| pod(1, "", true));
                    }));
                }
            }
        }
    }
    all
}

fn holds(o: &restore::Observation, d: &Decision<Step>) -> Result<(), String> {
    let last = o.unrecorded.as_ref().or(o.recorded.as_ref());
    let may_write = last.is_none_or(|last| last.dry_run);
    hold!(
        may_write || !d.only_foreground().contains(&Step::Apply),
        "written twice"
    );
    // A watch reports changes of the restore's pod.
    let rests =
        d.status().reason() == Reason::Restoring || d.status().phase() == Phase::Terminating;
    hold!(rests || !is_stuck(d), "a dead end");
    job_is_sound(
        Kind::Restore,
        o.meta.last_phase,
        o.deletion,
        o.running.as_ref(),
        d,
    )
}

#[test]
fn every_restore_state_has_a_valid_decision_and_nothing_is_written_twice() {
    let mut visited = 0;
    for mut o in observations() {
        visited += decide_from(
            phases(),
            &mut o,
            |o, it| o.meta.last_phase = it,
            decide,
            holds,
        );
    }
    println!("restore into a running cluster: states visited: {visited}");
    assert!(visited >= 200_000, "{visited} is too few");
}

#[test]
fn restore_reports_no_record_count_if_it_is_unknown() {
    let reported = |written| {
        let mut done = restored("this", false);
        done.written = written;
        let decision = decide(&a_restore(|o| o.unrecorded = Some(done)), now());
        assert_eq!(decision.status().phase(), Phase::Ready);
        decision.status().message().to_owned()
    };
    assert_contains(&reported(10), "10 records were written");
    assert_contains(&reported(0), "reported no records");
}
