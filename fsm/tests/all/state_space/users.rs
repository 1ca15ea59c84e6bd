//! Users, and the delivery of a policy to the proxy, in any state.

use std::time::Duration;

use chrono::TimeDelta;
use rivven_fsm::access::{self, Delivery, PolicySync, Proxy};
use rivven_fsm::facts::{Cluster, Presence};
use rivven_fsm::reconcile::Decision;
use rivven_fsm::status::{Cause, Reason};
use rivven_fsm::user::{
    Connection, Observation, Replacement, RevocationRequest, Rotation, Step, Turn, ValidPasswords,
};
use rivven_fsm::{Kind, Phase};

use super::{clusters, decide_from, presences};
use crate::common::decide::{Foreground, decide};
use crate::common::invariants::hold;
use crate::common::users::new_user;
use crate::common::values::ready_cluster;
use crate::common::{combinations, now, phases, sound};

/// Returns each observation with each of the values.
fn vary<T: Clone>(
    all: Vec<Observation>,
    values: &[T],
    set: fn(&mut Observation, T),
) -> Vec<Observation> {
    let with = |mut o: Observation, value| {
        set(&mut o, value);
        o
    };
    let each = |o: Observation| {
        values
            .iter()
            .map(move |value| with(o.clone(), value.clone()))
    };
    all.into_iter().flat_map(each).collect()
}

fn observations() -> Vec<Observation> {
    let new = |cluster| new_user("app", cluster);
    let mut all = clusters().into_iter().map(new).collect();
    let flags: [fn(&mut Observation, bool); 4] = [
        |o, is| o.deletion = is,
        |o, is| o.finalizer = is,
        |o, is| o.password.problem = is.then(|| "missing".to_owned()),
        |o, is| {
            o.refusals
                .extend(is.then(|| Cause::new(Reason::NameNotAllowed, "group")));
        },
    ];
    for flag in flags {
        all = vary(all, &[false, true], flag);
    }
    let logins = [
        (true, Connection::WithLogin),
        (true, Connection::Unknown),
        (false, Connection::WithLogin),
        (false, Connection::WithoutLogin),
    ];
    all = vary(all, &logins, |o, it| {
        (o.access.has_logins, o.access.connection) = it;
    });
    all = vary(all, &presences(), |o, it| o.secret = it);
    all = vary(
        all,
        &[Rotation::None, Rotation::Requested, Rotation::Staged],
        |o, it| o.password.rotation = it,
    );
    all = vary(all, &[None, Some(0), Some(1)], |o, left| {
        o.password.previous_until = left.map(|it| now() + TimeDelta::seconds(it));
    });
    let answers = [
        PolicySync::Pending,
        PolicySync::LeftOut,
        PolicySync::Confirmed,
    ];
    vary(all, &answers, |o, it| o.access.confirmation = it)
}

fn is_confirmed(o: &Observation) -> bool {
    o.access.confirmation == PolicySync::Confirmed
        || o.access.connection == Connection::WithoutLogin
}

fn is_safe(step: Step, o: &Observation) -> bool {
    let is_confirmed = is_confirmed(o);
    let may_write = o.finalizer
        && o.access.connection != Connection::Unknown
        && o.cluster != Cluster::NotAllowed
        && matches!(
            o.secret,
            Presence::Current | Presence::Drifted | Presence::Missing
        );
    match step {
        Step::AddFinalizer => !o.deletion,
        Step::RemoveFinalizer => {
            is_confirmed
                || !o.access.has_logins
                || matches!(o.cluster, Cluster::Missing | Cluster::Terminating)
        }
        Step::PromotePassword => may_write && is_confirmed,
        Step::ExpirePassword => may_write && o.password.previous_until == Some(now()),
        Step::Apply if o.secret != Presence::Missing => may_write,
        // No generated password takes the place of the user's own.
        _ => may_write && o.password.problem.is_none(),
    }
}

fn holds(o: &Observation, d: &Decision<Step>) -> Result<(), String> {
    hold!(
        d.only_foreground().iter().all(|it| is_safe(*it, o)),
        "an unsafe step"
    );
    let is_done = is_confirmed(o) && o.password.rotation == Rotation::None;
    hold!(
        d.status().phase() != Phase::Ready || is_done,
        "Ready too early"
    );
    sound(Kind::User, o.meta.last_phase, o.deletion, d)
}

