//! The requests of one connection: read, decide, forward, answer.
//!
//! Like the broker, it serves one request at a time, so a refusal keeps its place among the answers.

use std::io;
use std::sync::Arc;

use anyhow::{Result, anyhow, bail, ensure};
use rivven_broker_client::access::Right::{Create, Read, Write};
use rivven_broker_client::wire;
use rivven_protocol::{PROTOCOL_VERSION, Request, Response};

use super::answers::{self, Advertised};
use super::budget::{Budget, in_time};
use super::decode::{self, HEAD, Head, Publish, TAIL};
use super::topics::{self, Topics};
use super::upstream::Upstream;
use crate::access::{Caller, Identity, LOGIN_REQUIRED, Need, ProducerIds, needs};
use crate::frames::{self, Frames, LENGTH, Stream, error};
use crate::metrics::{Counter, Metrics};

const MAX_BYTES_BEFORE_LOGIN: usize = 4 * 1024;
/// More than the longest list of the longest names that the broker accepts.
const MAX_BYTES_WITHOUT_RECORDS: usize = 4 << 20;

/// What all sessions share.
pub(crate) struct Inspector {
    max_request_bytes: usize,
    advertised: Option<Advertised>,
    metrics: Arc<Metrics>,
    producers: ProducerIds,
    topics: Topics,
    requests: Budget,
    answers: Budget,
}

impl Inspector {
    pub(crate) fn new(
        max_request_bytes: usize,
        advertised: Option<Advertised>,
        metrics: Arc<Metrics>,
    ) -> Result<Self> {
        Ok(Self {
            max_request_bytes,
            advertised,
            metrics,
            producers: ProducerIds::new()?,
            topics: Topics::default(),
            requests: Budget::new(),
            answers: Budget::new(),
        })
    }
}

/// How a request ends.
enum Outcome {
    /// The broker's answer has started, and goes to the client as it is.
    Relay,
    /// The broker's answer has started, and must be filtered or corrected.
    Rewrite,
    /// The proxy answers.
    Answer(Response),
    Invalid(anyhow::Error),
}

/// What is kept of an allowed request, whose decoded form can be much larger than its frame.
enum Plan {
    Forward,
    InitProducer(u64),
    Consume(String),
    CreateReserved(String),
    Delete(String),
    List,
    ClusterMetadata,
}

pub(crate) struct Session<'a, S> {
    inspector: &'a Inspector,
    identity: &'a Identity<'a>,
    client: Frames<S>,
    /// The size of a request that has started to arrive, and is not served yet.
    pending: Option<usize>,
    correlation: u32,
    /// The topic that this request has written to or read from.
    topic: Option<String>,
}

impl<'a, S: Stream> Session<'a, S> {
    pub(crate) fn new(inspector: &'a Inspector, identity: &'a Identity<'a>, stream: S) -> Self {
        Self {
            inspector,
            identity,
            client: Frames::new(stream, |_| {}),
            pending: None,
            correlation: 0,
            topic: None,
        }
    }

    /// Answers without the broker, for as long as the client lacks a login that it needs.
    pub(crate) async fn admit(&mut self) -> Result<()> {
        while self.identity.caller().must_log_in() {
            let size = self.next().await?;
            let caller = self.identity.caller();
            if !caller.must_log_in() {
                self.pending = Some(size);
                break;
            }
            self.check_size(size).await?;
            let outcome = self.without_login(&caller).await?;
            let sent = self.answer(outcome).await?;
            self.count(&caller, size, sent);
        }
        Ok(())
    }

    /// Serves requests until one side closes, which is an [`io::Error`].
    pub(crate) async fn serve(&mut self, mut broker: Upstream) -> Result<()> {
        loop {
            let size = broker.while_open(self.next()).await?;
            self.check_size(size).await?;
            let sent = match self.dispatch(&mut broker).await? {
                Outcome::Relay => {
                    let sent = broker.frames.remaining();
                    broker.frames.copy_to(&mut self.client).await?;
                    sent
                }
                Outcome::Rewrite => self.rewrite(&mut broker).await?,
                outcome => self.answer(outcome).await?,
            };
            self.count(&self.identity.caller(), size, sent);
        }
    }

    pub(crate) async fn close(&mut self) {
        self.client.close().await;
    }

