//! Holds back the publishes and fetches of one connection while its login is over its quota.

use std::pin::pin;
use std::time::{Duration, Instant};

use anyhow::Result;
use futures::FutureExt;
use rivven_broker_client::access::Direction;
use rivven_protocol::{Request, Response};

use super::decode;
use super::shared::Inspector;
use crate::access::Identity;
use crate::frames::{Frames, Stream};
use crate::metrics::Traffic;
use crate::quotas::{Pages, Patience, Ticket};
use crate::shutdown::Running;
use crate::upstream::Upstream;

#[derive(Default)]
pub(super) struct Throttle {
    /// That of the current request, if its login has a quota.
    ticket: Option<Ticket>,
    /// For how long the current request has waited.
    delay: Duration,
    /// It has stopped waiting before its turn.
    is_overdue: bool,
    patience: Patience,
    pages: Pages,
}

impl Throttle {
    /// Begins a request, of which the `head` has arrived.
    pub(super) fn begin(&mut self, inspector: &Inspector, identity: &Identity<'_>, head: &[u8]) {
        let limited = inspector.quotas.as_ref().zip(decode::direction(head));
        self.ticket = limited
            .and_then(|(quotas, direction)| quotas.ticket(identity.caller().name()?, direction));
        (self.delay, self.is_overdue) = (Duration::ZERO, false);
    }

    /// Waits until the request of `size` bytes may run, or returns its refusal. Call it before the request takes a lock
    /// or memory, which others need.
    pub(super) async fn wait(
        &mut self,
        size: usize,
        broker: &mut Upstream,
        running: &mut Running,
    ) -> Result<Option<Response>> {
        let Some(ticket) = &mut self.ticket else {
            return Ok(None);
        };
        let began = Instant::now();
        self.is_overdue = {
            let mut turn = pin!(tokio::time::timeout(
                self.patience.left(),
                ticket.wait(size)
            ));
            loop {
                tokio::select! {
                    biased;
                    waited = &mut turn => break waited.is_err(),
                    // The request runs at once, so that it neither holds up the restart nor is lost.
                    () = running.ends() => break false,
                    _ = broker.frames.read() => {}
                }
                broker.reconnect().await?;
                // A stopping broker resets the connections that it has not accepted yet, and nobody could tell then
                // whether a write has run.
                Box::pin(broker.insist(&Request::Ping)).await?;
            }
        };
        self.delay = began.elapsed();
        let is_refused = self.is_overdue && ticket.direction() == Direction::Produce;
        self.patience.spend(self.delay, !is_refused);
        Ok(is_refused.then(|| ticket.refusal()))
    }

    /// Returns how many of the `count` records a fetch may ask for.
    pub(super) fn shorten(&self, topic: &str, count: u32) -> u32 {
        count.min(match &self.ticket {
            Some(_) if self.is_overdue => 1,
            Some(ticket) => self.pages.most_records(topic, ticket.page_bytes()),
            None => count,
        })
    }

    /// Returns what the delay has left of a long poll.
    pub(super) const fn shorten_poll(&self, wait: Duration) -> Duration {
        wait.saturating_sub(self.delay)
    }

    /// Call it just before the answer. A request that has not arrived by then has not waited behind this one.
    pub(super) fn note_pipelining(&mut self, client: &mut Frames<impl Stream>) {
        if !self.patience.is_whole()
            && client.remaining() == client.buffered().len()
            && !matches!(client.wait().now_or_never(), Some(Ok(())))
        {
            self.patience = Patience::default();
        }
    }

    /// Ends a request whose connection has failed. Its login does not pay for the bytes that have never arrived.
    pub(super) fn abandon(&mut self, client: &Frames<impl Stream>) {
        if let Some(ticket) = self.ticket.take() {
            ticket.refund(client.remaining() - client.buffered().len());
        }
    }

    /// Ends the request. If its answer of `size` bytes had records, the login is charged for them.
    pub(super) fn finish(&mut self, traffic: &Traffic, size: usize) {
        if let (Some(mut ticket), Some(topic), 1..) =
            (self.ticket.take(), &traffic.topic, traffic.sent.records)
        {
            self.pages.record(topic, traffic.sent.records, size);
            ticket.charge(size);
        }
    }
}
