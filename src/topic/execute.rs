//! Executes the steps of a topic.

use kube::ResourceExt;
use rivven_fsm::retention::Millis;
use rivven_fsm::status::Reason;
use rivven_fsm::text::count;
use rivven_fsm::topic::{NextOwner, Step};
use serde_json::json;
use tokio::time::Instant;

use super::observe::TopicView;
use super::{leftovers, retention};
use crate::annotations::{self, Annotations};
use crate::api::RivvenTopic;
use crate::broker::{self, BrokerAddress, Brokers};
use crate::k8s::write::error::{StepError, StepResult};
use crate::k8s::write::executor::Executor;
use crate::names;
use crate::reconcile::Context;
use crate::shared::canary;
use crate::shared::topic_spec::is_adopted;

/// Runs one step and returns a message that describes what was done.
pub(super) async fn step(
    ctx: &Context,
    topic: &mut RivvenTopic,
    view: &TopicView,
    step: &Step,
) -> StepResult {
    match step {
        Step::DeleteTopic => Box::pin(ensure_safe_to_free_space(ctx, topic)).await?,
        Step::RemoveFinalizer { reason } if view.observation.owners.next_owner.is_none() => {
            Box::pin(retention::release(ctx, topic, *reason == Reason::TopicKept)).await?;
        }
        _ => {}
    }
    let (executor, brokers) = (&ctx.executor, &ctx.observer.brokers);
    match step {
        Step::Claim { .. } => executor.ensure_leader()?,
        _ => executor.ensure_sole_leader().await?,
    }
    let name = &view.observation.requested.topic;
    match step {
        Step::RemoveFinalizer { reason } => executor
            .set_finalizer(topic, false)
            .await
            .map(|removed| format!("{removed}: {}", reason.meaning().trim())),
        Step::Claim { cluster_uid } => {
            let absent_at = match &view.admin.broker {
                Some((address, _)) if !view.observation.exists() => {
                    brokers.listed_time(address).await
                }
                _ => None,
            };
            claim_topic(
                executor,
                topic,
                cluster_uid,
                absent_at,
                view.has_old_records,
            )
            .await?;
            Ok(format!("topic {name} marked as owned by this object"))
        }
        Step::AdoptRecords => {
            adopt_records(executor, topic).await?;
            Ok(format!(
                "topic {name} adopted with the records that it already had, because nobody has deleted those"
            ))
        }
        Step::KeepLimits => {
            Box::pin(retention::release(ctx, topic, true)).await?;
            Ok(format!("the cluster keeps the last limits of topic {name}"))
        }
        Step::HandOver { to } => {
            hand_over(ctx, topic, to).await?;
            Ok(format!(
                "topic {name} marked as owned by RivvenTopic {}",
                to.name
            ))
        }
        Step::Create { .. }
        | Step::Empty { .. }
        | Step::Grow { .. }
        | Step::Configure { .. }
        | Step::DeleteTopic => broker_step(executor, topic, view, brokers, step).await,
    }
}

async fn broker_step(
    executor: &Executor,
    topic: &mut RivvenTopic,
    view: &TopicView,
    brokers: &Brokers,
    step: &Step,
) -> StepResult {
    let name = &view.observation.requested.topic;
    let Some((address, container_id)) = &view.admin.broker else {
        return Err(StepError::Internal(
            "a step for a broker was decided without a broker".to_owned(),
        ));
    };
    match step {
        Step::Create {
            partitions,
            assignments,
            is_first_creation,
        } => {
            let began = Instant::now();
            let created = if assignments.is_empty() {
                brokers
                    .create_topic(address, container_id, name, *partitions)
                    .await
            } else {
                create_replicated(brokers, topic, view, address, assignments).await
            };
            let Err(error) = created else {
                // Record the time only if we created it: another creator's records must stay.
                if let Some(token) = view
                    .admin
                    .token
                    .as_ref()
                    .filter(|_| *is_first_creation && assignments.is_empty())
                    && let topic_of = (name.as_str(), *partitions)
                    && let Some(at) = brokers
                        .creation_time(address, container_id, topic_of, token, began)
                        .await
                {
                    executor
                        .annotate(topic, annotations::TOPIC_MADE_AT, &at)
                        .await?;
                }
                return Ok(format!(
                    "topic {name} created with {}",
                    count(partitions, "partition")
                ));
            };
            if error.took_no_effect() {
                // Any topic of this name, now or later, is not ours, so it must not stay claimed.
                release_claim(executor, topic).await?;
            }
            // Another client may have created it since it was observed.
            Err(if error.is_already_exists() {
                StepError::conflict(error.to_string())
            } else {
                error.into()
            })
        }
        Step::Empty { offsets } => {
            brokers
                .delete_records(address, container_id, name, offsets)
                .await?;
            Ok(format!("records left by a previous topic {name} deleted"))
        }
        Step::Grow { partitions } => {
            if let Some(first) = leftovers::creation(topic).first_added(&view.observation.reported)
            {
                executor
                    .annotate(topic, annotations::TOPIC_GROWN_FROM, &first)
                    .await?;
            }
            brokers
                .grow_topic(address, container_id, name, *partitions)
                .await?;
            Ok(format!("topic {name} grown to {partitions} partitions"))
        }
        Step::Configure { entries } => {
            brokers
                .alter_topic(address, container_id, name, entries)
                .await?;
            let keys: Vec<&str> = entries.keys().map(String::as_str).collect();
            Ok(format!(
                "configuration of topic {name} altered: {}",
                keys.join(", ")
            ))
        }
        _ => match delete(brokers, view, address, container_id).await {
            Ok(done) => Ok(done),
            Err(error) if error.is_not_found() => Ok(format!("topic {name} was already deleted")),
            Err(error) => Err(error.into()),
        },
    }
}

