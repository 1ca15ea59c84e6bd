//! Reconciles the Kubernetes objects of a cluster.
//!
//! An object that has another owner, is unreadable or is being deleted blocks all writes, so that a
//! cluster is never half created.

use crate::cluster::observation::rebuild::Stage;
use crate::cluster::observation::{Object, Observation};
use crate::cluster::plan::answer::Plan;
use crate::cluster::plan::restore;
use crate::cluster::step::Step;
use crate::facts::{Broker, Claim, Presence};
use crate::reconcile::Group;
use crate::status::{Cause, Reason};

/// The advice for a claim that may hold the only copy of its records.
pub(super) const ADOPT_OR_DELETE: &str = "to keep the records, adopt the claims with the annotation rivven.io/adopt-volumes: \"true\" (deleting a claim destroys its records)";

pub fn plan(observed: &Observation) -> Plan {
    let blocked = blocking_object(observed).or_else(|| blocking_volume(observed));
    if let Some(blocked) = blocked.filter(|it| Group::Objects.is_on(it.reason)) {
        return Plan::blocked_by(blocked);
    }
    let adoptions: Vec<Step> = match &observed.objects.stateful_set {
        None => foreign_volumes(observed).map(Claim::adopt).collect(),
        Some(_) if observed.spec.adopt_volumes => {
            replaced_volumes(observed).map(Claim::adopt).collect()
        }
        Some(_) => Vec::new(),
    };
    let writes = observed
        .objects
        .compared
        .iter()
        .filter_map(|(object, presence)| write(*object, presence));
    let steps: Vec<Step> = adoptions.into_iter().chain(writes).collect();
    if let Some(wanted) = observed
        .recovery
        .restore
        .as_ref()
        .filter(|_| observed.objects.stateful_set.is_none())
    {
        return restore::first(observed, wanted, steps).map_or_else(|plan| plan, apply);
    }
    match awaited_certificate(observed) {
        Some(cause) => without_certificate(steps, cause),
        None if steps.is_empty() => Plan::Done,
        None => apply(with_claim(observed, steps)),
    }
}

/// Creates a single broker's claim before its StatefulSet, which would create a placeholder. The claim also precedes
/// the `NetworkPolicy`: if another broker's claim has the name, that policy would select the other broker's pod.
fn with_claim(observed: &Observation, mut steps: Vec<Step>) -> Vec<Step> {
    let rebuild = &observed.recovery.rebuild;
    let is_due = rebuild.is_for_single_broker()
        && rebuild.stage == Stage::Off
        && observed.objects.stateful_set.is_none()
        && observed.claim(restore::BROKER).is_none()
        && steps.contains(&Step::Apply(Object::StatefulSet));
    let needs_claim =
        |it: &Step| matches!(it, Step::Apply(Object::NetworkPolicy | Object::StatefulSet));
    if is_due && let Some(position) = steps.iter().position(needs_claim) {
        steps.insert(position, Step::CreateVolume);
    }
    steps
}

/// Whether the brokers run without this object if Kubernetes refuses it. `is_unused_policy`: it is a new
/// `NetworkPolicy` that selects no pod. Without one that is turned on, the brokers would be open to every pod.
pub fn is_optional(object: Object, is_unused_policy: bool) -> bool {
    object == Object::PodDisruptionBudget || object == Object::NetworkPolicy && is_unused_policy
}

/// Only the budget is reported, because nobody misses a network policy that is turned off.
pub(crate) fn refused_budget(observed: &Observation) -> Option<&String> {
    observed.objects.compared.iter().find_map(|it| match it {
        (Object::PodDisruptionBudget, Presence::Refused { why }) => Some(why),
        _ => None,
    })
}

/// A plan that runs these steps, with a message that says what they do to which objects.
pub fn apply(steps: Vec<Step>) -> Plan {
    let mut changes: Vec<_> = steps.iter().filter_map(change).collect();
    changes.dedup();
    let clauses: Vec<String> = changes
        .chunk_by(|one, next| one.0 == next.0)
        .map(|alike| {
            let objects: Vec<&str> = alike.iter().map(|it| it.1).collect();
            format!("{} the {}", alike[0].0, objects.join(", "))
        })
        .collect();
    Plan::act_all(steps, Reason::Applying, clauses.join(", and "))
}

/// Returns what a step does, and to what.
const fn change(step: &Step) -> Option<(&'static str, &'static str)> {
    Some(match step {
        Step::Apply(object) => ("writing", object.kind()),
        Step::DeleteObject { object, .. } => ("deleting", object.kind()),
        Step::AddFinalizer => ("adding", "finalizer"),
        Step::AdoptVolume { .. } => ("adopting", "volume claims"),
        Step::CreateVolume => ("creating", "volume claim"),
        Step::DeleteVolume { .. } => ("deleting", "volume claim"),
        _ => return None,
    })
}

