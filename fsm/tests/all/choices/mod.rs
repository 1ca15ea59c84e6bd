//! Enumerates the choice of what runs over the answers that it asks for.

mod case;
mod pods;
mod rollbacks;

use rivven_fsm::change::pod_check::DryRun;
use rivven_fsm::change::{Answers, Choice, Generation, ImageVersion, Inputs, Query, choose};
use rivven_fsm::facts::Admission;
use rivven_fsm::status::Reason;

use crate::common::values::text;
use crate::sequences::cluster::spec::{BrokerPods, Spec};
use crate::sequences::cluster::{Cluster, RELEASED};
use crate::sequences::run::Run;
use crate::sequences::world::SETTLE;

fn choice(
    cluster: &Cluster,
    facts: &Inputs<'_>,
    answers: &Answers<Spec>,
) -> Result<Choice<Spec>, Box<Query<Spec>>> {
    let pods = BrokerPods {
        seen: &cluster.objects,
        history: &cluster.history,
        live: cluster.template,
        has_no_volume: false,
        restarts: 0,
    };
    choose(&pods, &cluster.history, &cluster.spec, facts, answers).map_err(Box::new)
}

fn new_cluster_of_three() -> Cluster {
    let mut cluster = Run::<Cluster>::after(&[]).world;
    cluster.spec.candidate.requested.replicas = 3;
    cluster
}

#[test]
fn only_the_image_of_a_first_spec_is_asked_for_its_version() {
    let running = Run::<Cluster>::after(&[SETTLE]).world;
    for (cluster, is_first) in [(&new_cluster_of_three(), true), (&running, false)] {
        for set in [None, running.objects.objects.stateful_set.as_ref()] {
            for (is_unknown, checks_nothing) in [(true, false), (true, true), (false, false)] {
                let facts = Inputs {
                    set,
                    is_version_unknown: is_unknown,
                    checks_nothing,
                    ..Inputs::default()
                };
                let ask = choice(cluster, &facts, &Answers::default()).err();
                assert_eq!(
                    matches!(ask.as_deref(), Some(Query::Version(_))),
                    is_first && set.is_none() && is_unknown && !checks_nothing,
                    "{facts:?}"
                );
            }
        }
    }
}

#[test]
fn new_brokers_get_the_newest_pod_unless_their_image_cannot_form_a_cluster() {
    let facts = Inputs {
        is_version_unknown: true,
        ..Inputs::default()
    };
    for (version, starts) in [
        (ImageVersion::Unknown, true),
        (ImageVersion::Awaited, false),
        (ImageVersion::Known("0.0.22".to_owned()), false),
        (ImageVersion::Known("0.1.0".to_owned()), true),
    ] {
        let answers = Answers {
            version: Some(version.clone()),
            ..Answers::default()
        };
        let choice = choice(&new_cluster_of_three(), &facts, &answers)
            .ok()
            .unwrap();
        assert_eq!(
            choice.admission == Admission::Accepted,
            starts,
            "{version:?}"
        );
        let mut refusals = choice.admission.refusals().iter();
        let waits = refusals.any(|it| it.reason == Reason::CheckingImage);
        assert_eq!(waits, version == ImageVersion::Awaited);
        let generation = choice.in_force.map(|it| it.options.generation);
        assert_eq!(generation, starts.then_some(Generation::NEWEST));
    }
}

#[test]
fn a_rollback_is_given_up_only_if_its_pod_cannot_start_and_another_spec_is_requested() {
    let mut cluster = Run::<Cluster>::after(&[RELEASED, SETTLE]).world;
    let last_good = cluster.history.accepted.clone().unwrap();
    let mut edited = last_good.clone();
    edited.pod.setting += 1;
    cluster.history.last_good = Some(last_good.clone());
    cluster.history.accepted = Some(edited.clone());
    let facts = Inputs {
        lacks_pod: true,
        checks_nothing: true,
        ..Inputs::default()
    };
    for (requested, is_reverted) in [(&last_good, true), (&edited, false)] {
        cluster.spec = requested.clone();
        for (lacks_reference, dry_run, may_start) in [
            (false, DryRun::Passed, true),
            (false, DryRun::Failed(text()), true),
            (false, DryRun::Refused(text()), false),
            (true, DryRun::Passed, false),
        ] {
            let what =
                format!("reverted: {is_reverted}, lacks a Secret: {lacks_reference}, {dry_run:?}");
            let answers = Answers {
                lacks_reference: Some(lacks_reference),
                dry_runs: vec![(last_good.clone(), dry_run)],
                ..Answers::default()
            };
            let choice = choice(&cluster, &facts, &answers).ok().unwrap();
            assert_eq!(choice.can_roll_back, may_start || is_reverted, "{what}");
        }
    }
}
