//! A single broker never returns from a version that may have started on its volume.

use chrono::TimeDelta;
use rivven_fsm::change::is_verified;
use rivven_fsm::change::release::{
    Release, UpgradeFrom, has_halt_ended, is_first_pod, is_safe_downgrade, may_return,
};
use rivven_fsm::facts::{Admission, Container};

use super::every_broker_state;
use crate::common::{State, WANTED, cluster, refusal};

const BEFORE: Release<'_> = Release::new("rivven", "0.0.21", 1);
const AFTER: Release<'_> = Release::new("rivven", "0.0.22", 1);

#[test]
fn only_a_version_that_never_started_is_rolled_back() {
    let (upgrade, downgrade) = (
        (BEFORE.version, AFTER.version),
        (AFTER.version, BEFORE.version),
    );
    let from = UpgradeFrom::next(None, upgrade, &cluster(&[State::OutdatedWell]).brokers);
    let from = from.as_ref();
    for state in State::ALL {
        let mut brokers = cluster(&[state]).brokers;
        if let Some(pod) = brokers[0].pod.as_mut().filter(|pod| pod.ready) {
            pod.container = Container::Running;
        }
        let brokers = &brokers;
        let is_old = matches!(state, State::OutdatedWell | State::OutdatedBroken);
        let never_started = matches!(state, State::ImagePull | State::Unschedulable);
        let has_started = matches!(
            state,
            State::Unasked | State::Silent | State::Well | State::CrashLoop
        );
        let is = |actual: bool, expected: bool| assert_eq!(actual, expected, "{state:?}");

        let kept = UpgradeFrom::next(from, (AFTER.version, AFTER.version), brokers);
        is(kept.is_some(), !has_started);

        // A user sets the spec back to the previous version.
        is(
            is_safe_downgrade(downgrade, from, false, brokers),
            is_old || never_started,
        );
        is(
            is_safe_downgrade(downgrade, None, true, brokers),
            never_started,
        );
        is(is_safe_downgrade(downgrade, None, false, brokers), false);
        is(
            is_safe_downgrade((AFTER.version, "0.0.20"), from, true, brokers),
            false,
        );
        for no_downgrade in [upgrade, (AFTER.version, AFTER.version)] {
            is(is_safe_downgrade(no_downgrade, None, true, brokers), false);
        }

        // The operator rolls back to the last spec on which the broker was healthy.
        is(
            may_return(BEFORE, AFTER, from, brokers),
            never_started || state == State::Absent,
        );
        is(may_return(BEFORE, AFTER, None, brokers), false);
        is(
            may_return(Release::new("rivven", "0.0.20", 1), AFTER, from, brokers),
            false,
        );
        is(
            has_halt_ended(BEFORE, AFTER, (0, WANTED), brokers),
            has_started,
        );
        is(
            has_halt_ended(AFTER, AFTER, (0, WANTED), brokers),
            state == State::Well,
        );
    }
}

#[test]
fn a_crashing_broker_is_rolled_back_if_its_version_is_unchanged_or_it_has_peers() {
    let brokers = cluster(&[State::CrashLoop]).brokers;
    for (last_good, (image, version, replicas), expected) in [
        ("0.0.22", ("mirror", "0.0.22", 1), true),
        ("latest", ("rivven", "latest", 1), true),
        ("latest", ("mirror", "latest", 1), false),
        ("0.1.0", ("rivven", "0.1.1", 3), true),
    ] {
        let last_good = Release::new("rivven", last_good, replicas);
        let accepted = Release::new(image, version, replicas);
        assert_eq!(
            may_return(last_good, accepted, None, &brokers),
            expected,
            "{accepted:?}"
        );
    }
}

#[test]
fn a_spec_becomes_the_rollback_target_only_once_every_broker_is_available_on_it() {
    every_broker_state(2, |states| {
        let o = cluster(states);
        let last_good = is_verified(2, o.objects.stateful_set.as_ref(), &o.brokers);
        assert_eq!(last_good, states == [State::Well; 2], "{states:?}");
        assert!(!is_verified(2, None, &o.brokers));
    });
}

#[test]
fn a_pod_counts_as_the_first_only_if_created_promptly_in_a_cluster_that_never_ran() {
    let first = |seconds, has_run| is_first_pod(TimeDelta::seconds(seconds), has_run);
    assert!(first(2, false) && !first(3, false) && !first(0, true));
}

#[test]
fn a_failed_pod_check_keeps_the_running_spec() {
    let (cause, refused) = (refusal(), Admission::Refused(vec![refusal()]));
    let kept = Admission::Kept(vec![refusal()]);
    assert_eq!(
        Admission::Accepted.after_pod_check(None),
        Admission::Accepted
    );
    assert_eq!(Admission::Accepted.after_pod_check(Some(&cause)), kept);
    assert_eq!(refused.clone().after_pod_check(Some(&cause)), refused);
}
