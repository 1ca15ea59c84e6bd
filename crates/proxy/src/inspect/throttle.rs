//! Holds back the publishes and fetches of one connection while its login is over its quota.

use std::time::Duration;

use anyhow::Result;
use rivven_protocol::Request;

use super::decode;
use super::shared::Inspector;
use crate::access::Identity;
use crate::metrics::Traffic;
use crate::quotas::{Pages, Ticket};
use crate::shutdown::Running;
use crate::upstream::Upstream;

/// Well before the broker's default timeout, whose close could cross a request.
pub(super) const IDLE: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(super) struct Throttle {
    /// That of the current request, if its login has a quota.
    ticket: Option<Ticket>,
    pages: Pages,
}

impl Throttle {
    /// Begins a request of `size` bytes, of which the `head` has arrived.
    pub(super) fn begin(
        &mut self,
        inspector: &Inspector,
        identity: &Identity<'_>,
        head: &[u8],
        size: usize,
    ) {
        let limited = inspector.quotas.as_ref().zip(decode::direction(head));
        self.ticket = limited.and_then(|(quotas, direction)| {
            quotas.ticket(identity.caller().name()?, direction, size)
        });
    }

    /// Waits until the request may run. Call it before the request takes a lock or memory, which others need.
    pub(super) async fn wait(&self, broker: &mut Upstream, running: &mut Running) -> Result<()> {
        let Some(ticket) = &self.ticket else {
            return Ok(());
        };
        loop {
            tokio::select! {
                biased;
                () = ticket.wait() => return Ok(()),
                // The request runs at once, so that it neither holds up the restart nor is lost.
                () = running.ends() => return Ok(()),
                _ = broker.frames.read() => {}
                () = tokio::time::sleep(IDLE) => {}
            }
            broker.reconnect().await?;
            // A stopping broker resets the connections that it has not accepted yet, and nobody could tell then
            // whether a write has run.
            Box::pin(broker.insist(&Request::Ping)).await?;
        }
    }

    /// Returns how many of the `count` records a fetch may ask for.
    pub(super) fn shorten(&self, topic: &str, count: u32) -> u32 {
        let most = |ticket: &Ticket| self.pages.most_records(topic, ticket.page_bytes());
        self.ticket.as_ref().map_or(count, |it| count.min(most(it)))
    }

    /// Ends the request. If its answer of `size` bytes had records, the login is charged for them.
    pub(super) fn finish(&mut self, traffic: &Traffic, size: usize) {
        if let (Some(ticket), Some(topic), 1..) =
            (self.ticket.take(), &traffic.topic, traffic.sent.records)
        {
            self.pages.record(topic, traffic.sent.records, size);
            ticket.charge(size);
        }
    }
}