    /// Waits for the head of the next request, and returns the request's size.
    async fn next(&mut self) -> io::Result<usize> {
        if let Some(size) = self.pending.take() {
            return Ok(size);
        }
        // Requests that are already buffered would otherwise never yield to other connections.
        tokio::task::consume_budget().await;
        let size = self.client.next().await?;
        if size - LENGTH <= self.inspector.max_request_bytes {
            self.client.fill(HEAD).await?;
        }
        self.correlation = frames::correlation(self.client.buffered());
        Ok(size)
    }

    async fn check_size(&mut self, size: usize) -> Result<()> {
        let (length, limit) = (size - LENGTH, self.inspector.max_request_bytes);
        if length > limit {
            self.inspector.metrics.invalid_requests.increment();
            let message = format!("MESSAGE_TOO_LARGE: {length} bytes exceeds limit of {limit}");
            self.send(&error(&message)).await?;
            bail!(message);
        }
        Ok(())
    }

    async fn dispatch(&mut self, broker: &mut Upstream) -> Result<Outcome> {
        let caller = self.identity.caller();
        if caller.must_log_in() {
            return self.without_login(&caller).await;
        }
        drop(caller);
        match decode::head(self.client.buffered()) {
            Ok(Head::Publish(publish)) => self.publish(publish, broker).await,
            Ok(Head::Other) => self.request(broker).await,
            Ok(Head::Unknown) if self.identity.is_checked() => Ok(unknown()),
            Ok(Head::Unknown) => {
                self.forward(broker).await?;
                broker.answer().await?;
                Ok(Outcome::Relay)
            }
            Err(reason) => Ok(Outcome::Invalid(reason)),
        }
    }

    async fn without_login(&mut self, caller: &Caller<'_>) -> Result<Outcome> {
        let refuse = |needs: &[Need]| {
            let refusal = caller.refusal(needs);
            Outcome::Answer(refusal.unwrap_or_else(|| error(LOGIN_REQUIRED)))
        };
        let is_small = self.client.remaining() <= MAX_BYTES_BEFORE_LOGIN;
        match decode::head(self.client.buffered()) {
            Ok(Head::Other) if is_small => in_time(self.client.fill_all()).await?,
            Ok(Head::Other) => return Ok(refuse(&[Need::Login])),
            Ok(Head::Publish(publish)) => return Ok(refuse(&[Need::Topic(Write, &publish.topic)])),
            Ok(Head::Unknown) => return Ok(unknown()),
            Err(reason) => return Ok(Outcome::Invalid(reason)),
        };
        Ok(match self.decode() {
            Ok(Request::Ping) => Outcome::Answer(Response::Pong),
            Ok(Request::Handshake {
                protocol_version, ..
            }) => Outcome::Answer(handshake(protocol_version)),
            Ok(request) => match self.identity.log_in(&request).await? {
                Some(answer) => Outcome::Answer(answer),
                None => refuse(&needs(&request)),
            },
            Err(reason) => Outcome::Invalid(reason),
        })
    }

