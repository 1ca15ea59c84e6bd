//! The steps of a connect.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::batch::v1::Job;
use kube::api::PropagationPolicy;
use rivven_fsm::connect::{Connector, NewTopic, Object, Step, Topics, is_job};
use rivven_fsm::facts::Cluster;
use rivven_fsm::reconcile::JobStep;
use rivven_fsm::text::count;

use super::observe::ConnectView;
use super::render::translate::start_time;
use crate::api::RivvenConnect;
use crate::api::connectors::{SinkConnector, StartOffset};
use crate::broker::{BrokerAddress, Brokers, Start, commit_start_offsets};
use crate::k8s::key::ObjectKey;
use crate::k8s::secret::Texts;
use crate::k8s::write::apply::{delete_owned, random_hex};
use crate::k8s::write::error::{StepError, StepResult};
use crate::k8s::write::executor::Executor;
use crate::memory::{Memory, Rejection};
use crate::names;
use crate::reconcile::Context;
use crate::shared::sinks::subscription;
use crate::shared::{connect_topics, packs};

/// Runs one step of a connect, and returns a description of the result.
pub(super) async fn step(
    ctx: &Context,
    connect: &RivvenConnect,
    view: &ConnectView,
    step: &Step,
) -> StepResult {
    let (executor, observer) = (&ctx.executor, &ctx.observer);
    let (brokers, key) = (&observer.brokers, ObjectKey::of(connect));
    match step {
        Step::AddFinalizer
        | Step::Apply(_)
        | Step::RecordPacks
        | Step::ValidateConnectors
        | Step::Job(_) => executor.ensure_leader()?,
        _ => executor.ensure_sole_leader().await?,
    }
    match step {
        Step::AddFinalizer => executor.set_finalizer(connect, true).await,
        Step::RemoveFinalizer => executor.set_finalizer(connect, false).await,
        Step::CreateTopic { topic, assignments } => {
            let outcome = create_topic(executor, view, brokers, topic, assignments).await;
            match (&view.observation.spec.cluster, outcome) {
                // A rejected topic blocks only the connectors that need it.
                (Cluster::Ready { uid, .. }, Err(error)) if error.is_refusal() => {
                    record_rejected_topic(&executor.memory, uid, topic, error.to_string());
                    Err(error.into_remembered_rejection())
                }
                (_, outcome) => outcome,
            }
        }
        Step::CommitStartOffsets { sinks } => start_sinks(view, brokers, sinks).await,
        Step::Apply(object) => apply_connect(executor, view, *object).await,
        Step::DeleteWorker { index, uid } => {
            // Foreground deletion keeps the worker's connectors visible until its pods are gone.
            let policy = Some(PropagationPolicy::Foreground);
            let name = names::worker(key.name, *index);
            if is_job(*index) {
                executor
                    .delete::<Job>(key.namespace, &name, uid, policy)
                    .await?;
            } else {
                executor
                    .delete::<Deployment>(key.namespace, &name, uid, policy)
                    .await?;
            }
            Ok(format!("{} {name} deleted", Object::Worker(*index).kind()))
        }
        Step::DeleteObject { object, uid } => {
            delete_owned(executor, view.rendered.objects.live.get(object), uid).await
        }
        Step::RecordPacks => {
            packs::record(executor, &observer.caches, &view.rendered.in_force).await
        }
        Step::ValidateConnectors => {
            executor
                .write(view.validation_job.as_ref(), None, None)
                .await
        }
        Step::Job(step) => {
            let done = executor.end_job(key.namespace, step).await?;
            Ok(match step {
                JobStep::DeleteJob { job, .. } if *job == names::connect_validation(key.name) => {
                    format!("Job {job} deleted")
                }
                _ => done,
            })
        }
    }
}

async fn apply_connect(executor: &Executor, view: &ConnectView, object: Object) -> StepResult {
    let secret = match object {
        Object::Secret(index) => Some(secret_data(view, index)?),
        _ => None,
    };
    let (desired, live) = (
        view.rendered.objects.desired.get(&object),
        view.rendered.objects.live.get(&object),
    );
    executor.write(desired, live, secret).await
}

/// Returns the data of a worker's Secret: its variables, and the existing salt or a new one.
fn secret_data(view: &ConnectView, index: u32) -> Result<Texts, StepError> {
    let Some(secret) = view.rendered.objects.secrets.get(&index) else {
        return Err(StepError::Internal(format!(
            "worker {index} has no variables"
        )));
    };
    let salt = match secret
        .salt
        .as_ref()
        .and_then(|salt| String::from_utf8(salt.clone()).ok())
    {
        Some(salt) => salt,
        None => random_hex()?,
    };
    let mut data = secret.variables.clone();
    data.insert(names::SALT_KEY.to_owned(), salt);
    Ok(data)
}

