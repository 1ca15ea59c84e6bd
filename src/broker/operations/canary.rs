//! Finds, creates and writes the canary topic.

use rivven_fsm::cluster::canary::{Ends, Topic, is_reserved};
use tokio::sync::MutexGuard;

use crate::broker::cache::brokers::{BrokerState, Brokers};
use crate::broker::calls::access::BrokerAddress;
use crate::broker::error::Error;
use crate::broker::requests::canary::{Answers, FindCanary, WriteCanary};
use crate::broker::requests::descriptions::ListTopics;
use crate::broker::requests::topic_changes::CreateTopic;

/// The canary topic on one container of a broker.
pub(crate) struct CanaryTopic {
    pub(crate) brokers: Brokers,
    pub(crate) address: BrokerAddress,
    pub(crate) container_id: String,
    pub(crate) name: String,
    /// The cluster has recorded that this container has a lower end, so the earlier ends no longer count.
    pub(crate) is_compared: bool,
}

impl Brokers {
    /// Returns the ends of a broker's canary topic, without a request.
    pub(crate) async fn canary_ends(&self, address: &BrokerAddress) -> Ends {
        self.known(address).canary.lock().await.ends
    }
}

impl CanaryTopic {
    /// Returns the topic's state and the first refused write. The lookup is cached per container.
    pub(crate) async fn find(&self) -> (Topic, Option<String>) {
        let known = self.brokers.known(&self.address);
        let mut answers = self.answers(&known).await;
        if answers.needs_lookup() {
            let outcome = self
                .brokers
                .call(&self.address, &self.container_id, &FindCanary(&self.name))
                .await;
            answers.record(&outcome);
            answers.ends.found = outcome.ok();
        }
        let unknown = || Topic::Unknown {
            why: answers.refusal.clone().unwrap_or_default(),
        };
        (
            answers.topic.clone().unwrap_or_else(unknown),
            answers.refusal.clone(),
        )
    }

    /// Returns the broker's other canary topics. The lookup is cached per container.
    pub(crate) async fn find_others(&self) -> Result<Vec<String>, Error> {
        let known = self.brokers.known(&self.address);
        let mut answers = self.answers(&known).await;
        if answers.others.is_none() {
            let all = self
                .brokers
                .call(&self.address, &self.container_id, &ListTopics)
                .await?;
            let others = all.iter().filter(|it| is_reserved(it) && **it != self.name);
            answers.others = Some(others.cloned().collect());
        }
        Ok(answers.others.clone().unwrap_or_default())
    }

    /// Writes a record, unless the container has refused one before.
    pub(crate) async fn write(&self) -> Result<(), Error> {
        let known = self.brokers.known(&self.address);
        let write = {
            let answers = self.answers(&known).await;
            if let Some(refusal) = &answers.refusal {
                return Err(Error::refused(refusal));
            }
            WriteCanary {
                topic: &self.name,
                known_end: answers.ends.current(),
            }
        };
        // Without the lock: reconciles must not wait for a slow disk.
        let outcome = self
            .brokers
            .call(&self.address, &self.container_id, &write)
            .await;
        let mut answers = known.canary.lock().await;
        if answers.container_id == self.container_id && answers.name == self.name {
            answers.record(&outcome);
            answers.ends.written = answers.ends.written.max(outcome.as_ref().ok().copied());
        }
        outcome.map(drop)
    }

    /// Creates the topic, and writes its first record.
    pub(crate) async fn create(&self) -> Result<(), Error> {
        let create = CreateTopic {
            topic: &self.name,
            partitions: 1,
        };
        let outcome = self
            .brokers
            .call(&self.address, &self.container_id, &create)
            .await;
        if outcome.as_ref().is_err_and(Error::is_storage_failure) {
            self.answers(&self.brokers.known(&self.address))
                .await
                .record(&outcome);
        }
        match outcome {
            Err(error) if !error.is_already_exists() => Err(error),
            _ => {
                // A new topic can begin at a lower offset.
                self.answers(&self.brokers.known(&self.address)).await.ends = Ends::default();
                self.write().await
            }
        }
    }

    async fn answers<'a>(&self, known: &'a BrokerState) -> MutexGuard<'a, Answers> {
        let mut answers = known.canary.lock().await;
        if answers.container_id != self.container_id {
            answers.restart(&self.container_id);
        }
        answers.select(&self.name);
        answers.ends.earlier.take_if(|_| self.is_compared);
        answers
    }
}
