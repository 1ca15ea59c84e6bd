//! A guard with several conditions refuses exactly the combinations that it is for.

use rivven_fsm::cluster::ELSEWHERE;
use rivven_fsm::cluster::admission::{Candidate, admit};
use rivven_fsm::cluster::plan::{Plan, scaling};
use rivven_fsm::facts::{Admission, Membership};
use rivven_fsm::status::Reason;
use rivven_fsm::topic;

use crate::common::decide::plan_rollout;
use crate::common::edit::{pod_mut, set_mut};
use crate::common::situations::{on, rolling};
use crate::common::topics::a_topic;
use crate::common::values::text;
use crate::common::{
    OLD, State, cluster, clustered, combinations, knows, now, requested, standalone,
};

#[test]
fn logins_are_refused_only_if_they_are_requested_and_cannot_work() {
    for flags @ [is_requested, by_token, is_supported] in combinations() {
        let mut candidate = Candidate::first(requested(3, "0.1.0"), clustered());
        candidate.requested.auth = is_requested;
        candidate.requested.token = by_token;
        candidate.capabilities.auth = is_supported;
        let can_work = is_supported && !by_token;
        assert_eq!(
            admit(&candidate) == Admission::Accepted,
            can_work || !is_requested,
            "{flags:?}"
        );
    }
}

#[test]
fn only_a_cluster_that_never_formed_can_become_one_broker_of_any_version() {
    for obstacles @ [has_history, knows_members, wants_several, is_standalone] in combinations() {
        let mut seen = cluster(&[State::Well, State::Well, State::CrashLoop]);
        knows(&mut seen, 0, Membership::Unknown);
        if !knows_members {
            knows(&mut seen, 1, Membership::Unknown);
        }
        let mut candidate = if wants_several {
            Candidate::first(requested(3, "0.1.0"), clustered())
        } else {
            Candidate::first(requested(1, "0.0.22"), standalone())
        };
        candidate.accepted = Some(requested(3, "0.2.0"));
        candidate.clusters = !is_standalone;
        let admission = admit(&candidate.restarting_if_never_formed(&seen.brokers, has_history));
        assert_eq!(
            admission == Admission::Accepted,
            !obstacles.contains(&true),
            "{obstacles:?}"
        );
    }
}

#[test]
fn the_guards_of_an_adoption_concern_only_a_topic_that_exists_and_is_not_ours() {
    for flags @ [exists, is_ours, adopts, is_allowed, is_readable] in combinations() {
        let mut observed = a_topic(|o| o.adopt = adopts);
        observed.owners.owned_on_cluster.take_if(|_| !is_ours);
        observed.adoptable = is_allowed;
        observed.unread = (!is_readable).then(text);
        if !exists {
            observed.reported = topic::Reported::Absent;
        }
        for guard in topic::GUARD_TABLE {
            let objects = match guard.reason {
                Reason::TopicExists => !adopts,
                Reason::AdoptionNotAllowed => adopts && !is_allowed,
                Reason::Unreadable => adopts && !is_readable,
                _ => false,
            };
            assert_eq!(
                guard.check(&observed).is_some(),
                exists && !is_ours && objects,
                "{}: {flags:?}",
                guard.reason
            );
        }
    }
}

#[test]
fn a_scale_in_is_unfinished_exactly_while_a_surplus_broker_of_this_cluster_has_a_replica() {
    for (holder, is_surplus) in [(2, false), (3, true), (7, true), (ELSEWHERE, false)] {
        let seen = rolling(&[State::Well; 3], |o| {
            o.membership.partitions = on(&[&[0, holder]]);
        });
        assert_eq!(
            scaling::plan_in(&seen, now()) != Plan::Done,
            is_surplus,
            "{holder}"
        );
    }
}

#[test]
fn a_repair_waits_for_a_silent_broker_unless_that_is_overdue_and_needs_a_restart_itself() {
    for conditions @ [is_outdated, is_overdue, stays] in combinations() {
        let mut seen = cluster(&[State::Starting, State::OutdatedBroken]);
        set_mut(&mut seen).last_good = false;
        let pod = pod_mut(&mut seen, 0);
        pod.created -= chrono::TimeDelta::hours(is_overdue.into());
        pod.terminating = !stays;
        if is_outdated {
            OLD.clone_into(&mut pod.revision);
        }
        assert_eq!(
            matches!(plan_rollout(&seen), Plan::Act { .. }),
            conditions == [true; 3],
            "{conditions:?}"
        );
    }
}

#[test]
fn an_untested_version_is_refused_only_for_a_broker_that_stays_standalone() {
    for excuses @ [is_forced, is_cluster, becomes_cluster] in combinations() {
        let mut candidate = Candidate::first(requested(1, "0.0.99"), standalone());
        candidate.accepted = Some(requested(1, "0.0.22"));
        candidate.forced_version = is_forced.then(|| "0.0.99".to_owned());
        candidate.clusters = is_cluster;
        candidate.capabilities.clustering = becomes_cluster;
        let is_refused = admit(&candidate)
            .refusals()
            .iter()
            .any(|it| it.reason == Reason::VersionUntested);
        assert_eq!(is_refused, !excuses.contains(&true), "{excuses:?}");
    }
}
