//! Replaces `version: latest` of a single published broker with the version that [`latest`] chooses.

use rivven_contract::versions::{NEWEST, TESTED};
use rivven_fsm::change::latest::{self, LATEST, Running};
use rivven_fsm::change::request::PUBLISHED_IMAGE;
use rivven_fsm::change::{Choice, Generation, Revision as _, Workload};

use super::workload::BrokerPods;
use crate::api::common::reference;
use crate::cluster::observe::cluster::LiveCluster;
use crate::cluster::revision::Revision;
use crate::shared::accepted_spec::was_refused_before_upgrade;

pub(crate) fn resolve(pods: &BrokerPods<'_>, requested: &mut Revision) {
    let (spec, live, allowed) = (&requested.spec, pods.live, &pods.known.settings.allowed);
    let is_single = spec.replicas == 1 && !requested.capabilities().clustering;
    if spec.version != LATEST || spec.image != PUBLISHED_IMAGE || !is_single {
        return;
    }
    let is_allowed = allowed.has_image(PUBLISHED_IMAGE, NEWEST);
    let resolved = match &live.history.accepted {
        Some(accepted) => running(pods, accepted, requested).resolve(is_allowed),
        None => latest::of_first_spec(has_other_workload(live), is_allowed),
    };
    if let Some((version, is_same_as_latest)) = resolved {
        version.clone_into(&mut requested.spec.version);
        requested.is_same_as_latest = is_same_as_latest;
    }
}

fn has_other_workload(live: &LiveCluster<'_>) -> bool {
    let newest = Some(reference(PUBLISHED_IMAGE, NEWEST));
    let mut pods = live.first_pod.iter().flat_map(|it| &it.spec);
    live.own_set().is_some() || pods.any(|pod| pod.containers.iter().all(|it| it.image != newest))
}

/// Returns true if only the resolved version waits for its check. A requested restart must wait too, or it
/// would start the moving tag once more.
pub(crate) fn is_being_checked(
    requested: &Revision,
    live: &LiveCluster<'_>,
    choice: &Choice<Revision>,
) -> bool {
    let is_rest_same = |it: &Revision| with_version(requested, &it.spec.version).has_same_spec(it);
    choice.is_held_by_check()
        && live.cluster.spec.version == LATEST
        && choice.in_force.as_ref().is_some_and(is_rest_same)
}

fn running<'a>(pods: &BrokerPods<'a>, accepted: &'a Revision, requested: &Revision) -> Running<'a> {
    let history = &pods.live.history;
    let mut kept = with_version(requested, accepted.spec.release());
    kept.options.clone_from(&accepted.options);
    let halted = history.halt.as_ref().and_then(|halt| {
        TESTED.iter().copied().chain([LATEST]).find(|version| {
            let tried = with_version(requested, version);
            Generation::all().any(|it| pods.rollout_id(&tried.with_generation(it)) == halt.template)
        })
    });
    Running {
        recorded: accepted.spec.release(),
        generation: accepted.options.generation,
        is_same_as_latest: accepted.is_same_as_latest,
        reported: pods.reports.version(),
        halted,
        last_good_is_latest: history
            .last_good
            .iter()
            .any(|it| it.spec.release() == LATEST),
        restarts: pods.restarts(accepted, &kept),
        was_refused_before_upgrade: was_refused_before_upgrade(pods.live.cluster),
    }
}

fn with_version(revision: &Revision, version: &str) -> Revision {
    let mut changed = revision.clone();
    version.clone_into(&mut changed.spec.version);
    changed
}