/// A standalone broker keeps the files of a deleted topic, where retention cannot reach them. So the
/// records are deleted first.
async fn delete(
    brokers: &Brokers,
    view: &TopicView,
    address: &BrokerAddress,
    container_id: &str,
) -> Result<String, broker::Error> {
    let name = &view.observation.requested.topic;
    if view.observation.cluster.replicating_brokers().is_some() {
        brokers.delete_topic(address, container_id, name).await?;
        return Ok(format!("topic {name} deleted"));
    }
    brokers.empty_topic(address, container_id, name).await?;
    brokers.delete_topic(address, container_id, name).await?;
    Ok(format!(
        "topic {name} deleted with its records; the last segment of each partition stays on the disk"
    ))
}

/// Closes the race with a disk that has just filled. Without the proxy's protection, the broker would
/// accept records again once a deletion has made room, and lose them.
async fn ensure_safe_to_free_space(ctx: &Context, topic: &RivvenTopic) -> Result<(), StepError> {
    let (namespace, name) = topic.target();
    let found = ctx.observer.caches.clusters.get(namespace, name);
    match found.as_ref().and_then(|it| it.0.as_ref().ok()) {
        Some(cluster) => canary::write(ctx, cluster).await,
        None => Ok(()),
    }
}

/// Adds the ownership annotation and the finalizer in one write. `absent_at` is the broker's time, if the
/// topic has yet to be created.
async fn claim_topic(
    executor: &Executor,
    topic: &mut RivvenTopic,
    cluster_uid: &str,
    absent_at: Option<Millis>,
    has_old_records: bool,
) -> Result<(), StepError> {
    let mut annotations = annotations::TOPIC_MARK.patch(Some(cluster_uid));
    if topic
        .annotations()
        .load(annotations::TOPIC_MARK)
        .is_none_or(|owned_on_cluster| owned_on_cluster != cluster_uid)
    {
        for key in leftovers::ANNOTATIONS {
            annotations.set_text(key, None);
        }
        if let Some(at) = absent_at {
            annotations.store(annotations::TOPIC_CLAIMED_AT, &at);
        }
        annotations.store_any(annotations::TOPIC_ADOPTED, has_old_records.then_some(&true));
    }
    executor.add_finalizer(topic, annotations).await
}

/// Without the times of its creation, the topic is not searched for older records again.
async fn adopt_records(executor: &Executor, topic: &mut RivvenTopic) -> Result<(), StepError> {
    let mut annotations = json!({});
    for key in leftovers::ANNOTATIONS {
        annotations.set_text(key, None);
    }
    annotations.store(annotations::TOPIC_ADOPTED, &true);
    let metadata =
        json!({ "resourceVersion": topic.resource_version(), "annotations": annotations });
    executor.write_metadata(topic, metadata).await
}

/// Copies the ownership annotations to the successor.
async fn hand_over(ctx: &Context, topic: &RivvenTopic, to: &NextOwner) -> Result<(), StepError> {
    let caches = &ctx.observer.caches;
    let successor = caches
        .topics
        .get(&topic.namespace().unwrap_or_default(), &to.name);
    let Some(mut successor) = successor.and_then(|it| it.at_least_outline()) else {
        return Err(StepError::conflict("the successor is gone"));
    };
    let mut annotations = json!({});
    for key in leftovers::ANNOTATIONS
        .into_iter()
        .chain([annotations::TOPIC_MARK.key])
    {
        annotations.set_text(key, topic.annotations().text(key).cloned());
    }
    // The records were kept by this object's own settings, which the successor may lack.
    let config = &topic.spec.config;
    let (namespace, cluster) = topic.target();
    let was_adopted = caches.is_cluster(namespace, cluster, |it| is_adopted(topic, it));
    if was_adopted || config.retention_ms.is_some() || config.is_compacted() {
        annotations.store(annotations::TOPIC_ADOPTED, &true);
    }
    // With the version, the successor's own reconcile cannot record a newer state without the ownership.
    let version = successor.resource_version();
    let metadata = json!({ "uid": to.uid, "resourceVersion": version, "annotations": annotations });
    ctx.executor.write_metadata(&mut successor, metadata).await
}

/// Removes the ownership annotation.
async fn release_claim(executor: &Executor, topic: &mut RivvenTopic) -> Result<(), StepError> {
    let uid = topic.uid();
    executor
        .write_metadata(
            topic,
            json!({ "uid": uid, "annotations": annotations::TOPIC_MARK.patch(None) }),
        )
        .await
}

async fn create_replicated(
    brokers: &Brokers,
    topic: &RivvenTopic,
    view: &TopicView,
    address: &BrokerAddress,
    assignments: &[Vec<u32>],
) -> Result<(), broker::Error> {
    let Some(token) = &view.admin.token else {
        return Err(broker::Error::Unreachable(
            "the token of the brokers' admin API is not known".to_owned(),
        ));
    };
    let requested = &view.observation.requested;
    let node = |ordinal: &u32| names::pod(&topic.spec.cluster_ref.name, *ordinal);
    let nodes: Vec<Vec<String>> = assignments
        .iter()
        .map(|replicas| replicas.iter().map(node).collect())
        .collect();
    brokers
        .create_replicated_topic(address, token, &requested.topic, &requested.config, &nodes)
        .await
}
