//! Replaces `version: latest` of a single published broker with the newest tested version. The accepted spec
//! records it, and like a pod generation it changes only when the pod is replaced anyway.

use rivven_fsm::change::{Choice, Feature, Generation, Revision as _, Workload};
use rivven_fsm::cluster::Admission;
use rivven_fsm::cluster::admission::version_key;
use rivven_fsm::versions::{NEWEST, TESTED, is_tested};

use super::default_image::PUBLISHED;
use super::workload::BrokerPods;
use crate::cluster::observe::cluster::LiveCluster;
use crate::cluster::revision::{LATEST, Revision};
use crate::shared::accepted_spec::was_refused_before_upgrade;
use crate::shared::canary;

pub(crate) fn resolve(pods: &BrokerPods<'_>, requested: &mut Revision) {
    let spec = &requested.spec;
    if spec.version != LATEST
        || spec.image != PUBLISHED
        || spec.replicas != 1
        || requested.capabilities().clustering
    {
        return;
    }
    let resolved = match &pods.live.history.accepted {
        Some(accepted) => of_running(pods, accepted, requested),
        None => (has_new_volume(pods) && is_allowed(pods)).then(|| with_version(requested, NEWEST)),
    };
    if let Some(resolved) = resolved {
        *requested = resolved;
    }
}

/// Returns true if only the resolved version waits for its check. A requested restart must wait too, or it
/// would start the moving tag once more.
pub(crate) fn is_being_checked(
    requested: &Revision,
    live: &LiveCluster<'_>,
    choice: &Choice<Revision>,
) -> bool {
    let is_kept_by_check = choice.admission != Admission::Accepted && choice.refusals.is_empty();
    is_kept_by_check
        && live.cluster.spec.version == LATEST
        && choice
            .in_force
            .as_ref()
            .is_some_and(|it| with_version(requested, &it.spec.version).has_same_spec(it))
}

fn of_running(
    pods: &BrokerPods<'_>,
    accepted: &Revision,
    requested: &Revision,
) -> Option<Revision> {
    let recorded = accepted.spec.release();
    let is_resolved =
        is_tested(recorded) && accepted.variant.generation.has(Feature::PortableLauncher);
    if !is_resolved && was_refused_before_upgrade(pods.live.cluster) {
        return None;
    }
    if let Some(halted) = halted(pods, requested) {
        return Some(halted);
    }
    let last = pods.reports.version().unwrap_or(recorded);
    // An older broker may not be able to read the volume.
    if version_key(last)? > version_key(NEWEST)? {
        return None;
    }
    let mut kept = with_version(requested, recorded);
    kept.variant.clone_from(&accepted.variant);
    let stays = !pods.restarts(accepted, &kept);
    let version = if recorded == LATEST && stays {
        return None;
    } else if is_tested(recorded) && (stays || !is_allowed(pods)) {
        recorded
    } else {
        is_allowed(pods).then_some(NEWEST)?
    };
    let mut resolved = with_version(requested, version);
    resolved.is_same_as_latest = if recorded == LATEST {
        last == version
    } else {
        accepted.is_same_as_latest && recorded == version && is_latest_proven(pods)
    };
    Some(resolved)
}

/// A halted rollout keeps its version, because another one would start it again.
fn halted(pods: &BrokerPods<'_>, requested: &Revision) -> Option<Revision> {
    let halt = pods.live.history.halt.as_ref()?;
    let has_failed = |it: &Revision| {
        Generation::all()
            .any(|generation| pods.rollout_id(&it.with_generation(generation)) == halt.template)
    };
    let versions = TESTED.iter().chain([&LATEST]);
    let mut halted = versions
        .map(|it| with_version(requested, it))
        .find(has_failed)?;
    halted.is_same_as_latest = halted.spec.version != LATEST && is_latest_proven(pods);
    Some(halted)
}

fn is_latest_proven(pods: &BrokerPods<'_>) -> bool {
    let proven = pods.live.history.proven.as_ref();
    proven.is_some_and(|it| it.spec.release() == LATEST)
}

fn has_new_volume(pods: &BrokerPods<'_>) -> bool {
    let live = pods.live;
    !live.has_history
        && live.own_set().is_none()
        && !canary::recorded(live.cluster).created
        && pods.reports.brokers.iter().all(|it| it.claim.is_none())
}

fn is_allowed(pods: &BrokerPods<'_>) -> bool {
    pods.known.settings.allowed.has_image(PUBLISHED, NEWEST)
}

fn with_version(revision: &Revision, version: &str) -> Revision {
    let mut changed = revision.clone();
    version.clone_into(&mut changed.spec.version);
    changed
}