/// Names the objects that these steps write, for messages.
pub fn names(steps: &[Step]) -> String {
    let mut names: Vec<String> = steps.iter().filter_map(name).collect();
    // Each broker may have an external Service.
    names.dedup();
    names.join(", ")
}

fn name(step: &Step) -> Option<String> {
    match step {
        Step::Apply(object) => Some(object.kind().to_owned()),
        Step::DeleteObject { object, .. } => Some(format!("the deletion of the {}", object.kind())),
        Step::AddFinalizer => Some("the finalizer".to_owned()),
        Step::AdoptVolume { .. } => Some("the adoption of volume claims".to_owned()),
        Step::CreateVolume => Some("the volume claim".to_owned()),
        Step::DeleteVolume { .. } => Some("the deletion of the volume claim".to_owned()),
        _ => None,
    }
}

/// Creates or deletes the Job that asks the image of a new cluster for its version. It needs no finalizer,
/// because it holds no data.
pub(crate) fn write_version_job(observed: &Observation) -> Option<Step> {
    let presence = observed.objects.presence(Object::ImageCheckJob)?;
    write(Object::ImageCheckJob, presence).filter(|_| !observed.spec.paused)
}

fn write(object: Object, presence: &Presence) -> Option<Step> {
    match presence {
        Presence::Missing | Presence::Drifted => Some(Step::Apply(object)),
        Presence::Surplus { uid } => Some(Step::DeleteObject {
            object,
            uid: uid.clone(),
        }),
        _ => None,
    }
}

fn blocking_object(observed: &Observation) -> Option<Cause> {
    observed
        .objects
        .compared
        .iter()
        .find_map(|(object, presence)| {
            let kind = object.kind();
            let (reason, message) = match presence {
                Presence::Foreign { owner } => return Some(name_collision(observed, kind, owner)),
                // The `Monitored` condition reports an unreadable `ServiceMonitor`.
                Presence::Unknown { .. } if *object == Object::ServiceMonitor => return None,
                Presence::Unknown { why } => (Reason::Unreadable, format!("{kind}: {why}")),
                Presence::Deleting => (Reason::WaitingForDeletion, deleting(observed, *object)),
                _ => return None,
            };
            Some(Cause {
                reason,
                on: Some(kind.to_owned()),
                message,
            })
        })
}

fn deleting(observed: &Observation, object: Object) -> String {
    let message = format!("{} is still being deleted", object.kind());
    match &observed.objects.stateful_set {
        Some(set) if object == Object::StatefulSet && !set.foreign_finalizers.is_empty() => {
            format!(
                "{message}, and replaces no pod meanwhile; finalizers keep it: {}; check the controllers that added them",
                set.foreign_finalizers.join(", ")
            )
        }
        _ => message,
    }
}

/// Reports all name collisions at once: after a restore from a backup, every object lacks an owner.
fn name_collision(observed: &Observation, kind: &str, owner: &str) -> Cause {
    let is_foreign = |(_, presence): &&(_, Presence)| matches!(presence, Presence::Foreign { .. });
    let foreign = observed.objects.compared.iter().filter(is_foreign);
    let mut kinds: Vec<&str> = foreign.map(|(object, _)| object.kind()).collect();
    kinds.dedup();
    let (on, message) = if kinds.len() > 1 {
        let kinds = kinds.join(", ");
        let message = format!(
            "{kinds} with the required names exist and do not belong to this cluster; after a restore, see docs/protect/restore.md#restore-kubernetes-objects; otherwise give this cluster another name, or remove them, which breaks whatever uses them"
        );
        (kinds, message)
    } else {
        let message = format!(
            "{kind} with the required name exists and belongs to {owner}; give this cluster another name, or remove that object, which breaks whatever uses it"
        );
        (kind.to_owned(), message)
    };
    Cause {
        reason: Reason::NameCollision,
        on: Some(on),
        message,
    }
}

/// Volumes are checked before the StatefulSet is created, because its controller would start brokers on
/// any claim that it finds.
fn blocking_volume(observed: &Observation) -> Option<Cause> {
    if observed.objects.stateful_set.is_some() {
        return None;
    }
    deleting_volume(observed).or_else(|| foreign_volume(observed))
}

