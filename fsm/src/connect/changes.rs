//! What has to be written for a connect: first topics, then start offsets, then shared objects,
//! then the workers that lose connectors, and last the workers that receive them.

use super::connector::Role;
use super::observation::{Object, SpecObservation, Worker};
use super::placement::is_job;
use super::step::Step;
use super::topics::NewTopic;
use crate::facts::Presence;
use crate::facts::placement::{assign, first_broker};

/// A step, and what the message says that it does.
pub(crate) type Change = (Step, String);

pub(crate) fn changes(observed: &SpecObservation, missing: &[NewTopic]) -> Vec<Change> {
    let topics = missing.iter().map(|topic| {
        (
            create_topic(observed, topic),
            format!("creating topic {}", topic.topic),
        )
    });
    let due = to_apply(observed);
    let shared = due
        .iter()
        .filter(|object| !matches!(object, Object::Worker(_)));
    let shared = shared.map(|object| {
        (
            Step::Apply(*object),
            format!("writing the {}", object.kind()),
        )
    });
    let leftovers = observed.leftovers.iter().map(|(object, uid)| {
        (
            Step::DeleteObject {
                object: *object,
                uid: uid.clone(),
            },
            format!("deleting the {}", object.kind()),
        )
    });
    let stopping = observed
        .workers
        .iter()
        .filter(|worker| has_to_go(observed, worker, &due));
    let stopping = stopping.filter_map(|worker| {
        Some((
            Step::delete(worker)?,
            format!("stopping worker {}", worker.index),
        ))
    });
    let starting: Vec<Change> = due
        .iter()
        .filter_map(|object| start(observed, *object))
        .collect();
    // Commit before any worker starts, not only the sink's: a source may publish records at once.
    let offsets = start_offsets(observed)
        .filter(|_| due.contains(&Object::ConfigMap) || !starting.is_empty());
    topics
        .chain(offsets)
        .chain(shared)
        .chain(leftovers)
        .chain(stopping)
        .chain(starting)
        .collect()
}

/// Skips clusters that replicate, because there only a partition's leader knows its offsets.
fn start_offsets(observed: &SpecObservation) -> Option<Change> {
    let placed = observed.placement.runs.values().flatten();
    let sinks: Vec<_> = placed.filter(|id| id.role == Role::Sink).cloned().collect();
    let does = "setting the offsets at which new sinks start";
    (observed.cluster.is_standalone() && !sinks.is_empty())
        .then(|| (Step::CommitStartOffsets { sinks }, does.into()))
}

/// A stale ConfigMap is written before all other changes, unless it has to wait for the start offsets.
fn to_apply(observed: &SpecObservation) -> Vec<Object> {
    let is_due = |(object, presence): &&(Object, Presence)| match presence {
        Presence::Missing | Presence::Drifted => true,
        Presence::Stale => *object == Object::ConfigMap && observed.rollout.needs_offsets,
        _ => false,
    };
    observed
        .objects
        .iter()
        .filter(is_due)
        .map(|(object, _)| *object)
        .collect()
}

/// A worker without connectors is deleted. So is an outdated Job, because a Job cannot be changed. Its
/// replacement is created afterwards.
fn has_to_go(observed: &SpecObservation, worker: &Worker, due: &[Object]) -> bool {
    let is_outdated_job = is_job(worker.index) && due.contains(&Object::Worker(worker.index));
    is_outdated_job || !observed.placement.runs.contains_key(&worker.index)
}

fn start(observed: &SpecObservation, object: Object) -> Option<Change> {
    let Object::Worker(index) = object else {
        return None;
    };
    let is_missing = observed.presence(object) == Some(&Presence::Missing);
    // The worker's Deployment was deleted, and its pod is still stopping. A new Deployment would not
    // wait for that pod, and the connectors would run twice.
    let still_runs = is_missing
        && observed
            .worker(index)
            .is_some_and(|worker| !worker.pods.is_empty());
    if still_runs || (is_job(index) && !is_missing) {
        return None;
    }
    let does = if is_missing { "starting" } else { "updating" };
    Some((Step::Apply(object), format!("{does} worker {index}")))
}

pub(crate) fn create_topic(observed: &SpecObservation, topic: &NewTopic) -> Step {
    let assignments = match observed.cluster.replicating_brokers() {
        Some(brokers) => assign(
            topic.partitions,
            topic.replication.min(brokers),
            brokers,
            first_broker(&topic.topic),
        ),
        None => Vec::new(),
    };
    Step::CreateTopic {
        topic: topic.clone(),
        assignments,
    }
}

/// Whether workers are added or removed, or a connector moves between them.
pub(crate) fn is_scaling(observed: &SpecObservation) -> bool {
    let runs = &observed.placement.runs;
    let is_surplus = |worker: &Worker| worker.exists() && !runs.contains_key(&worker.index);
    let is_missing = |index: &u32| !observed.worker(*index).is_some_and(Worker::exists);
    observed.workers.iter().any(is_surplus)
        || runs.keys().any(is_missing)
        || !observed.placement.waiting.is_empty()
}
