//! Requests for the canary topic, and the interpretation of their responses.

use hyper::body::Bytes;
use rivven_broker_client::Class;
use rivven_fsm::cluster::canary::{Ends, Topic};
use rivven_protocol::{Request as Wire, Response};
use tokio::time::Instant;

use super::records::{DeleteRecords, bounds};
use super::request::Request;
use crate::broker::error::Error;
use crate::broker::remembered::FIRST_RETRY;
use crate::broker::wire::connection::{Connection, unexpected};

/// Older records are deleted after this many writes: about twice a day.
const TRIM_EVERY: u64 = 1000;

/// Returns the end offset. Fails with "not found" if the topic does not exist.
pub(in crate::broker) struct FindCanary<'a>(pub(in crate::broker) &'a str);

impl Request for FindCanary<'_> {
    type Answer = u64;
    const OPERATION: &'static str = "find_canary";
    const REPEATABLE: bool = true;

    async fn send(&self, connection: &Connection) -> Result<u64, Error> {
        let topic = self.0.to_owned();
        match connection.exchange(Wire::GetMetadata { topic }).await? {
            Response::Metadata { .. } => Ok(bounds(connection, self.0, 0).await?.1),
            other => Err(unexpected(Self::OPERATION, &other)),
        }
    }
}

/// Writes a record, if the topic exists and its end has not fallen. Returns the new end offset.
pub(in crate::broker) struct WriteCanary<'a> {
    pub(in crate::broker) topic: &'a str,
    pub(in crate::broker) known_end: Option<u64>,
}

impl Request for WriteCanary<'_> {
    type Answer = u64;
    const OPERATION: &'static str = "write_canary";
    const REPEATABLE: bool = true;

    async fn send(&self, connection: &Connection) -> Result<u64, Error> {
        // On the same connection, and so to the same process: publishing creates a missing topic,
        // which would hide that the broker has just started on an empty volume.
        let topic = self.topic;
        let end = FindCanary(topic).send(connection).await?;
        // The pod's status may not show a restart yet. A write would raise the end of an older volume.
        if Some(end) < self.known_end {
            return Err(Error::Refused {
                class: Class::NotFound,
                words: format!("{topic} is another topic than before"),
            });
        }
        let record = Wire::Publish {
            topic: topic.to_owned(),
            partition: Some(0),
            key: None,
            value: Bytes::from_static(b"."),
            leader_epoch: None,
        };
        let offset = match connection.exchange(record).await? {
            Response::Published { offset, .. } => offset,
            other => return Err(unexpected(Self::OPERATION, &other)),
        };
        if offset > 0 && offset.is_multiple_of(TRIM_EVERY) {
            let offsets = &[(0, offset)];
            // The write has succeeded, and the next deletion makes up for this one.
            let _ = DeleteRecords { topic, offsets }.send(connection).await;
        }
        Ok(offset + 1)
    }
}

/// The canary results of one broker container.
#[derive(Default)]
pub(in crate::broker) struct Answers {
    pub(in crate::broker) container_id: String,
    /// The topic that was looked up. It changes when an inherited canary is replaced.
    pub(in crate::broker) name: String,
    pub(in crate::broker) topic: Option<Topic>,
    pub(in crate::broker) refusal: Option<String>,
    /// The canary topics of other clusters, once they were listed.
    pub(in crate::broker) others: Option<Vec<String>>,
    pub(in crate::broker) ends: Ends,
    was_found: bool,
    sent_at: Option<Instant>,
    /// Set if the last request failed, and true for "not found". Once the topic was found, a
    /// failure must repeat to take effect, because the pod's status may not show a restart yet.
    last_failure: Option<bool>,
}

impl Answers {
    fn of(container_id: &str) -> Self {
        Self {
            container_id: container_id.to_owned(),
            ..Self::default()
        }
    }

    /// Forgets all about the last container, except for the end that the next one must have.
    pub(in crate::broker) fn restart(&mut self, container_id: &str) {
        *self = Self {
            name: std::mem::take(&mut self.name),
            ends: Ends {
                earlier: self.ends.durable(),
                ..Ends::default()
            },
            ..Self::of(container_id)
        };
    }

    /// Forgets the lookup of another topic. A refused write concerns the whole container, and stays.
    pub(in crate::broker) fn select(&mut self, name: &str) {
        if self.name != name {
            *self = Self {
                name: name.to_owned(),
                refusal: self.refusal.take(),
                ..Self::of(&self.container_id)
            };
        }
    }

    /// Thousands of topics may reconcile at once, so a failed lookup is not repeated for each.
    pub(in crate::broker) fn needs_lookup(&self) -> bool {
        let is_known = self.was_found || self.topic == Some(Topic::Missing);
        !is_known && self.sent_at.is_none_or(|at| at.elapsed() >= FIRST_RETRY)
    }

    pub(in crate::broker) fn record<T>(&mut self, outcome: &Result<T, Error>) {
        self.sent_at = Some(Instant::now());
        let Err(error) = outcome else {
            (self.topic, self.was_found, self.last_failure) = (Some(Topic::Found), true, None);
            return;
        };
        // Once the topic was found, only writes are sent.
        let is_refused_write = self.was_found && error.category() == "refused";
        if is_refused_write || error.is_storage_failure() {
            self.refusal.get_or_insert_with(|| error.to_string());
            return;
        }
        let repeated =
            self.last_failure.replace(error.is_not_found()) == Some(error.is_not_found());
        self.topic = Some(match (error.is_not_found(), self.was_found) {
            (_, true) if !repeated => return,
            (true, true) => Topic::Deleted,
            (true, false) => Topic::Missing,
            // A broker that throttles its clients works.
            (false, true) if error.category() == "overloaded" => return,
            (false, _) => Topic::Unknown {
                why: error.to_string(),
            },
        });
    }
}
