//! The topics of a cluster: listing and describing them, and changing them.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::json;
use tokio::time::Instant;

use super::controller::propose;
use crate::broker::cache::brokers::Brokers;
use crate::broker::cache::listing::Listing;
use crate::broker::calls::access::BrokerAddress;
use crate::broker::error::Error;
use crate::broker::http::admin::{self, Dashboard, TopicEntry};
use crate::broker::remembered::{Cached, of};
use crate::broker::requests::descriptions::{
    DescribeConfigs, DescribeTopic, DescribeTopics, ListTopics, TopicState,
};
use crate::broker::requests::topic_changes::{AlterTopic, CreateTopic, DeleteTopic, GrowTopic};
use crate::broker::token::Token;
use crate::broker::topic_config::{
    DEFAULT_RETENTION_MS, DEFAULT_SEGMENT_BYTES, MIN_INSYNC_REPLICAS,
};

impl Brokers {
    /// Returns the shared topic listing. A standalone broker reports less without the `token`.
    pub async fn topics(
        &self,
        address: &BrokerAddress,
        container_id: &str,
        replicates: bool,
        token: Option<&Token>,
    ) -> Result<Arc<Listing>, Error> {
        let known = self.known(address);
        let mut slot = known.topics.lock().await;
        let failures = match of(slot.as_ref(), container_id) {
            Some(cached) if cached.is_valid() => return cached.answer.clone(),
            Some(cached) => cached.failures,
            None => 0,
        };
        let listing = if replicates {
            list_replicated(self, address, container_id).await
        } else {
            list_standalone(self, address, container_id, token).await
        };
        let cached = match listing {
            Ok(listing) if !listing.has_dashboard_error() => {
                Cached::answer(container_id, Ok(Arc::new(listing)), self.shared.listing_ttl)
            }
            // Names suffice for topics, but no record expires until the dashboard answers.
            failed => Cached::failure(container_id, failed.map(Arc::new), failures),
        };
        slot.insert(cached).answer.clone()
    }

    /// Returns a topic's state, or `None` if it does not exist. Uses the listing, unless the topic
    /// was created or changed since.
    ///
    /// `tried` means that the operator may have created it. Otherwise a stale listing without the
    /// topic suffices: if somebody else has created it since, the broker rejects the creation.
    pub async fn describe_topic(
        &self,
        address: &BrokerAddress,
        container_id: &str,
        topic: &str,
        replicates: bool,
        tried: bool,
        token: Option<&Token>,
    ) -> Result<Option<Arc<TopicState>>, Error> {
        let listing = self
            .topics(address, container_id, replicates, token)
            .await?;
        if !tried && !listing.contains(topic) {
            return Ok(None);
        }
        if let Some(state) = listing.state(topic) {
            return Ok(Some(state));
        }
        let state = self
            .call(address, container_id, &DescribeTopic { topic, replicates })
            .await?;
        Ok(listing.update(topic, state))
    }

    /// Creates a topic.
    pub async fn create_topic(
        &self,
        address: &BrokerAddress,
        container_id: &str,
        topic: &str,
        partitions: u32,
    ) -> Result<(), Error> {
        let outcome = self
            .call(address, container_id, &CreateTopic { topic, partitions })
            .await;
        created(self, address, topic, &outcome).await;
        outcome
    }

    /// Creates a topic with its configuration. `assignments` lists each partition's replicas by
    /// node id, leader first. Only the controller leader accepts the request.
    pub async fn create_replicated_topic(
        &self,
        address: &BrokerAddress,
        token: &Token,
        topic: &str,
        config: &BTreeMap<String, String>,
        assignments: &[Vec<String>],
    ) -> Result<(), Error> {
        let min_in_sync = config
            .get(MIN_INSYNC_REPLICAS)
            .and_then(|value| value.parse::<u16>().ok());
        let command = json!({ "CreateTopic": {
            "config": {
                "name": topic,
                "partitions": assignments.len(),
                "replication_factor": assignments.first().map_or(0, Vec::len),
                "retention_ms": DEFAULT_RETENTION_MS,
                "segment_bytes": DEFAULT_SEGMENT_BYTES,
                "min_isr": min_in_sync.unwrap_or(1),
                "config": config,
            },
            "partition_assignments": assignments,
        } });
        let outcome = propose(self, "create_topic", address, token, &command).await;
        if outcome.as_ref().is_err_and(Error::is_not_leader) {
            // The cached health, which named this broker as the leader, is stale.
            *self.known(address).health.lock().await = None;
        }
        created(self, address, topic, &outcome).await;
        outcome
    }

