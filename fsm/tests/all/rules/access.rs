//! When the network opens, and how logins and rules reach the proxy.

use std::time::Duration;

use rivven_fsm::access::{Delivery, PolicySync, Proxy, Step, TopicRules};
use rivven_fsm::change::{ClientChecks, Logins, Opening};
use rivven_fsm::status::ConditionType;

use super::{Case, for_all};
use crate::common::decide::decide;
use crate::common::topics::a_topic;
use crate::common::values::text;
use crate::common::{State, now};

#[test]
fn the_network_opens_once_the_running_proxy_has_each_requested_check() {
    let checks = |flags: &[bool]| {
        let mut it = ClientChecks::default();
        (it.has_tls, it.client_ca, it.has_logins) = (flags[0], flags[1].then(text), flags[2]);
        it
    };
    for_all::<8>(|[is_written, is_up, flags @ ..]| {
        let (wanted, running) = flags.split_at(3);
        let mut opening = Opening {
            is_written,
            ..Opening::default()
        };
        let proxy = opening.proxy.get_or_insert_default();
        (proxy.wanted, proxy.running) = (checks(wanted), is_up.then(|| checks(running)));
        let lacks_one = wanted.iter().zip(running).any(|it| it == (&true, &false));
        assert_eq!(opening.is_allowed(), is_written && is_up && !lacks_one);
        assert_eq!(opening.awaits_restart(), is_up && lacks_one);
    });
}

#[test]
fn the_network_opens_once_the_current_and_the_next_policy_are_strict_enough() {
    let policy = |strictness| {
        let mut it = Logins::default();
        (it.is_audited, it.has_rules) = (strictness == 0, strictness != 1);
        Some(it)
    };
    for [wanted, confirmed, written] in (0..27).map(|n| [n % 3, n / 3 % 3, n / 9]) {
        let mut opening = Opening {
            is_written: true,
            ..Opening::default()
        };
        let proxy = opening.proxy.get_or_insert_default();
        proxy.running = Some(ClientChecks::default());
        [
            proxy.wanted_policy,
            proxy.confirmed_policy,
            proxy.written_policy,
        ] = [wanted, confirmed, written].map(policy);
        assert_eq!(
            opening.is_allowed(),
            confirmed.min(written) >= wanted,
            "{opening:?}"
        );
    }
}

#[test]
fn without_a_proxy_only_changed_checks_make_the_network_wait_for_the_rollout() {
    for_all(|[is_rolled_out, is_changed, is_held]| {
        let mut it = Opening::default();
        (it.is_written, it.is_rolled_out, it.has_run, it.is_held) =
            (true, is_rolled_out, !is_changed, is_held);
        assert_eq!(it.is_allowed(), is_rolled_out || !(is_changed || is_held));
    });
}

#[test]
fn a_proxy_that_lags_is_refreshed_at_growing_intervals_and_reported_after_two_minutes() {
    for proxy in [
        Proxy::Absent,
        Proxy::Unreachable,
        Proxy::Behind,
        Proxy::Current,
    ] {
        for (waited, refreshed) in [(10, 5), (10, 15), (119, 15), (120, 121)] {
            let mut it = Delivery::default();
            (it.is_written, it.proxy, it.waited) = (true, proxy, Duration::from_secs(waited));
            it.refreshed = Some(Duration::from_secs(refreshed));
            let (step, poll) = it.decide();
            assert_eq!(
                step == Some(Step::RefreshPod),
                proxy == Proxy::Behind && refreshed > waited
            );
            assert_eq!(it.is_overdue(), poll.is_some() && waited >= 120);
        }
    }
}

#[test]
fn rules_count_as_applied_only_if_enforced_and_a_deployment_waits_only_for_required_ones() {
    for confirmation in [
        PolicySync::Pending,
        PolicySync::LeftOut,
        PolicySync::Confirmed,
    ] {
        for_all(|[are_off, are_audited, are_required, is_unknown]| {
            let mut rules = TopicRules::default();
            (rules.are_off, rules.are_audited, rules.are_required) =
                (are_off, are_audited, are_required);
            (rules.confirmation, rules.unknown_principal) = (confirmation, is_unknown.then(text));
            let decision = decide(&a_topic(|it| it.rules = Some(rules)), now());
            let are_enforced = confirmation == PolicySync::Confirmed && !are_off && !are_audited;
            let applied = decision
                .status()
                .condition(ConditionType::AclsApplied)
                .unwrap();
            assert_eq!(applied.status, (are_enforced && !is_unknown).into());
            assert_eq!(
                decision.status().is_finished(),
                are_enforced || !are_required
            );
        });
    }
}

#[test]
fn a_deployment_waits_for_a_missing_file_of_users_only_if_that_locks_them_out() {
    for_all(|[lacks_file, is_audited]| {
        let mut case = Case::released(State::Well);
        case.seen.security.access_problems = vec![text()];
        (
            case.seen.security.lacks_access_file,
            case.seen.security.is_audited,
        ) = (lacks_file, is_audited);
        assert_eq!(
            case.decide().status().is_finished(),
            !lacks_file || is_audited
        );
    });
}
