//! The requests of one connection: read, decide, forward, answer.
//!
//! Like the broker, it serves one request at a time, so a refusal keeps its place among the answers.

use std::io;
use std::time::Duration;

use anyhow::{Result, anyhow, bail, ensure};
use rivven_broker_client::access::Right::{Read, Write};
use rivven_broker_client::{Partition, wire};
use rivven_protocol::{Request, Response};
use tokio::time::{sleep, timeout};

use super::answers;
use super::decode::{self, Decoded, HEAD, Head};
use super::effect::Effect;
use super::operation;
use super::progress::Progress;
use super::publish::{Publishing, check_end};
use super::refused::Refused;
use super::shared::{Inspector, Outcome};
use super::tally::Tally;
use super::throttle::Throttle;
use super::topics::{self, reserved_name};
use crate::access::{Caller, Identity, LOGIN_REQUIRED, Need, needs};
use crate::budget::in_time;
use crate::frames::{self, Frames, LENGTH, LINGER, Stream, error};
use crate::holding::{Notice, Offer, is_announcement};
use crate::metrics::{Counter, Ending, Timer, Traffic};
use crate::quotas::{Connected, Growth};
use crate::shutdown::Running;
use crate::upstream::Upstream;
use crate::workarounds::{Assignment, Fetch, Page, Peer, Workarounds, managed_topics};

/// Well before the broker's default timeout, whose close could cross a request.
const IDLE: Duration = Duration::from_secs(20);
/// The broker keeps the memory of a connection's largest request.
const MAX_BYTES_KEPT: usize = 1 << 20;
const MAX_BYTES_BEFORE_LOGIN: usize = 4 * 1024;
/// More than the longest list of the longest names that the broker accepts.
const MAX_BYTES_WITHOUT_RECORDS: usize = 4 << 20;

/// What is kept of an allowed request, whose decoded form can be much larger than its frame.
enum Plan {
    Forward,
    InitProducer(u64),
    Consume(Fetch),
    Workaround(Box<Request>),
    CreateReserved(String),
    Commit { topic: String, group: String },
    List,
    Describe,
    ClusterMetadata,
}

pub(crate) struct Session<'a, S> {
    inspector: &'a Inspector,
    identity: &'a Identity<'a>,
    client: Frames<S>,
    /// The size of a request that has started to arrive, and is not served yet.
    pending: Option<usize>,
    correlation: u32,
    /// What this request has written or read.
    traffic: Traffic,
    workarounds: Option<&'a Workarounds>,
    peer: Peer,
    assignment: Assignment,
    progress: Progress,
    throttle: Throttle,
    /// The client is a forwarder that has got an offer, and no notice yet.
    awaits_notice: bool,
}

impl<'a, S: Stream> Session<'a, S> {
    pub(crate) fn new(inspector: &'a Inspector, identity: &'a Identity<'a>, stream: S) -> Self {
        Self {
            inspector,
            identity,
            client: Frames::new(stream, |_| {}),
            pending: None,
            correlation: 0,
            traffic: Traffic::default(),
            workarounds: None,
            peer: Peer::Application,
            assignment: Assignment::default(),
            progress: Progress::default(),
            throttle: Throttle::default(),
            awaits_notice: false,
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
            let timer = self.start_timer();
            let outcome = self.without_login(&caller).await?;
            let sent = self.answer(outcome, timer).await?;
            self.count(&caller, size, sent);
        }
        Ok(())
    }

    /// Counts the connection of a guest. Over the limit, its next request gets the refusal, and the session fails.
    pub(crate) async fn count_guest(&mut self) -> Result<Option<Connected>> {
        let caller = self.identity.caller();
        let Some((quotas, namespace)) = self.inspector.quotas.as_ref().zip(caller.namespace())
        else {
            return Ok(None);
        };
        match quotas.connections.add(namespace) {
            Ok(connected) => Ok(Some(connected)),
            Err(refusal) => {
                self.next().await?;
                self.answer(Outcome::Answer(refusal), self.start_timer())
                    .await?;
                bail!("namespace {namespace} has too many connections")
            }
        }
    }