/// A pod never starts on a terminating claim. A broker that already runs on one is not affected.
fn deleting_volume(observed: &Observation) -> Option<Cause> {
    let stopped = observed.brokers.iter().filter(|it| !it.has_live_pod());
    let claim = stopped
        .filter_map(|broker| broker.claim.as_ref())
        .find(|claim| claim.deleting)?;
    Some(Cause {
        reason: Reason::WaitingForDeletion,
        on: Some(claim.name.clone()),
        message: format!("volume claim {} is still being deleted", claim.name),
    })
}

/// A claim that has the expected name but not this cluster's uid may hold another cluster's records.
fn foreign_volume(observed: &Observation) -> Option<Cause> {
    let names = Claim::names(foreign_volumes(observed)).filter(|_| !observed.spec.adopt_volumes)?;
    let advice = if foreign_volumes(observed).any(|claim| claim.bound || claim.volume.is_some()) {
        ADOPT_OR_DELETE
    } else {
        "they have no volume yet: adopt them with the annotation rivven.io/adopt-volumes: \"true\", or delete them to get new claims with the settings of spec.storage"
    };
    let message =
        format!("volume claims {names} exist and are not marked as this cluster's; {advice}");
    Some(Cause {
        reason: Reason::StaleVolume,
        on: Some(names),
        message,
    })
}

fn foreign_volumes(observed: &Observation) -> impl Iterator<Item = &Claim> {
    observed.claims().filter(|claim| !claim.ours)
}

/// The claims that a person has put in place of the StatefulSet's own, as from a snapshot. A scale-out checks
/// those of the brokers that it adds.
fn replaced_volumes(observed: &Observation) -> impl Iterator<Item = &Claim> {
    let set = observed.objects.stateful_set.as_ref();
    let is_in_set = move |broker: &&Broker| {
        set.is_some_and(|set| set.replicas == 0 || broker.ordinal < set.replicas)
    };
    let claims = observed
        .desired_brokers()
        .filter(is_in_set)
        .flat_map(|it| &it.claim);
    claims.filter(|claim| !claim.ours && !claim.deleting)
}

/// Describes the claims that brokers use, although the operator may not manage them.
pub(crate) fn unadopted_volumes(observed: &Observation) -> Option<String> {
    let names = Claim::names(replaced_volumes(observed))?;
    (!observed.spec.adopt_volumes)
        .then(|| format!("volume claims {names} are not marked as this cluster's, and do not grow"))
}

pub(crate) fn awaited_certificate(observed: &Observation) -> Option<Cause> {
    let why = observed.security.certificate.as_ref()?.awaited.as_ref()?;
    let message = format!("waiting for the brokers' certificate: {why}");
    Some(Cause::new(Reason::CertificateNotIssued, message))
}

/// A broker that starts before its certificate is issued hangs, because the Secret that its pod mounts
/// does not exist.
fn without_certificate(mut steps: Vec<Step>, cause: Cause) -> Plan {
    steps.retain(|step| !matches!(step, Step::Apply(Object::ConfigMap | Object::StatefulSet)));
    if steps.is_empty() {
        Plan::blocked_by(cause)
    } else {
        apply(steps)
    }
}

/// Updates the stale objects: they match the spec, but other contents are out of date. The phase does
/// not change, because all topics wait while a cluster is not Ready.
pub(crate) fn quiet_updates(observed: &Observation) -> Vec<Step> {
    let behind = observed
        .objects
        .compared
        .iter()
        .filter(|(_, presence)| *presence == Presence::Stale);
    behind.map(|(object, _)| Step::Apply(*object)).collect()
}

/// Whether brokers may change in the same reconcile as these steps. Brokers must wait while an object
/// that they need is out of date, because a pod restarts with the live template.
///
/// External access blocks nothing: a quota that refuses a load balancer must not keep a full disk from
/// growing. Every object is checked, because one that waits for its certificate differs but has no step.
pub(crate) fn leave_brokers_alone(observed: &Observation, steps: &[Step]) -> bool {
    let differs = |presence: &Presence| matches!(presence, Presence::Missing | Presence::Drifted);
    let is_ready =
        |(object, presence): &(Object, Presence)| object.is_external_access() || !differs(presence);
    steps.iter().all(Step::is_external_access) && observed.objects.compared.iter().all(is_ready)
}

/// Whether the StatefulSet is being replaced. Its brokers keep running without it, or were stopped so
/// that their volumes can grow.
pub(crate) fn is_stateful_set_replaced(observed: &Observation) -> bool {
    let stays = observed.desired_brokers().any(Broker::has_live_pod);
    observed.has_served()
        && observed.objects.lasting_set().is_none()
        && (observed.is_stopped_to_grow() || stays)
}
