//! What the operator makes of `version: latest`, of the default image and of a smaller `storage.size`.

use rivven_contract::versions::{NEWEST, is_tested};
use rivven_fsm::change::Generation;
use rivven_fsm::change::latest::{LATEST, Running, of_first_spec};
use rivven_fsm::change::request::{
    DEFAULT_IMAGE, PUBLISHED_IMAGE, kept_size, replaces_default_image,
};
use rivven_fsm::facts::Container;
use rivven_fsm::facts::version::version_key;

use super::for_all;
use crate::common::edit::pod_mut;
use crate::common::values::waiting;
use crate::common::{State, cluster};

/// Checks a rule for every running broker. It also gets whether the newest image is allowed.
fn for_all_brokers(rule: impl Fn(Running<'_>, bool)) {
    // This spelling is tested too, and shows whether the recorded version was kept or chosen again.
    let tested = format!("v{NEWEST}");
    let versions = [LATEST, "0.0.1", &tested, NEWEST, "99.0.0", "nightly"];
    for recorded in versions {
        for reported in versions.map(Some).into_iter().chain([None]) {
            for halted in [None, Some(LATEST), Some(NEWEST)] {
                for_all(
                    |[
                        is_old,
                        is_same,
                        is_verified,
                        restarts,
                        was_refused,
                        is_allowed,
                    ]| {
                        let broker = Running {
                            recorded,
                            generation: generation(is_old),
                            is_same_as_latest: is_same,
                            reported,
                            halted,
                            last_good_is_latest: is_verified,
                            restarts,
                            was_refused_before_upgrade: was_refused,
                        };
                        rule(broker, is_allowed);
                    },
                );
            }
        }
    }
}

const fn generation(is_old: bool) -> Generation {
    if is_old {
        Generation::FIRST
    } else {
        Generation::NEWEST
    }
}

fn version_to_run(broker: Running<'_>, is_allowed: bool) -> &str {
    broker.resolve(is_allowed).map_or(LATEST, |it| it.0)
}

/// Whether the broker is known to run a version whose volume the newest tested one can read.
fn may_upgrade(broker: Running<'_>) -> bool {
    let last = version_key(broker.reported.unwrap_or(broker.recorded));
    last.is_some() && last <= version_key(NEWEST)
}

#[test]
fn a_running_broker_never_restarts_because_latest_has_moved() {
    for_all_brokers(|broker, is_allowed| {
        let is_left_alone = !broker.restarts && broker.halted.is_none();
        let is_pinned = is_tested(broker.recorded)
            && may_upgrade(broker)
            && (broker.generation == Generation::NEWEST || !broker.was_refused_before_upgrade);
        if is_left_alone && (is_pinned || broker.recorded == LATEST) {
            let version = version_to_run(broker, is_allowed);
            assert_eq!(version, broker.recorded, "{broker:?}");
        }
    });
}

#[test]
fn latest_becomes_only_a_tested_version_that_is_allowed_and_no_downgrade() {
    for_all_brokers(|broker, is_allowed| {
        let version = version_to_run(broker, is_allowed);
        if version != LATEST && broker.halted.is_none() {
            assert!(is_tested(version) && may_upgrade(broker), "{broker:?}");
            assert!(is_allowed || version == broker.recorded, "{broker:?}");
        }
    });
    for_all(|[has_other_workload, is_allowed]| {
        let is_safe = !has_other_workload && is_allowed;
        let version = of_first_spec(has_other_workload, is_allowed).map(|it| it.0);
        assert_eq!(version, is_safe.then_some(NEWEST));
    });
}

#[test]
fn a_pod_that_is_replaced_anyway_gets_the_newest_version_unless_its_rollout_has_halted() {
    for_all_brokers(|broker, is_allowed| {
        let version = version_to_run(broker, is_allowed);
        if broker.was_refused_before_upgrade {
            // An upgrade of the operator must not make a refused spec acceptable, which would restart the broker.
            let is_old = broker.generation == Generation::FIRST;
            assert!(!is_old || version == LATEST, "{broker:?}");
        } else if let Some(halted) = broker.halted {
            assert_eq!(version, halted, "{broker:?}");
        } else if broker.restarts && is_allowed && may_upgrade(broker) {
            assert_eq!(version, NEWEST, "{broker:?}");
        }
    });
}

#[test]
fn a_rollback_to_the_tag_is_allowed_only_from_the_version_that_the_tag_has_run() {
    for_all_brokers(|broker, is_allowed| {
        let resolved = broker.resolve(is_allowed);
        if let Some((version, is_same)) = resolved.filter(|_| broker.halted.is_none()) {
            let runs_it_now = broker.recorded == LATEST && broker.reported == Some(version);
            let has_run_it = broker.recorded == version
                && broker.is_same_as_latest
                && broker.last_good_is_latest;
            assert_eq!(is_same, runs_it_now || has_run_it, "{broker:?}");
        }
    });
}

#[test]
fn a_cluster_keeps_an_image_that_may_have_run_and_otherwise_gets_one_that_exists() {
    let running = pod_mut(&mut cluster(&[State::Well]), 0).clone();
    // The container of the volume's only pod, with its restarts, and whether that proves that nothing was pulled.
    let pods = [
        (None, false),
        (Some((Container::Running, 0)), false),
        (Some((waiting("ContainerCreating"), 0)), false),
        (Some((waiting("ImagePullBackOff"), 1)), false),
        (Some((waiting("ImagePullBackOff"), 0)), true),
        (Some((waiting("ErrImagePull"), 0)), true),
    ];
    for (state, has_pulled_nothing) in pods {
        let pod = state.map(|state| {
            let mut pod = running.clone();
            (pod.container, pod.restarts) = state;
            pod
        });
        for_all(|[had_default, had_published, is_released, is_allowed]| {
            let mut recorded = vec!["registry.example/own"];
            recorded.extend(had_default.then_some(DEFAULT_IMAGE));
            recorded.extend(had_published.then_some(PUBLISHED_IMAGE));
            let is_replaced =
                replaces_default_image(&recorded, pod.as_ref(), is_released, is_allowed);
            if !is_allowed || had_default && !has_pulled_nothing {
                assert!(!is_replaced, "{pod:?}");
            } else if had_published {
                assert!(is_replaced, "no version leads back to the default image");
            } else {
                assert_eq!(is_replaced, is_released, "only releases are published");
            }
        });
    }
}

#[test]
fn a_smaller_size_neither_shrinks_nor_expands_a_volume_and_any_other_size_applies() {
    const ACCEPTED: u64 = 4;
    for wanted in 1..8 {
        for provisioned in (1..8).map(Some).chain([None]) {
            for_all(|[is_old, may_correct_storage]| {
                let accepted = (ACCEPTED, generation(is_old));
                let kept = kept_size(wanted, accepted, provisioned, may_correct_storage);
                let volume = provisioned.unwrap_or(ACCEPTED);
                let what = format!("{wanted} of {provisioned:?}");
                // The guards judge the spec of an old pod as it is written, as they did before the upgrade.
                if wanted >= ACCEPTED || wanted >= volume || may_correct_storage || is_old {
                    assert_eq!(kept, None, "{what}");
                } else {
                    let size = kept.unwrap_or(wanted);
                    assert!(size == volume || size == ACCEPTED, "{what} is refused");
                    assert!(size <= volume && size <= ACCEPTED, "{what} expands");
                }
            });
        }
    }
}
