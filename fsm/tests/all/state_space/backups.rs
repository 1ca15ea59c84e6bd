//! Backups in any state.

use chrono::Duration;
use rivven_fsm::facts::{Container, Presence};
use rivven_fsm::reconcile::Decision;
use rivven_fsm::status::Reason;
use rivven_fsm::{Kind, Phase, backup};

use super::{clusters, decide_from, is_stuck, presences};
use crate::common::backups::{a_backup, saved};
use crate::common::decide::{Foreground, decide};
use crate::common::invariants::{hold, job_is_sound};
use crate::common::values::{exit, secret, text};
use crate::common::{now, phases, pod};

fn observations() -> Vec<backup::Observation> {
    let mut all = Vec::new();
    for cluster in clusters() {
        for presence in presences()
            .into_iter()
            .chain([Presence::Surplus { uid: text() }])
        {
            for bits in 0..512_u32 {
                let bit = |nth: u32| bits & (1 << nth) > 0;
                all.push(a_backup(|o| {
                    o.cluster = cluster.clone();
                    o.objects[0].1 = presence.clone();
                    o.deletion = bit(0);
                    o.requested.suspended = bit(1);
                    if bit(2) {
                        o.requested.problems = vec!["schedule: none".to_owned()];
                    }
                    if bit(3) {
                        o.prerequisites = secret(None);
                    }
                    o.runs.recorded = bit(4).then(|| saved(10, 1));
                    o.runs.unrecorded = bit(5).then(|| saved(12, 2));
                    o.runs.failed = bit(6).then(|| pod(0, "", false));
                    o.runs.running = bit(7).then(|| pod(1, "", true));
                    o.schedule.due = bit(8).then(|| now() - Duration::hours(2));
                }));
            }
        }
    }
    all
}

fn holds(o: &backup::Observation, d: &Decision<backup::Step>) -> Result<(), String> {
    let notes = matches!(d.only_foreground()[..], [backup::Step::RecordResult(_), ..]);
    hold!(
        notes == (o.runs.unrecorded.is_some() && !o.deletion),
        "a success is forgotten"
    );
    // A watch reports changes of the backup's pod.
    let rests =
        d.status().reason() == Reason::BackupRunning || d.status().phase() == Phase::Terminating;
    hold!(rests || !is_stuck(d), "a dead end");
    job_is_sound(
        Kind::Backup,
        o.meta.last_phase,
        o.deletion,
        o.runs.running.as_ref(),
        d,
    )
}

#[test]
fn every_backup_state_has_a_valid_decision_and_none_is_stuck() {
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
    println!("backup: states visited: {visited}");
    assert!(visited >= 200_000, "{visited} is too few");
}

#[test]
fn backup_with_exit_code_0_is_not_reported_failed_before_its_pod_succeeds() {
    let ended = |code| {
        let mut pod = pod(0, "", false);
        pod.container = Container::Terminated;
        pod.last_exit = Some(exit(code, "Completed", ""));
        decide(&a_backup(|o| o.runs.running = Some(pod)), now())
            .status()
            .phase()
    };
    assert_eq!(ended(0), Phase::Ready);
    assert_eq!(ended(1), Phase::Degraded);
}