    /// Serves requests until one side closes, which is an [`io::Error`], an application is idle, or
    /// the broker stops.
    ///
    /// The broker closes idle connections, and the published `Client` never reconnects. So an
    /// application's connection outlasts the one to the broker, and goes on after [`Self::wake`].
    pub(crate) async fn serve(
        &mut self,
        mut broker: Upstream,
        needs_workarounds: bool,
        mut running: Running,
    ) -> Result<()> {
        self.workarounds = needs_workarounds.then_some(&self.inspector.workarounds);
        if self.awaits_notice {
            // A stopping broker resets the connections that it has not accepted yet. Nobody could
            // tell then whether a write has run.
            Box::pin(broker.insist(&Request::Ping)).await?;
        }
        loop {
            let may_reconnect = needs_workarounds && self.peer.is_spared_faults();
            if self.pending.is_none() {
                tokio::select! {
                    biased;
                    () = running.ends() => return Ok(()),
                    _ = broker.frames.read() => {
                        ensure!(may_reconnect, io::Error::from(io::ErrorKind::ConnectionAborted));
                        return Ok(());
                    }
                    woken = self.client.wait() => woken?,
                    () = sleep(IDLE), if may_reconnect => return Ok(()),
                }
            }
            let size = broker.while_open(self.next()).await?;
            self.check_size(size).await?;
            self.throttle
                .begin(self.inspector, self.identity, self.client.buffered());
            // Before the timer, because the alerts take a slow request for a slow broker.
            let refusal = self.throttle.wait(size, &mut broker, &mut running).await?;
            let timer = self.start_timer();
            self.progress.begin_request();
            let outcome = match refusal {
                Some(refusal) => Box::pin(self.refuse_delayed(refusal)).await,
                None => Box::pin(self.dispatch(&mut broker)).await,
            };
            let outcome = outcome.inspect_err(|_| self.throttle.abandon(&self.client))?;
            let sent = self.respond(outcome, timer, &mut broker).await?;
            self.throttle.finish(&self.traffic, sent);
            self.count(&self.identity.caller(), size, sent);
            // A revocation may have waited for that answer, and the next request may be buffered already.
            self.identity.check_login()?;
            if may_reconnect && size > MAX_BYTES_KEPT {
                broker.frames.close().await;
                return Ok(());
            }
        }
    }

    /// Waits until the client sends again.
    pub(crate) async fn wake(&mut self) -> io::Result<()> {
        self.client.wait().await
    }

    /// If the client is a forwarder, tells it which requests have run, and closes the connection.
    pub(crate) async fn notify_forwarder(&mut self) {
        let revoked = self.identity.check_login().is_err();
        if std::mem::take(&mut self.awaits_notice)
            && let Some(ran) = self.progress.requests_run(self.client.remaining())
            && let Ok(frame) = (Notice { ran, revoked }).encode()
        {
            let _ = timeout(LINGER, self.client.write(&frame)).await;
            self.close().await;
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
            self.inspector.metrics.invalid_requests.inc();
            self.start_timer().finish(Ending::INVALID);
            self.note_refusal().await?;
            let message = format!("MESSAGE_TOO_LARGE: {length} bytes exceeds limit of {limit}");
            self.send(&error(&message)).await?;
            bail!(message);
        }
        Ok(())
    }

    /// For a request that is refused before it is read.
    async fn note_refusal(&mut self) -> Result<()> {
        let refused = Refused {
            identity: self.identity,
            workarounds: self.workarounds,
        };
        Box::pin(refused.unread(&mut self.client)).await
    }

    /// Reads the request to its end first, because only then it shows whether another one waits behind it.
    async fn refuse_delayed(&mut self, refusal: Response) -> Result<Outcome> {
        self.note_refusal().await?;
        in_time(self.client.skip()).await?;
        Ok(Outcome::Answer(refusal))
    }

