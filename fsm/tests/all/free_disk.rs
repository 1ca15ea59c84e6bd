//! A maintenance window with `freeDisk` restarts a standalone broker once, to empty its write-ahead log.

use crate::common::decide::{Foreground, decide};
use crate::common::edit::pod_mut;
use crate::common::situations::{nightly, on, rolling};
use crate::common::{State, now};
use chrono::Duration;
use rivven_fsm::Phase;
use rivven_fsm::cluster::{Observation, Step};
use rivven_fsm::status::Reason;
use rivven_fsm::window::Window;

/// A broker that has run for `hours`, with a maintenance window that opened `open` hours ago.
fn observed(hours: i64, open: i64, change: impl FnOnce(&mut Observation)) -> Observation {
    rolling(&[State::Well], |o| {
        o.spec.windows = vec![Window {
            frees_disk: true,
            ..nightly(now(), -open)
        }];
        pod_mut(o, 0).created = now() - Duration::hours(hours);
        change(o);
    })
}

fn restarts(o: &Observation) -> bool {
    let decision = decide(o, now());
    let restarts = matches!(
        decision.only_foreground()[..],
        [Step::RestartPod { ordinal: 0, .. }]
    );
    assert_eq!(
        restarts,
        decision.status().reason() == Reason::FreeingDisk,
        "{decision:#?}"
    );
    assert_eq!(
        !restarts,
        decision.status().phase() == Phase::Ready,
        "{decision:#?}"
    );
    restarts
}

#[test]
fn restart_to_free_disk_space_happens_once_per_window_and_never_outside_it() {
    assert!(restarts(&observed(24, 0, |_| {})));
    assert!(
        !restarts(&observed(1, 0, |_| {})),
        "it has restarted in this window"
    );
    assert!(!restarts(&observed(24, 2, |_| {})), "the window is closed");
    assert!(
        !restarts(&observed(24, 0, |o| o.spec.windows[0].frees_disk = false)),
        "nobody asked for it"
    );
    assert!(
        !restarts(&observed(24, 0, |o| o.membership.partitions = on(&[&[0]]))),
        "a broker that replicates keeps no such log"
    );
}