#[test]
fn every_user_state_has_a_valid_decision_that_does_not_run_ahead_of_the_proxy() {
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
    println!("user: states visited: {visited}");
    assert!(visited >= 300_000, "{visited} is too few");
}

#[test]
fn a_revocation_runs_once_and_no_leaked_password_stays_valid_without_a_warning() {
    use Replacement::{New, Unchanged, Unusable};
    use ValidPasswords::{Current, CurrentAndPrevious, OnlyInPolicy};

    let ids = [None, Some("1"), Some("2")];
    for (requested, recorded) in ids.into_iter().flat_map(|it| ids.map(|other| (it, other))) {
        let request = RevocationRequest {
            requested,
            recorded,
        };
        let has_leak = requested.is_some_and(|it| Some(it) != recorded);
        assert_eq!(
            request.completed().is_some(),
            recorded.is_some() && !has_leak
        );
        for valid in [
            ValidPasswords::None,
            OnlyInPolicy,
            Current,
            CurrentAndPrevious,
        ] {
            for replacement in [New, Unchanged, Unusable] {
                let revocation = request.decide(valid, replacement);
                let case = format!("{request:?} {valid:?} {replacement:?}");
                if !has_leak || valid == ValidPasswords::None {
                    assert!(!revocation.is_due && !revocation.awaits_password, "{case}");
                    continue;
                }
                // A missing Secret is written again in any case.
                let writes =
                    (revocation.is_due || valid == OnlyInPolicy) && replacement != Unusable;
                assert_ne!(writes, revocation.awaits_password, "{case}");
                assert!(writes || replacement != New, "it waits for nothing: {case}");
                let ends_nothing = (valid, replacement) == (Current, Unchanged);
                assert!(!(writes && ends_nothing), "a false completion: {case}");
            }
        }
    }
}

#[test]
fn a_revocation_that_waits_says_that_the_old_password_is_still_valid() {
    for [waits, is_unusable] in combinations() {
        let mut observed = new_user("app", ready_cluster(1));
        (observed.finalizer, observed.secret) = (true, Presence::Current);
        (observed.access.has_logins, observed.access.confirmation) = (true, PolicySync::Confirmed);
        observed.password.revocation_waits = waits;
        observed.password.problem = is_unusable.then(|| "missing".to_owned());
        let decision = decide(&observed, now());
        let says = |text| {
            decision
                .status()
                .conditions()
                .iter()
                .any(|it| it.message.contains(text))
        };
        assert_eq!(says("rivven.io/revoke needs a new password"), waits);
        assert_eq!(says("missing; the revocation waits"), waits && is_unusable);
    }
}

#[test]
fn a_round_of_reads_takes_a_minute_for_each_200_users_and_at_most_five() {
    for (users, minutes) in [(0, 1), (200, 1), (201, 2), (1000, 5), (50_000, 5)] {
        let at = |uptime| Turn::new(users, u32::MAX, uptime);
        let turn = at(at(Duration::ZERO).next_in);
        assert_eq!(turn.next_in, Duration::from_mins(minutes), "{users}");
        assert!(turn.max_age <= Duration::from_secs(1), "{users}");
        assert_eq!(turn.max_own_age(), Duration::from_secs(10), "{users}");
    }
}

#[test]
fn a_policy_is_written_within_seconds_whatever_the_proxy_does() {
    for proxy in [
        Proxy::Absent,
        Proxy::Unreachable,
        Proxy::Behind,
        Proxy::Current,
    ] {
        let mut delivery = Delivery {
            proxy,
            ..Delivery::default()
        };
        while delivery.decide().0 != Some(access::Step::WriteSecret) {
            delivery.waited += delivery.decide().1.unwrap();
            assert!(delivery.waited < Duration::from_secs(5), "{delivery:?}");
        }
        delivery.is_written = true;
        let rests = matches!(proxy, Proxy::Absent | Proxy::Current);
        assert_eq!(delivery.decide() == (None, None), rests, "{delivery:?}");
    }
}