    async fn dispatch(&mut self, broker: &mut Upstream) -> Result<Outcome> {
        let caller = self.identity.caller();
        if caller.must_log_in() {
            return self.without_login(&caller).await;
        }
        drop(caller);
        match decode::head(self.client.buffered()) {
            Ok(Head::Publish(publish)) => {
                let publishing = Publishing {
                    topics: &self.inspector.topics,
                    storage: self.inspector.storage(self.identity),
                    identity: self.identity,
                    workarounds: self.workarounds,
                    client: &mut self.client,
                    broker,
                    traffic: &mut self.traffic,
                };
                publishing.serve(*publish).await
            }
            Ok(Head::Other) => self.request(broker).await,
            Ok(Head::Unknown) if self.identity.is_checked() => Ok(unknown()),
            Ok(Head::Unknown) => {
                broker.forward(&mut self.client).await?;
                broker.answer().await?;
                Ok(Outcome::Relay)
            }
            Err(reason) => self.note_refusal().await.map(|()| Outcome::Invalid(reason)),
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
            Ok(Head::Publish(publish)) => {
                return Ok(refuse(&[Need::Topic(Write, &publish.records.topic)]));
            }
            Ok(Head::Unknown) => return Ok(unknown()),
            Err(reason) => return Ok(Outcome::Invalid(reason)),
        };
        Ok(match self.decode().map(|decoded| decoded.request) {
            Ok(Request::Ping) => Outcome::Answer(Response::Pong),
            Ok(Request::Handshake {
                protocol_version, ..
            }) => Outcome::Answer(frames::handshake(protocol_version)),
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
        let Decoded {
            request, memory, ..
        } = match self.decode() {
            Ok(decoded) => decoded,
            Err(reason) => return Ok(Outcome::Invalid(reason)),
        };
        if let Some(answer) = self.identity.log_in(&request).await? {
            return Ok(Outcome::Answer(answer));
        }
        if is_announcement(&request) {
            return self.offer(&request, broker).await;
        }
        self.identity
            .set_owed_answer(Effect::of_request(&request, size) == Effect::Change);
        let deleted = match &request {
            Request::DeleteTopic { name } => Some(name.clone()),
            _ => None,
        };
        let growth = Growth::of(&request).zip(inspector.storage(self.identity));
        let plan = self.plan(request);
        let _growing = match growth.filter(|_| plan.is_ok()) {
            Some((growth, storage)) => match storage.admit_partitions(&growth).await? {
                Ok(growing) => growing,
                Err(refusal) => return Ok(Outcome::Answer(refusal)),
            },
            None => None,
        };
        let _deleting = match deleted.filter(|_| plan.is_ok()) {
            Some(topic) => Some(inspector.topics.forget(&topic).await),
            None => None,
        };
        let plan = match plan {
            Ok(Plan::Workaround(request)) => {
                self.client.discard();
                // While it waits, it counts for its own client only.
                drop(reserved);
                let client = self.identity.caller().client();
                let answer = inspector.workarounds.answer(
                    *request,
                    memory,
                    (client, self.peer),
                    || self.identity.check_login().is_ok(),
                    &mut self.assignment,
                    broker,
                );
                return Ok(Outcome::Answer(Box::pin(answer).await?));
            }
            Ok(Plan::Consume(fetch)) => return self.consume(fetch, broker).await,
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
        if let Plan::InitProducer(id) = plan {
            self.client.discard();
            let producer_id = Some(id);
            let frame = wire::frame(&Request::InitProducerId { producer_id }, self.correlation)?;
            broker.frames.write(&frame).await?;
        } else {
            broker.forward(&mut self.client).await?;
        }
        drop(reserved);
        if broker.answer().await?
            && let (Plan::Commit { topic, group }, Some(workarounds)) = (&plan, self.workarounds)
        {
            workarounds.note_commit(topic, group);
        }
        let caller = self.identity.caller();
        Ok(match plan {
            Plan::ClusterMetadata if inspector.advertised.is_some() => Outcome::Rewrite,
            Plan::Describe if self.workarounds.is_some_and(Workarounds::keeps_policies) => {
                Outcome::Rewrite
            }
            Plan::List | Plan::Describe | Plan::ClusterMetadata if !caller.sees_everything() => {
                Outcome::Rewrite
            }
            _ => Outcome::Relay,
        })
    }

    /// Answers a forwarder's announcement, but only once the broker answers.
    async fn offer(&mut self, announcement: &Request, broker: &mut Upstream) -> Result<Outcome> {
        let mut answer = broker.insist(announcement).await?;
        if let Response::HandshakeResult { message, .. } = &mut answer
            && let Some(workarounds) = self.workarounds
            && let Some(volume) = workarounds.volume_id().await
        {
            *message = serde_json::to_string(&Offer {
                workarounds: true,
                volume: volume.to_owned(),
            })?;
            self.awaits_notice = true;
        }
        Ok(Outcome::Answer(answer))
    }

    async fn consume(&mut self, fetch: Fetch, broker: &mut Upstream) -> Result<Outcome> {
        let (succeeded, outcome) = if let Some(workarounds) = self.workarounds {
            self.client.discard();
            let page = Box::pin(workarounds.read(&fetch, broker)).await?;
            let failed = matches!(
                page,
                Page::Answer(Response::Error { .. } | Response::Throttled { .. })
            );
            (!failed, Outcome::Page(page))
        } else {
            broker.forward(&mut self.client).await?;
            (broker.answer().await?, Outcome::Relay)
        };
        // The rules may have changed during a long poll.
        let (caller, topic) = (self.identity.caller(), fetch.partition.topic);
        if let Some(refusal) = caller.enforced_refusal(&[Need::Topic(Read, &topic)]) {
            broker.frames.skip().await?;
            return Ok(Outcome::Answer(refusal));
        }
        self.traffic.topic = succeeded.then_some(topic);
        Ok(outcome)
    }

    fn plan(&self, request: Request) -> Result<Plan, Response> {
        let caller = self.identity.caller();
        if let Some(refusal) = caller.refusal(&needs(&request)) {
            return Err(refusal);
        }
        if managed_topics(&request).is_none() {
            caller.log_if_administrative(&request);
        }
        Ok(match request {
            Request::CreateTopic { name, .. } if topics::is_reserved(&name) => {
                Plan::CreateReserved(name)
            }
            Request::InitProducerId { producer_id } => {
                let id = self.inspector.producers.choose(caller.owner(), producer_id);
                match self.workarounds {
                    Some(_) => Plan::Workaround(Box::new(Request::InitProducerId {
                        producer_id: Some(id),
                    })),
                    None => Plan::InitProducer(id),
                }
            }
            _ if self
                .workarounds
                .is_some_and(|it| it.concern(&request, self.peer)) =>
            {
                Plan::Workaround(Box::new(request))
            }
            Request::Consume {
                topic,
                partition: index,
                offset,
                max_messages,
                isolation_level,
                max_wait_ms,
            } => Plan::Consume(Fetch {
                count: self.throttle.shorten(&topic, max_messages),
                partition: Partition { topic, index },
                offset,
                isolation_level,
                wait: self
                    .throttle
                    .shorten_poll(Duration::from_millis(max_wait_ms.unwrap_or(0))),
                correlation: self.correlation,
                peer: self.peer,
            }),
            Request::CommitOffset {
                consumer_group: group,
                topic,
                ..
            } => Plan::Commit { topic, group },
            Request::GetClusterMetadata { .. } => Plan::ClusterMetadata,
            Request::ListTopics | Request::ListGroups | Request::DescribeGroup { .. } => Plan::List,
            Request::DescribeTopicConfigs { .. } => Plan::Describe,
            _ => Plan::Forward,
        })
    }

    fn decode(&mut self) -> Result<Decoded> {
        let decoded = decode::request(self.client.buffered())?;
        check_end(self.identity, &self.client, decoded.length)?;
        if let Request::Handshake { client_id, .. } = &decoded.request {
            self.peer = Peer::named(client_id);
        }
        Ok(decoded)
    }

    /// Sends the answer, and returns its size.
    async fn respond(
        &mut self,
        outcome: Outcome,
        timer: Timer<'_>,
        broker: &mut Upstream,
    ) -> Result<usize> {
        let ending = match outcome.ending() {
            Some(ending) => ending,
            None => broker
                .peek_failure()
                .await?
                .as_ref()
                // Forwarders ask on each connection, so this is no failure.
                .filter(|answer| !frames::says_logins_are_off(answer))
                .map_or(Ending::OK, Ending::of),
        };
        self.throttle.note_pipelining(&mut self.client);
        self.begin_answer();
        let mut tally = Tally::new();
        let sent = match outcome {
            Outcome::Relay => {
                let sent = broker.frames.remaining();
                let observe = |bytes: &[u8]| tally.scan(bytes);
                broker.frames.copy_to(&mut self.client, observe).await?;
                sent
            }
            Outcome::Rewrite => self.rewrite(broker).await?,
            Outcome::Page(page) => self.deliver(page, &mut tally, broker).await?,
            outcome => return self.answer(outcome, timer).await,
        };
        self.traffic.sent = tally.amount;
        timer.finish(ending);
        Ok(sent)
    }

    async fn deliver(
        &mut self,
        page: Page,
        tally: &mut Tally,
        broker: &mut Upstream,
    ) -> Result<usize> {
        match page {
            Page::Started(_share) => {
                let sent = broker.frames.remaining();
                while broker.frames.remaining() > 0 {
                    in_time(self.client.write(broker.frames.fill(1).await?)).await?;
                    tally.scan(broker.frames.buffered());
                    broker.frames.discard();
                }
                Ok(sent)
            }
            Page::Frame(frame, _reserved) => {
                tally.scan(&frame);
                in_time(self.client.write(&frame)).await?;
                Ok(frame.len())
            }
            Page::Answer(response) => self.send(&response).await,
        }
    }

    async fn rewrite(&mut self, broker: &mut Upstream) -> Result<usize> {
        let _reserved = self
            .inspector
            .answers
            .reserve(broker.frames.remaining())
            .await?;
        let mut response = broker.decode().await?;
        if let Some(workarounds) = self.workarounds {
            workarounds.show_policies(&mut response);
        }
        answers::filter(&mut response, &self.identity.caller());
        if let Some(advertised) = &self.inspector.advertised {
            advertised.replace_loopback(&mut response);
        }
        let frame = frames::encode(&response, self.correlation)?;
        drop(response);
        in_time(self.client.write(&frame)).await?;
        Ok(frame.len())
    }

    async fn answer(&mut self, outcome: Outcome, timer: Timer<'_>) -> Result<usize> {
        match outcome {
            Outcome::Answer(response) => {
                let sent = self.send(&response).await?;
                timer.finish(Ending::of(&response));
                Ok(sent)
            }
            Outcome::Invalid(reason) => {
                self.inspector.metrics.invalid_requests.inc();
                timer.finish(Ending::INVALID);
                let message = format!("INVALID_REQUEST: {reason}");
                let sent = self.send(&error(&message)).await?;
                // Without logins the connection stays open, as at the broker.
                ensure!(!self.identity.is_checked(), message);
                Ok(sent)
            }
            Outcome::Relay | Outcome::Rewrite | Outcome::Page(_) => {
                bail!("only the broker can answer this request")
            }
        }
    }

    /// Answers at once, even if the request is still arriving.
    async fn send(&mut self, response: &Response) -> Result<usize> {
        self.begin_answer();
        self.client.discard();
        let frame = frames::encode(response, self.correlation)?;
        in_time(self.client.write(&frame)).await?;
        Ok(frame.len())
    }

    fn begin_answer(&mut self) {
        self.progress.begin_answer();
        self.identity.set_owed_answer(true);
    }

    fn start_timer(&self) -> Timer<'a> {
        let operation = operation::name(self.client.buffered());
        self.inspector.metrics.operations.start(operation)
    }

    fn count(&mut self, caller: &Caller, received: usize, sent: usize) {
        self.progress.finish_answer();
        self.identity.set_owed_answer(false);
        let amounts = [
            (Counter::Requests, 1),
            (Counter::Received, received),
            (Counter::Sent, sent),
        ];
        let (metrics, traffic) = (&self.inspector.metrics, std::mem::take(&mut self.traffic));
        let topic = traffic.topic.as_deref().unwrap_or_default();
        metrics.add(caller.name(), topic, true, &amounts);
        metrics.add_traffic(traffic);
    }
}

fn unknown() -> Outcome {
    Outcome::Invalid(anyhow!(
        "with logins, only the broker's known requests in the postcard format are served"
    ))
}