    /// Adds partitions up to `partitions`.
    pub async fn grow_topic(
        &self,
        address: &BrokerAddress,
        container_id: &str,
        topic: &str,
        partitions: u32,
    ) -> Result<(), Error> {
        let outcome = self
            .call(address, container_id, &GrowTopic { topic, partitions })
            .await;
        // The new partitions can have records of an earlier topic with this name.
        self.known(address).clean().1.remove(topic);
        changed(self, address, topic).await;
        outcome
    }

    /// Alters the configuration of a topic.
    pub async fn alter_topic(
        &self,
        address: &BrokerAddress,
        container_id: &str,
        topic: &str,
        entries: &BTreeMap<String, String>,
    ) -> Result<(), Error> {
        let outcome = self
            .call(address, container_id, &AlterTopic { topic, entries })
            .await;
        changed(self, address, topic).await;
        outcome
    }

    /// Deletes a topic.
    pub async fn delete_topic(
        &self,
        address: &BrokerAddress,
        container_id: &str,
        topic: &str,
    ) -> Result<(), Error> {
        let outcome = self.call(address, container_id, &DeleteTopic(topic)).await;
        changed(self, address, topic).await;
        outcome
    }
}

async fn list_replicated(
    brokers: &Brokers,
    address: &BrokerAddress,
    container_id: &str,
) -> Result<Listing, Error> {
    let topics = brokers.call(address, container_id, &DescribeTopics).await?;
    Ok(Listing::of(
        topics.into_iter().map(|(name, state)| (name, Some(state))),
    ))
}

async fn list_standalone(
    brokers: &Brokers,
    address: &BrokerAddress,
    container_id: &str,
    token: Option<&Token>,
) -> Result<Listing, Error> {
    let caller = &brokers.shared.caller;
    let dashboard = match token {
        Some(token) => {
            let request = admin::dashboard(caller, address, token);
            caller.timed("dashboard", request).await
        }
        None => Ok(None),
    };
    let Ok(Some(Dashboard {
        topics, timestamp, ..
    })) = dashboard
    else {
        // The broker may have no dashboard, or the token may have changed. Each topic is then described individually.
        let names = brokers.call(address, container_id, &ListTopics).await?;
        let listing = Listing::of(names.into_iter().map(|name| (name, None)));
        return Ok(listing.with_dashboard_error(dashboard.err()));
    };
    let clock = timestamp.map(|time| (time, Instant::now()));
    let names = topics.iter().map(|topic| topic.name.clone()).collect();
    let mut configs = brokers
        .call(address, container_id, &DescribeConfigs(names))
        .await?;
    let listing = Listing::of(topics.into_iter().map(
        |TopicEntry {
             name,
             partitions,
             message_count,
             ..
         }| {
            let state = configs.remove(&name).map(|config| TopicState {
                partitions,
                replication: None,
                in_sync: None,
                records: Some(message_count),
                config,
            });
            (name, state)
        },
    ));
    Ok(listing.with_clock(clock))
}

/// Returns the cached listing, even if it has expired.
pub(super) async fn listed(brokers: &Brokers, address: &BrokerAddress) -> Option<Arc<Listing>> {
    brokers
        .known(address)
        .topics
        .lock()
        .await
        .as_ref()?
        .answer
        .as_ref()
        .ok()
        .cloned()
}

async fn created(
    brokers: &Brokers,
    address: &BrokerAddress,
    topic: &str,
    outcome: &Result<(), Error>,
) {
    // Deleted records of an earlier topic with this name reappear.
    brokers.known(address).clean().1.remove(topic);
    let Some(listing) = listed(brokers, address).await else {
        return;
    };
    match outcome {
        Err(error) if !error.is_already_exists() => listing.changed(topic),
        _ => listing.created(topic),
    }
}

pub(super) async fn changed(brokers: &Brokers, address: &BrokerAddress, topic: &str) {
    if let Some(listing) = listed(brokers, address).await {
        listing.changed(topic);
    }
}