/// Creates a topic that a connector needs. Succeeds if the topic already exists.
async fn create_topic(
    executor: &Executor,
    view: &ConnectView,
    brokers: &Brokers,
    topic: &NewTopic,
    assignments: &[Vec<u32>],
) -> StepResult {
    let Some((address, container_id)) = &view.admin.broker else {
        return Err(StepError::conflict("no broker runs any more"));
    };
    // The record comes first, because after a crash nothing would show who has created the topic. So the broker
    // must confirm that the topic is missing. The retry of a rejected topic writes nothing.
    let record = |at| connect_topics::record(executor, &view.rendered.in_force, &topic.topic, at);
    let is_first_attempt = matches!(&view.observation.spec.topics, Topics::Known { missing, .. } if missing.contains(topic));
    if is_first_attempt {
        let (replicates, token) = (!assignments.is_empty(), view.admin.token.as_ref());
        let found =
            brokers.describe_topic(address, container_id, &topic.topic, replicates, true, token);
        if found.await?.is_some() {
            return Ok(format!("topic {} exists", topic.topic));
        }
        record(Some(view.observation.meta.now)).await?;
    }
    let outcome = if assignments.is_empty() {
        brokers
            .create_topic(address, container_id, &topic.topic, topic.partitions)
            .await
    } else {
        let Some(token) = &view.admin.token else {
            return Err(StepError::conflict(
                "the token of the brokers' admin API is not known",
            ));
        };
        let node =
            |ordinal: &u32| names::pod(&view.rendered.in_force.spec.cluster_ref.name, *ordinal);
        let nodes: Vec<Vec<String>> = assignments
            .iter()
            .map(|replicas| replicas.iter().map(node).collect())
            .collect();
        brokers
            .create_replicated_topic(address, token, &topic.topic, &BTreeMap::new(), &nodes)
            .await
    };
    if is_first_attempt
        && outcome
            .as_ref()
            .is_err_and(|it| it.is_refusal() || it.is_already_exists())
    {
        record(None).await?;
    }
    match outcome {
        Ok(()) => Ok(format!(
            "topic {} created with {}",
            topic.topic,
            count(topic.partitions, "partition")
        )),
        Err(error) if error.is_already_exists() => Ok(format!("topic {} exists", topic.topic)),
        Err(error) => Err(error.into()),
    }
}

fn record_rejected_topic(memory: &Memory, cluster: &str, topic: &NewTopic, why: String) {
    memory.update(cluster, |state| {
        let rejected = &mut state.rejected_topics;
        rejected.retain(|_, rejection| !rejection.is_expired());
        rejected.insert(topic.clone(), Rejection::new(why));
    });
}

async fn start_sinks(view: &ConnectView, brokers: &Brokers, sinks: &[Connector]) -> StepResult {
    let Some(broker) = &view.admin.broker else {
        return Err(StepError::conflict("no broker runs any more"));
    };
    let connect = &view.rendered.in_force;
    let (mut count, mut refusals) = (0, Vec::new());
    for id in sinks {
        let sink = connect.spec.sinks.iter().find(|sink| sink.name == id.name);
        let (Some(sink), Some(topics)) = (sink, view.rendered.reads.get(id)) else {
            continue;
        };
        let group = &sink.consumer_group;
        let is_latest = sink.start_offset == Some(StartOffset::Latest);
        let needs_offsets = is_latest && view.rendered.starts.needs_offsets(group);
        let has_own_time =
            view.rendered.starts.of_worker(subscription(sink)) > view.observation.created;
        let topics = if needs_offsets || (is_latest && has_own_time) {
            &current_topics(view, brokers, broker, sink).await?
        } else {
            topics
        };
        let start = |topic: &str, committed| match (sink.start_offset, start_time(sink)) {
            (_, Ok(Some(time))) => Start::At(time.timestamp_millis()),
            (Some(StartOffset::Latest), _) => {
                let since = view.rendered.starts.of_topic(group, topic, committed);
                since.map_or(Start::Latest, |it| Start::At(it.timestamp_millis()))
            }
            _ => Start::Earliest,
        };
        match commit_start_offsets(brokers, broker, group, topics, start).await {
            Ok(committed) => count += committed,
            // It must not block other connectors. The worker then applies `startOffset` itself.
            Err(error) if error.is_refusal() && !needs_offsets => {
                refusals.push(format!("; none for {id}: {error}"));
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(format!(
        "{count} start offsets committed{}",
        refusals.concat()
    ))
}

/// Lists the topics of a sink again, because the cached listing may be older than the time of its patterns.
async fn current_topics(
    view: &ConnectView,
    brokers: &Brokers,
    (address, container_id): &(BrokerAddress, String),
    sink: &SinkConnector,
) -> Result<Vec<String>, StepError> {
    brokers.invalidate([address].into_iter()).await;
    let listing = brokers.topics(address, container_id, false, view.admin.token.as_ref());
    let mut topics = Vec::new();
    for topic in listing.await?.names() {
        tokio::task::coop::consume_budget().await;
        if subscription(sink).reads(&topic) {
            topics.push(topic);
        }
    }
    Ok(topics)
}
