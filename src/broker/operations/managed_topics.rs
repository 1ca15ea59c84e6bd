//! Tells the proxy which topics have a `RivvenTopic`.

use super::canary::CanaryTopic;
use crate::broker::error::Error;
use crate::broker::requests::managed_topics::NameManagedTopics;

impl CanaryTopic {
    /// Returns true if the broker's proxy has said that it takes the list. An older one would pass it to the broker.
    pub(crate) fn takes_managed_topics(&self) -> bool {
        let health = self.brokers.proxy_health(&self.address);
        health.is_some_and(|it| it.takes_managed_topics)
    }

    /// The list must be complete: the proxy hides the records of any other topic that a client deletes.
    pub(crate) async fn name_managed_topics(&self, topics: &[String]) -> Result<(), Error> {
        let request = NameManagedTopics {
            canary: &self.name,
            topics,
        };
        self.brokers
            .call(&self.address, &self.container_id, &request)
            .await
    }
}
