//! Expands the claims. When all have grown, the StatefulSet of clustering brokers is replaced while its pods keep
//! running, because its claim template is immutable.
//!
//! Some broker versions lose records if a disk that was full grows while they run. These brokers are
//! stopped first, unless their proxy guards the disk.

mod auto_expand;
pub(super) mod choice;
mod claims;
pub(crate) mod correction;
mod deadlines;
pub(super) mod mounts;
pub(super) mod policy;
pub(crate) mod stopped;
mod stuck;

use crate::cluster::observation::Observation;
use crate::cluster::observation::diagnosis::{Health, diagnose};
use crate::cluster::plan::answer::Plan;
use crate::cluster::plan::context::PlanContext;
use crate::cluster::step::Step;
use crate::facts::{Broker, Claim, Pod, Resize, StatefulSet, quantity};
use crate::status::Reason;
use crate::window;

pub(crate) use auto_expand::cooldown_end;
pub use auto_expand::size;
pub use claims::desired_request;
use claims::{expansion, is_too_small, usable};
pub use mounts::Mounts;
pub(crate) use mounts::refresh_pods;
pub(crate) use policy::Policy;
pub(crate) use stuck::needs_stop;
use stuck::stuck;

/// The state that the stages of an expansion share.
struct Expansion<'a> {
    context: &'a PlanContext<'a>,
    observed: &'a Observation,
    set: &'a StatefulSet,
    /// The claims that must still grow.
    too_small: Vec<&'a Claim>,
    policy: &'a Policy,
}

/// The stages of an expansion. The first stage that returns a plan wins.
const STAGES: [fn(&Expansion<'_>) -> Option<Plan>; 8] = [
    record_size,
    give_up,
    stop_brokers,
    request_size,
    wait_for_storage,
    replace_stateful_set,
    start_brokers,
    expand_if_full,
];

pub(crate) fn plan(context: &PlanContext<'_>) -> Plan {
    let (observed, policy) = (context.observed, &context.expansion);
    let Some(set) = observed.objects.lasting_set() else {
        return Plan::Done;
    };
    let expansion = Expansion {
        context,
        observed,
        set,
        too_small: usable(observed)
            .filter(|claim| is_too_small(claim, observed, policy))
            .collect(),
        policy,
    };
    STAGES
        .iter()
        .find_map(|stage| stage(&expansion))
        .unwrap_or(Plan::Done)
}

impl Expansion<'_> {
    /// Describes the first expansion that has failed or stalled.
    fn failure(&self) -> Option<String> {
        self.too_small
            .iter()
            .find_map(|it| failure(it, self.policy))
    }

    fn are_brokers_stopped(&self) -> bool {
        !self.policy.is_online() && self.set.replicas < self.observed.spec.replicas
    }
}

fn record_size(Expansion { observed, .. }: &Expansion<'_>) -> Option<Plan> {
    let steps = auto_expand::record(observed, auto_expand::recorded_size(observed));
    let message = format!(
        "recording the size {} on every volume claim",
        quantity(observed.spec.storage_bytes)
    );
    (!steps.is_empty()).then(|| Plan::act_all(steps, Reason::VolumesGrowing, message))
}

/// Volumes that cannot grow need manual action. Brokers that were stopped for them start again.
fn give_up(expansion: &Expansion<'_>) -> Option<Plan> {
    let cause = stuck(expansion.context)?;
    if expansion.are_brokers_stopped() {
        let steps = vec![expansion.set.scale(expansion.observed.spec.replicas)];
        return Some(Plan::Act {
            steps,
            because: cause,
        });
    }
    Some(Plan::Stalled(cause))
}

/// Stops the brokers for an expansion. That causes downtime, so it waits for a maintenance window.
fn stop_brokers(expansion: &Expansion<'_>) -> Option<Plan> {
    let observed = expansion.observed;
    if expansion.policy.is_online() || expansion.too_small.is_empty() {
        return None;
    }
    if expansion.set.replicas == 0 {
        let stopping = observed
            .brokers
            .iter()
            .find(|broker| broker.pod.is_some())?;
        let message = format!(
            "broker {} is stopping before its volume grows",
            stopping.ordinal
        );
        return Some(Plan::wait(Reason::StoppedToGrow, message, None));
    }
    let why = match expansion.failure() {
        Some(failure) => format!(
            "{failure}; the broker must be stopped, because the storage may need a detached volume"
        ),
        None => "this broker version must be stopped while its volume grows".to_owned(),
    };
    if let Some(broker) = observed
        .brokers
        .iter()
        .find(|broker| is_of_unknown_version(broker))
    {
        let message = format!(
            "{why}, and broker {} has not answered the operator",
            broker.ordinal
        );
        return Some(Plan::wait_for_brokers(Reason::BrokerSilent, message));
    }
    // Faulty brokers, perhaps with a full disk, serve no clients, so they need no window.
    let is_faulty = |broker| matches!(diagnose(broker, observed.meta.now), Health::Faulty(..));
    if !expansion.policy.is_urgent
        && !expansion.context.skips_windows()
        && !observed.desired_brokers().all(is_faulty)
        && let Some(opening) = window::next_opening(&observed.spec.windows, observed.meta.now)
    {
        let opens_in = window::opens_in(&observed.spec.windows, observed.meta.now);
        let message = format!("{why}; {opening}");
        return Some(Plan::wait(
            Reason::OutsideMaintenanceWindow,
            message,
            opens_in,
        ));
    }
    let trials =
        usable(observed).filter_map(|claim| expansion_trial(claim, observed, expansion.policy));
    let steps = trials.chain([expansion.set.scale(0)]).collect();
    Some(Plan::act_all(steps, Reason::StoppedToGrow, why))
}