    /// Serves a request without records.
    async fn request(&mut self, broker: &mut Upstream) -> Result<Outcome> {
        let (inspector, size) = (self.inspector, self.client.remaining());
        if size > MAX_BYTES_WITHOUT_RECORDS {
            return Ok(Outcome::Invalid(anyhow!(
                "a request without records may have {MAX_BYTES_WITHOUT_RECORDS} bytes: split it"
            )));
        }
        let reserved = inspector.requests.reserve(size).await?;
        in_time(self.client.fill_all()).await?;
        let request = match self.decode() {
            Ok(request) => request,
            Err(reason) => return Ok(Outcome::Invalid(reason)),
        };
        if let Some(answer) = self.identity.log_in(&request).await? {
            return Ok(Outcome::Answer(answer));
        }
        let plan = match self.plan(request) {
            Ok(plan) => plan,
            Err(refusal) => return Ok(Outcome::Answer(refusal)),
        };
        if let Plan::CreateReserved(name) = &plan {
            // Clients that create their topic at each start expect the broker's words for an existing one.
            let failure = inspector.topics.refresh(name, broker).await?;
            return Ok(Outcome::Answer(match failure {
                Some(answer) => answer,
                None if inspector.topics.exists(name) => {
                    error(format!("Topic '{name}' already exists"))
                }
                None => reserved_name(name),
            }));
        }
        let _deleting = match &plan {
            Plan::Delete(topic) => Some(inspector.topics.forget(topic).await),
            _ => None,
        };
        if let Plan::InitProducer(id) = plan {
            self.client.discard();
            let producer_id = Some(id);
            let frame = wire::frame(&Request::InitProducerId { producer_id }, self.correlation)?;
            broker.frames.write(&frame).await?;
        } else {
            self.forward(broker).await?;
        }
        drop(reserved);
        let succeeded = broker.answer().await?;
        // The rules may have changed, above all during a long poll.
        let caller = self.identity.caller();
        Ok(match plan {
            Plan::Consume(topic) => {
                if let Some(refusal) = caller.enforced_refusal(&[Need::Topic(Read, &topic)]) {
                    broker.reconnect().await?;
                    return Ok(Outcome::Answer(refusal));
                }
                self.topic = succeeded.then_some(topic);
                Outcome::Relay
            }
            Plan::ClusterMetadata if inspector.advertised.is_some() => Outcome::Rewrite,
            Plan::List | Plan::ClusterMetadata if !caller.sees_everything() => Outcome::Rewrite,
            _ => Outcome::Relay,
        })
    }

    fn plan(&self, request: Request) -> Result<Plan, Response> {
        let caller = self.identity.caller();
        if let Some(refusal) = caller.refusal(&needs(&request)) {
            return Err(refusal);
        }
        caller.log_if_administrative(&request);
        Ok(match request {
            Request::CreateTopic { name, .. } if topics::is_reserved(&name) => {
                Plan::CreateReserved(name)
            }
            Request::InitProducerId { producer_id } => {
                Plan::InitProducer(self.inspector.producers.choose(caller.owner(), producer_id))
            }
            Request::Consume { topic, .. } => Plan::Consume(topic),
            Request::DeleteTopic { name } => Plan::Delete(name),
            Request::GetClusterMetadata { .. } => Plan::ClusterMetadata,
            Request::ListTopics
            | Request::ListGroups
            | Request::DescribeGroup { .. }
            | Request::DescribeTopicConfigs { .. } => Plan::List,
            _ => Plan::Forward,
        })
    }

    /// Serves a request with records. They stream through, but the end of the frame is held back
    /// until everything is checked, because the producer id follows the records.
    async fn publish(&mut self, publish: Publish, broker: &mut Upstream) -> Result<Outcome> {
        let (caller, topic) = (self.identity.caller(), publish.topic.as_str());
        if let Some(refusal) = caller.enforced_refusal(&[Need::Topic(Write, topic)]) {
            return Ok(Outcome::Answer(refusal));
        }
        let must_exist = topics::is_reserved(topic) || !caller.has(Need::Topic(Create, topic));
        drop(caller);
        if must_exist && let Some(answer) = self.inspector.topics.refresh(topic, broker).await? {
            return Ok(Outcome::Answer(answer));
        }
        let size = self.client.remaining();
        let outcome = match self.stream_records(publish, broker).await {
            Ok((topic, producer)) => self.complete(topic, producer, must_exist, broker).await?,
            Err(error) if error.is::<io::Error>() => return Err(error),
            Err(reason) => Outcome::Invalid(reason),
        };
        if !matches!(outcome, Outcome::Relay) && self.client.remaining() < size {
            broker.reconnect().await?;
        }
        Ok(outcome)
    }

    /// Forwards all but the last chunk, and returns the topic and the producer id.
    async fn stream_records(
        &mut self,
        mut publish: Publish,
        broker: &mut Upstream,
    ) -> Result<(String, Option<u64>)> {
        loop {
            let bytes = self.client.buffered();
            let passed = publish.scan(bytes, self.client.remaining())?;
            if publish.is_at_tail() {
                let bytes = broker.while_open(self.client.fill(passed + TAIL)).await?;
                let (producer, length) = publish.tail(&bytes[passed..])?;
                self.check_end(passed + length)?;
                return Ok((publish.topic, producer));
            }
            broker.frames.write(&bytes[..passed]).await?;
            self.client.consume(passed);
            broker.while_open(self.client.read()).await?;
        }
    }

