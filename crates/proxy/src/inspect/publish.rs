//! Serves a request with records. They stream through, but the end of the frame is held back until
//! everything is checked, because the producer id follows the records.

use std::io;

use anyhow::{Result, ensure};
use futures::FutureExt;
use rivven_broker_client::access::Right::{Create, Write};
use rivven_protocol::Response;

use super::decode::{self, Publish, TAIL};
use super::refused::Refused;
use super::shared::Outcome;
use super::topics::{self, Topics};
use crate::access::{Identity, Need};
use crate::budget::in_time;
use crate::frames::{Frames, Stream};
use crate::metrics::{Amount, Traffic};
use crate::quotas::{Growth, Storage};
use crate::upstream::Upstream;
use crate::workarounds::{Records, Workarounds};

pub(super) struct Publishing<'a, S> {
    pub(super) topics: &'a Topics,
    pub(super) storage: Option<&'a Storage>,
    pub(super) identity: &'a Identity<'a>,
    pub(super) workarounds: Option<&'a Workarounds>,
    pub(super) client: &'a mut Frames<S>,
    pub(super) broker: &'a mut Upstream,
    /// Gets the topic and its new records if the request succeeds.
    pub(super) traffic: &'a mut Traffic,
}

impl<'a, S: Stream> Publishing<'a, S> {
    pub(super) async fn serve(mut self, mut publish: Publish) -> Result<Outcome> {
        let (caller, topic) = (self.identity.caller(), publish.records.topic.as_str());
        if let Some(refusal) = caller.enforced_refusal(&[Need::Topic(Write, topic)]) {
            return self.refuse_unread(refusal).await;
        }
        let must_exist = topics::is_reserved(topic) || !caller.has(Need::Topic(Create, topic));
        drop(caller);
        self.storage = self.storage.filter(|it| it.counts(topic));
        if (must_exist || self.storage.is_some())
            && let Some(answer) = self.topics.refresh(topic, self.broker).await?
        {
            return self.refuse_unread(answer).await;
        }
        let has_producer = decode::has_producer(self.client.buffered());
        let mut _share = None;
        if self.workarounds.is_some() {
            _share = self.broker.share.reserve(self.client.remaining()).await?;
            let size = self.client.remaining();
            let dropped = publish.make_head_plain(self.client.buffered_mut(), size)?;
            self.client.consume(dropped);
        }
        let size = self.client.remaining();
        publish.records.bytes = size;
        let outcome = match self.stream_records(&mut publish).await {
            Ok(()) => self.complete(publish.records, must_exist).await?,
            Err(error) if error.is::<io::Error>() => return Err(error),
            Err(reason) => {
                if has_producer {
                    self.refused().malformed();
                }
                Outcome::Invalid(reason)
            }
        };
        if (1..size).contains(&self.client.remaining()) {
            self.broker.reconnect().await?;
        }
        Ok(outcome)
    }

    fn refused(&self) -> Refused<'a> {
        Refused {
            identity: self.identity,
            workarounds: self.workarounds,
        }
    }

    async fn refuse_unread(&mut self, refusal: Response) -> Result<Outcome> {
        Box::pin(self.refused().unread(self.client)).await?;
        Ok(Outcome::Answer(refusal))
    }

    /// Forwards all but the last chunk.
    async fn stream_records(&mut self, publish: &mut Publish) -> Result<()> {
        let Self { client, broker, .. } = self;
        loop {
            let bytes = client.buffered();
            let passed = publish.scan(bytes, client.remaining())?;
            if publish.is_at_tail() {
                broker.while_open(client.fill(passed + TAIL)).await?;
                let length = publish.tail(&mut client.buffered_mut()[passed..])?;
                return check_end(self.identity, client, passed + length);
            }
            broker.frames.write(&bytes[..passed]).await?;
            client.consume(passed);
            broker.while_open(client.read()).await?;
        }
    }

    async fn complete(&mut self, records: Records, must_exist: bool) -> Result<Outcome> {
        let Self {
            topics,
            client,
            broker,
            ..
        } = self;
        // Bytes after the request. Other clients must not wait for them behind a lock.
        while client.buffered().len() < client.remaining() {
            broker.frames.write(client.buffered()).await?;
            client.discard();
            in_time(client.fill(1)).await?;
        }
        let topic = records.topic.as_str();
        let _kept = if must_exist || self.workarounds.is_some() {
            Some(topics.keep(topic).await)
        } else {
            None
        };
        let may_create = !must_exist || !topics.exists(topic);
        let mut needs = vec![Need::Topic(Write, topic)];
        needs.extend(may_create.then_some(Need::Topic(Create, topic)));
        needs.extend(records.sequence.map(|it| Need::ProducerId(it.producer)));
        let is_reserved = may_create && topics::is_reserved(topic);
        let refusal = self.identity.caller().refusal(&needs);
        if let Some(refusal) = refusal.or_else(|| is_reserved.then(|| topics::reserved_name(topic)))
        {
            Box::pin(self.refused().records(&records)).await;
            return Ok(Outcome::Answer(refusal));
        }
        self.identity.set_owed_answer(true);
        let Some(workarounds) = self.workarounds else {
            broker.forward(client).await?;
            if broker.answer().await? {
                self.count(records);
            }
            return Ok(Outcome::Relay);
        };
        let mut _growing = None;
        let mut over_quota = None;
        if let Some(storage) = self.storage {
            over_quota = storage.admit_records(topic, records.bytes).await?;
            if over_quota.is_none() && !topics.exists(topic) {
                match storage
                    .admit_partitions(&Growth::creation(topic, None))
                    .await?
                {
                    Ok(growing) => _growing = growing,
                    Err(refusal) => over_quota = Some(refusal),
                }
            }
        }
        let store = async {
            // Only here, so that a duplicate is still acknowledged, and a transaction learns of the refusal.
            if let Some(refusal) = over_quota {
                return Ok(refusal);
            }
            broker.forward(client).await?;
            broker.answer().await?;
            broker.decode().await
        };
        // A duplicate is acknowledged without being stored.
        let mut is_new = false;
        let answer = workarounds
            .write(&records, std::pin::pin!(store.inspect(|_| is_new = true)))
            .await?;
        match answer {
            Response::Error { .. } | Response::Throttled { .. } => {}
            _ if is_new => self.count(records),
            _ => self.traffic.topic = Some(records.topic),
        }
        Ok(Outcome::Answer(answer))
    }

    fn count(&mut self, records: Records) {
        self.traffic.stored = Amount {
            records: records.batch.unwrap_or(1).into(),
            bytes: records.content_bytes as u64,
        };
        self.traffic.topic = Some(records.topic);
    }
}

/// The broker ignores bytes after a request. A later one might read them as unchecked fields.
pub(super) fn check_end(
    identity: &Identity,
    client: &Frames<impl Stream>,
    length: usize,
) -> Result<()> {
    ensure!(
        length == client.remaining() || !identity.is_checked(),
        "the frame is longer than its request"
    );
    Ok(())
}