/// Only a broker itself reports its version. A running broker that has not responded may have a version
/// that does not need to stop.
fn is_of_unknown_version(broker: &Broker) -> bool {
    broker.pod.as_ref().is_some_and(Pod::is_up) && !broker.has_answered()
}

fn expansion_trial(claim: &Claim, observed: &Observation, policy: &Policy) -> Option<Step> {
    let bytes = expansion(claim, observed, policy)?;
    Some(claim.try_expansion(bytes))
}

fn request_size(
    Expansion {
        observed, policy, ..
    }: &Expansion<'_>,
) -> Option<Plan> {
    let requests: Vec<(&Claim, u64)> = usable(observed)
        .filter_map(|claim| Some((claim, expansion(claim, observed, policy)?)))
        .collect();
    let names = Claim::names(requests.iter().map(|(claim, _)| *claim))?;
    let message = format!(
        "expanding {names} to {}",
        quantity(observed.spec.storage_bytes)
    );
    let expand = |(claim, bytes): &(&Claim, u64)| claim.expand(*bytes);
    Some(Plan::act_all(
        requests.iter().map(expand).collect(),
        Reason::VolumesGrowing,
        message,
    ))
}

fn wait_for_storage(expansion: &Expansion<'_>) -> Option<Plan> {
    let names = Claim::names(expansion.too_small.iter().copied())?;
    // The brokers stay stopped. Otherwise the driver's next attempt could expand the volume under a
    // broker that has just started.
    if let Some(why) = expansion
        .failure()
        .filter(|_| !expansion.policy.is_online())
    {
        let message =
            format!("{why}; the storage driver retries, and the brokers start when it is done");
        return Some(Plan::wait(Reason::VolumeResizeFailed, message, None));
    }
    let message = format!(
        "waiting for {names} to grow to {}",
        quantity(expansion.observed.spec.storage_bytes)
    );
    Some(Plan::wait(Reason::VolumesGrowing, message, None))
}

fn failure(claim: &Claim, policy: &Policy) -> Option<String> {
    match &claim.resize {
        Resize::Failing { why } => Some(format!("{}: {why}", claim.name)),
        Resize::FileSystem => Some(format!("{}: its file system has not grown", claim.name)),
        Resize::NotReported => policy
            .warnings
            .get(&claim.name)
            .map(|why| format!("{}: {why}", claim.name)),
        Resize::Failed { .. } => None,
    }
}

fn replace_stateful_set(Expansion { observed, set, .. }: &Expansion<'_>) -> Option<Plan> {
    let step = Step::OrphanStatefulSet {
        uid: set.uid.clone(),
    };
    let message =
        "the StatefulSet is replaced without a restart, so that new volumes have the new size";
    is_template_outdated(observed, set)
        .then(|| Plan::act(step, Reason::ReplacingStatefulSet, message))
}

/// The template of a single broker creates only placeholders, whose size does not matter.
fn is_template_outdated(observed: &Observation, set: &StatefulSet) -> bool {
    !observed.recovery.rebuild.is_for_single_broker()
        && set.claim_bytes != observed.spec.storage_bytes
        && usable(observed).next().is_some()
}

fn start_brokers(expansion: &Expansion<'_>) -> Option<Plan> {
    let start = expansion.set.scale(expansion.observed.spec.replicas);
    let (reason, message) = if expansion.observed.is_stopped_to_grow() {
        (
            Reason::StoppedToGrow,
            "the expansion has ended; the brokers start again",
        )
    } else {
        (
            Reason::BrokersStarting,
            "the brokers were stopped, and start again",
        )
    };
    expansion
        .are_brokers_stopped()
        .then(|| Plan::act(start, reason, message))
}

fn expand_if_full(
    Expansion {
        observed, policy, ..
    }: &Expansion<'_>,
) -> Option<Plan> {
    auto_expand::plan(observed, policy)
}

/// Retries requests that were refused some time ago. Used only when there are no other steps.
pub(crate) fn retries(context: &PlanContext<'_>) -> Vec<Step> {
    let (observed, policy) = (context.observed, &context.expansion);
    let may_retry = |claim: &&Claim| claim.refused.as_ref().is_some_and(|refused| refused.retry);
    usable(observed)
        .filter(may_retry)
        .map(|claim| retry(claim, observed, policy))
        .collect()
}

fn retry(claim: &Claim, observed: &Observation, policy: &Policy) -> Step {
    let bytes = desired_request(claim, observed.spec.storage_bytes);
    if policy.is_online() {
        claim.expand(bytes)
    } else {
        // Dry run only: the broker must be stopped before its volume grows.
        claim.try_expansion(bytes)
    }
}