    async fn complete(
        &mut self,
        topic: String,
        producer: Option<u64>,
        must_exist: bool,
        broker: &mut Upstream,
    ) -> Result<Outcome> {
        let topics = &self.inspector.topics;
        let _kept = if must_exist {
            Some(topics.keep(&topic).await)
        } else {
            None
        };
        let may_create = !must_exist || !topics.exists(&topic);
        let mut needs = vec![Need::Topic(Write, &topic)];
        needs.extend(may_create.then_some(Need::Topic(Create, &topic)));
        needs.extend(producer.map(Need::ProducerId));
        if let Some(refusal) = self.identity.caller().refusal(&needs) {
            return Ok(Outcome::Answer(refusal));
        }
        if may_create && topics::is_reserved(&topic) {
            return Ok(Outcome::Answer(reserved_name(&topic)));
        }
        self.forward(broker).await?;
        self.topic = broker.answer().await?.then_some(topic);
        Ok(Outcome::Relay)
    }

    fn decode(&self) -> Result<Request> {
        let (request, length) = decode::request(self.client.buffered())?;
        self.check_end(length)?;
        Ok(request)
    }

    /// The broker ignores bytes after a request. A later one might read them as unchecked fields.
    fn check_end(&self, length: usize) -> Result<()> {
        ensure!(
            length == self.client.remaining() || !self.identity.is_checked(),
            "the frame is longer than its request"
        );
        Ok(())
    }

    async fn forward(&mut self, broker: &mut Upstream) -> io::Result<()> {
        while self.client.remaining() > 0 {
            let bytes = broker.while_open(self.client.fill(1)).await?;
            broker.frames.write(bytes).await?;
            self.client.discard();
        }
        Ok(())
    }

    async fn rewrite(&mut self, broker: &mut Upstream) -> Result<usize> {
        let _reserved = self
            .inspector
            .answers
            .reserve(broker.frames.remaining())
            .await?;
        let mut response = broker.decode().await?;
        answers::filter(&mut response, &self.identity.caller());
        if let Some(advertised) = &self.inspector.advertised {
            advertised.replace_loopback(&mut response);
        }
        let frame = frames::encode(&response, self.correlation)?;
        drop(response);
        in_time(self.client.write(&frame)).await?;
        Ok(frame.len())
    }

    async fn answer(&mut self, outcome: Outcome) -> Result<usize> {
        match outcome {
            Outcome::Answer(response) => self.send(&response).await,
            Outcome::Invalid(reason) => {
                self.inspector.metrics.invalid_requests.increment();
                let message = format!("INVALID_REQUEST: {reason}");
                let sent = self.send(&error(&message)).await?;
                // Without logins the connection stays open, as at the broker.
                ensure!(!self.identity.is_checked(), message);
                Ok(sent)
            }
            Outcome::Relay | Outcome::Rewrite => bail!("only the broker can answer this request"),
        }
    }

    /// Answers at once, even if the request is still arriving.
    async fn send(&mut self, response: &Response) -> Result<usize> {
        self.client.discard();
        let frame = frames::encode(response, self.correlation)?;
        in_time(self.client.write(&frame)).await?;
        Ok(frame.len())
    }

    fn count(&mut self, caller: &Caller, received: usize, sent: usize) {
        let amounts = [
            (Counter::Requests, 1),
            (Counter::Received, received),
            (Counter::Sent, sent),
        ];
        let topic = self.topic.take().unwrap_or_default();
        self.inspector
            .metrics
            .add(caller.name(), &topic, true, &amounts);
    }
}

fn unknown() -> Outcome {
    Outcome::Invalid(anyhow!(
        "with logins, only the requests of Rivven 0.0.22 in the postcard format are served"
    ))
}

fn reserved_name(topic: &str) -> Response {
    error(format!(
        "INVALID_TOPIC_NAME: {topic} is the name of one of the broker's own directories: choose another"
    ))
}

fn handshake(version: u32) -> Response {
    let compatible = version == PROTOCOL_VERSION;
    Response::HandshakeResult {
        server_version: PROTOCOL_VERSION,
        compatible,
        message: if compatible {
            "OK".to_owned()
        } else {
            format!("the client has protocol version {version}, but needs {PROTOCOL_VERSION}")
        },
    }
}
