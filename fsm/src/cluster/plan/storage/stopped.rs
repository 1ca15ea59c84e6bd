//! Expands the volumes of a cluster with `spec.stopped`, which some drivers need. The StatefulSet stays until
//! the start, because its replacement would start the brokers.

use super::claims::{desired_request, expansion, refusal, usable};
use super::policy::Policy;
use crate::cluster::observation::Observation;
use crate::cluster::plan::answer::Plan;
use crate::cluster::plan::context::PlanContext;
use crate::cluster::retry;
use crate::cluster::step::Step;
use crate::facts::{Claim, Resize, StatefulSet, quantity};
use crate::status::{Cause, Reason};

/// Plans the expansion of volumes that no pod uses.
pub(crate) fn plan(context: &PlanContext<'_>, set: &StatefulSet) -> Plan {
    let (observed, policy) = (context.observed, &context.expansion);
    // A person has put a claim that is smaller than the last volume in place, and may be about to lower
    // `storage.size`. Raising it now would undo that move for good.
    let (claims, replaced): (Vec<&Claim>, Vec<&Claim>) =
        usable(observed).partition(|it| it.capacity >= Some(observed.last_volume_bytes(set)));
    let size = quantity(observed.spec.storage_bytes);
    let steps: Vec<Step> = claims
        .iter()
        .filter_map(|it| request(it, observed, policy))
        .collect();
    let is_small = |claim: &&Claim| claim.capacity < Some(observed.spec.storage_bytes);
    let (pending, growing): (Vec<&Claim>, Vec<&Claim>) = claims
        .into_iter()
        .filter(is_small)
        .partition(|it| it.resize == Resize::FileSystem);
    let failure = growing.iter().find_map(|it| failure(it, policy));
    let cause = failure.unwrap_or_else(|| {
        Cause::new(
            Reason::VolumesGrowing,
            format!("the volumes are growing to {size}"),
        )
    });
    if !steps.is_empty() {
        return Plan::Act {
            steps,
            because: cause,
        };
    }
    if !growing.is_empty() {
        return Plan::wait(cause.reason, cause.message, Some(retry::EXPANSION));
    }
    let message = if let Some(claim) = replaced.into_iter().find(is_small) {
        format!(
            "{} is smaller than storage.size, and grows at the next start",
            claim.name
        )
    } else if pending.is_empty() {
        return Plan::Done;
    } else {
        format!("the volumes have grown to {size}, and each file system grows at the next start")
    };
    Plan::wait(Reason::VolumesGrowing, message, None)
}

fn request(claim: &Claim, observed: &Observation, policy: &Policy) -> Option<Step> {
    let is_retried = claim.refused.as_ref().is_some_and(|it| it.retry);
    let bytes = if is_retried {
        desired_request(claim, observed.spec.storage_bytes)
    } else {
        expansion(claim, observed, policy)?
    };
    Some(claim.expand(bytes))
}

fn failure(claim: &Claim, policy: &Policy) -> Option<Cause> {
    let error = match &claim.resize {
        Resize::Failing { why } | Resize::Failed { why } => Some(why),
        Resize::NotReported | Resize::FileSystem => policy.warnings.get(&claim.name),
    };
    refusal(claim, policy).or_else(|| {
        Some(Cause::new(
            Reason::VolumeResizeFailed,
            format!("{}: {}", claim.name, error?),
        ))
    })
}
