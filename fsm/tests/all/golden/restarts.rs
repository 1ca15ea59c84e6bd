//! Each cause of a restart, with what it waits for. Every trace has a closed maintenance window.

use rivven_fsm::cluster::Step;

use super::{Trace, released, serving};
use crate::sequences::catalog::Property;
use crate::sequences::cluster::tls::{EXPIRY, SWITCH};
use crate::sequences::cluster::{Cluster, RELEASED, SETTING, STORAGE, csi};
use crate::sequences::run::Run;
use crate::sequences::world::{SETTLE, minutes};

const CLOSED: (&str, u32) = ("the maintenance window closes", 0);
const NOW: (&str, u32) = ("a restart is requested with --now", 0);
const SILENCE: (&str, u32) = ("broker {n} stops answering", 0);
const PAUSE: (&str, u32) = ("paused is toggled", 0);
const NO_PROXY: (&str, u32) = ("proxyDisabled is toggled", 0);
const VERSION: (&str, u32) = ("the version rises by {n}", 1);

fn trace() -> Trace {
    Trace {
        shows_plan: true,
        ..Trace::default()
    }
}

/// Returns the ordinals of the brokers that restart.
fn restarts(steps: &[Step]) -> Vec<u32> {
    let ordinal = |step: &Step| match step {
        Step::RestartPod { ordinal, .. } => Some(*ordinal),
        _ => None,
    };
    steps.iter().filter_map(ordinal).collect()
}

fn stops(steps: &[Step]) -> bool {
    steps.iter().any(Step::is_disruptive)
}

#[test]
fn a_change_of_version_waits_for_the_window() {
    let (mut trace, mut run) = (trace(), released());
    assert!(!stops(&trace.play(&mut run, &[CLOSED, VERSION], 4)));
    trace.happens("the window opens");
    run.world.objects.spec.windows.clear();
    assert_eq!(restarts(&trace.play(&mut run, &[], 7)), [0]);
    trace.is_golden("restart-version.txt");
}

#[test]
fn restart_now_skips_the_window_for_all_brokers() {
    let (mut trace, mut run) = (trace(), serving(3));
    assert!(!stops(&trace.play(&mut run, &[CLOSED, SETTING], 3)));
    assert_eq!(restarts(&trace.play(&mut run, &[NOW], 25)), [2, 1, 0]);
    trace.is_golden("restart-now.txt");
}

#[test]
fn a_held_mount_yields_only_to_restart_now() {
    let mut run = Run::<Cluster>::after(&[RELEASED, csi(0), SETTLE]);
    let mut trace = trace();
    assert!(!stops(&trace.play(&mut run, &[STORAGE], 5)));
    assert!(!stops(&trace.play(&mut run, &[SETTING], 3)));
    assert_eq!(restarts(&trace.play(&mut run, &[CLOSED, NOW], 4)), [0]);
    trace.is_golden("restart-held-mount.txt");
}

#[test]
fn a_silent_broker_restarts_only_on_request_and_with_its_version() {
    let (mut trace, mut run) = (trace(), released());
    assert!(!stops(&trace.play(&mut run, &[CLOSED, VERSION], 3)));
    assert!(!stops(&trace.play(&mut run, &[SILENCE, NOW], 3)));
    trace.is_golden("restart-silent-version.txt");

    let (mut trace, mut run) = (self::trace(), released());
    assert!(!stops(&trace.play(
        &mut run,
        &[CLOSED, SILENCE, SETTING],
        3
    )));
    assert!(!stops(&trace.play(&mut run, &[PAUSE, NOW], 2)));
    assert_eq!(restarts(&trace.play(&mut run, &[PAUSE], 4)), [0]);
    trace.is_golden("restart-silent.txt");
}

#[test]
fn an_expired_certificate_is_replaced_outside_the_window() {
    let mut run = Run::<Cluster>::after(&[RELEASED]);
    run.event(&SWITCH, 2);
    run.script(&[SETTLE]);
    let mut trace = trace();
    trace.happens(EXPIRY.0);
    run.event(&EXPIRY, 0);
    assert!(!stops(&trace.play(&mut run, &[CLOSED], 2)));
    trace.happens("the spec names a valid certificate");
    run.world.correct_certificate();
    assert_eq!(restarts(&trace.play(&mut run, &[], 7)), [0]);
    trace.is_golden("restart-expired-certificate.txt");
}

#[test]
fn a_pod_is_replaced_once_after_an_io_error() {
    let (mut trace, mut run) = (trace(), released());
    let failure = [CLOSED, PAUSE, ("the disk breaks", 0)];
    assert!(!stops(&trace.play(&mut run, &failure, 2)));
    assert_eq!(restarts(&trace.play(&mut run, &[PAUSE], 6)), [0]);
    // The clients have an outage, so an edit does not wait either.
    assert_eq!(restarts(&trace.play(&mut run, &[SETTING], 3)), [0]);
    trace.is_golden("restart-io-error.txt");
}

#[test]
fn an_offline_expansion_skips_the_window_like_a_restart() {
    for (event, name) in [(NOW, "now"), (("the disk fills", 0), "failed-write")] {
        let mut run = Run::<Cluster>::after(&[RELEASED, SETTLE, NO_PROXY, SETTLE]);
        let mut trace = trace();
        assert!(!stops(&trace.play(&mut run, &[CLOSED, STORAGE], 3)));
        assert!(stops(&trace.play(&mut run, &[event], 12)));
        trace.is_golden(&format!("restart-offline-expansion-{name}.txt"));
    }
}

#[test]
fn a_window_frees_the_disk_and_a_failed_write_does_not_wait_for_it() {
    let mut run = Run::<Cluster>::after(&[RELEASED, SETTLE, NO_PROXY, SETTLE, minutes(1200)]);
    let mut trace = trace();
    trace.happens("a window that frees the disk opens in 12 hours");
    run.script(&[CLOSED]);
    run.world.objects.spec.windows[0].frees_disk = true;
    // The world's properties know no restart that frees the disk.
    run.checks.only = Some(Property::RecordsStay);
    assert!(!stops(&trace.play(&mut run, &[], 1)));
    for event in [minutes(720), ("broker 0 refuses writes", 0)] {
        assert_eq!(restarts(&trace.play(&mut run.clone(), &[event], 2)), [0]);
    }
    trace.is_golden("restart-free-disk.txt");
}
