//! Users, and the delivery of a policy to the proxy, in any state.

use std::time::Duration;

use chrono::TimeDelta;
use rivven_fsm::access::{self, Confirmation, Delivery, Proxy};
use rivven_fsm::cluster::Presence;
use rivven_fsm::reconcile::Decision;
use rivven_fsm::topic::Cluster;
use rivven_fsm::user::{Connection, Observation, Rotation, Step, Turn};
use rivven_fsm::{Cause, Kind, Phase, Reason};

use super::{clusters, decide_from, presences};
use crate::common::decide::{OwnSteps, decide};
use crate::common::invariants::hold;
use crate::common::{now, phases, sound};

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
    let new = |cluster| Observation::new("app".to_owned(), cluster);
    let mut all = clusters().into_iter().map(new).collect();
    let flags: [fn(&mut Observation, bool); 4] = [
        |o, is| o.deletion = is,
        |o, is| o.finalizer = is,
        |o, is| o.password_problem = is.then(|| "missing".to_owned()),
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
    all = vary(all, &logins, |o, it| (o.has_logins, o.connection) = it);
    all = vary(all, &presences(), |o, it| o.secret = it);
    all = vary(
        all,
        &[Rotation::None, Rotation::Requested, Rotation::Staged],
        |o, it| o.rotation = it,
    );
    all = vary(all, &[None, Some(0), Some(1)], |o, left| {
        o.previous_until = left.map(|it| now() + TimeDelta::seconds(it));
    });
    let answers = [
        Confirmation::Pending,
        Confirmation::LeftOut,
        Confirmation::Confirmed,
    ];
    vary(all, &answers, |o, it| o.confirmation = it)
}

fn is_confirmed(o: &Observation) -> bool {
    o.confirmation == Confirmation::Confirmed || o.connection == Connection::WithoutLogin
}

fn is_safe(step: Step, o: &Observation) -> bool {
    let is_confirmed = is_confirmed(o);
    let may_write = o.finalizer
        && o.connection != Connection::Unknown
        && o.cluster != Cluster::NotAllowed
        && matches!(
            o.secret,
            Presence::Current | Presence::Drifted | Presence::Missing
        );
    match step {
        Step::AddFinalizer => !o.deletion,
        Step::RemoveFinalizer => {
            is_confirmed
                || !o.has_logins
                || matches!(o.cluster, Cluster::Missing | Cluster::Terminating)
        }
        Step::PromotePassword => may_write && is_confirmed,
        Step::ExpirePassword => may_write && o.previous_until == Some(now()),
        Step::Apply if o.secret != Presence::Missing => may_write,
        // No generated password takes the place of the user's own.
        _ => may_write && o.password_problem.is_none(),
    }
}

fn holds(o: &Observation, d: &Decision<Step>) -> Result<(), String> {
    hold!(d.own().iter().all(|it| is_safe(*it, o)), "an unsafe step");
    let is_done = is_confirmed(o) && o.rotation == Rotation::None;
    hold!(
        d.status().phase() != Phase::Ready || is_done,
        "Ready too early"
    );
    sound(Kind::User, o.recorded, o.deletion, d)
}

#[test]
fn every_user_state_has_a_valid_decision_that_does_not_run_ahead_of_the_proxy() {
    let mut visited = 0;
    for mut o in observations() {
        visited += decide_from(phases(), &mut o, |o, it| o.recorded = it, decide, holds);
    }
    println!("user: states visited: {visited}");
    assert!(visited >= 300_000, "{visited} is too few");
}

#[test]
fn a_round_of_reads_takes_a_minute_for_each_200_users_and_at_most_five() {
    for (users, minutes) in [(0, 1), (200, 1), (201, 2), (1000, 5), (50_000, 5)] {
        let at = |uptime| Turn::new(users, u32::MAX, uptime);
        let turn = at(at(Duration::ZERO).next_in);
        assert_eq!(turn.next_in, Duration::from_mins(minutes), "{users}");
        assert!(turn.max_age <= Duration::from_secs(1), "{users}");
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
