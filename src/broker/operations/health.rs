//! The health and the partition metadata that a broker reports.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use rivven_contract::proxy::ProxyHealth;
use rivven_fsm::cluster::Partitions;
use rivven_fsm::facts::{Answer, Membership};
use tokio::time::Instant;

use crate::broker::cache::brokers::{Brokers, effective_freshness};
use crate::broker::calls::access::BrokerAddress;
use crate::broker::error::Error;
use crate::broker::http::admin;
use crate::broker::remembered::{Cached, Freshness, RECENT, RESPONSE_TTL, of};
use crate::broker::requests::descriptions::DescribePartitions;
use crate::broker::requests::request::Ping;
use crate::broker::text::one_line;
use crate::broker::token::Token;

/// An unhealthy broker is down only after this time, because all are unhealthy in an election.
const ELECTION_GRACE: Duration = Duration::from_secs(10);
/// A proxy forgets its losses when it stops, so it is asked at each poll of the cluster, once a minute.
const PROXY_TTL: Duration = Duration::from_secs(50);
/// The maximum number of reported members that do not belong to the cluster.
const MAX_FOREIGN: usize = 5;

/// The options of a health check.
#[derive(Clone, Copy)]
pub struct Inquiry<'a> {
    /// The required freshness of the response.
    pub freshness: Freshness,
    /// The token of the broker's cluster. `None` for a standalone broker.
    pub token: Option<&'a Token>,
    /// Maps a member's address to its ordinal, if it belongs to the cluster.
    pub member: &'a (dyn Fn(&str) -> Option<u32> + Sync),
    /// The pod is not ready yet. Only timeouts increase the back-off, because others wait for it.
    pub starts: bool,
}

impl Brokers {
    /// Returns the broker's health, version and membership, and pings its client port. Results are
    /// cached per container: responses until they are stale, failures until the back-off ends.
    pub async fn ask(
        &self,
        address: &BrokerAddress,
        container_id: &str,
        inquiry: &Inquiry<'_>,
    ) -> Answer {
        let known = self.known(address);
        let mut slot = known.health.lock().await;
        let before = of(slot.as_ref(), container_id);
        if let Some(cached) =
            before.filter(|cached| cached.is(effective_freshness(self, inquiry.freshness)))
        {
            return cached.answer.clone();
        }
        let failures = before.map_or(0, |cached| cached.failures);
        let unhealthy = before
            .filter(|cached| matches!(cached.answer, Answer::Reported { healthy: false, .. }));
        let since = unhealthy.map_or_else(Instant::now, |cached| cached.since);
        let cached = match probe(self, address, container_id, inquiry).await {
            Ok(answer @ Answer::Reported { healthy: true, .. }) => {
                let ttl = match &*known.proxy.lock() {
                    // The status should show soon that a pause has ended.
                    Some(proxy) if proxy.disk.as_ref().is_some_and(|it| it.full) => RECENT,
                    Some(_) => PROXY_TTL,
                    None => RESPONSE_TTL,
                };
                Cached::answer(container_id, answer, ttl)
            }
            // An unhealthy broker may recover at any moment.
            Ok(mut answer) => {
                if let Answer::Reported { down, .. } = &mut answer {
                    *down = since.elapsed() > ELECTION_GRACE;
                }
                Cached {
                    since,
                    ..Cached::answer(container_id, answer, RECENT)
                }
            }
            Err(error) => {
                // Timeouts still back off: a lost node never responds, and waiting is slow.
                let is_expected = inquiry.starts && !matches!(error, Error::Timeout(_));
                let failures = if is_expected { 0 } else { failures };
                Cached::failure(
                    container_id,
                    Answer::Missing {
                        why: error.to_string(),
                    },
                    failures,
                )
            }
        };
        slot.insert(cached).answer.clone()
    }

    /// Returns what the proxy reported at the last health check.
    pub(crate) fn proxy_health(&self, address: &BrokerAddress) -> Option<ProxyHealth> {
        self.known(address).proxy.lock().clone()
    }

    /// Returns the metadata of all partitions. `ordinal` maps a node id to a broker ordinal.
    pub async fn partitions(
        &self,
        address: &BrokerAddress,
        container_id: &str,
        freshness: Freshness,
        ordinal: impl Fn(&str) -> Option<u32> + Sync,
    ) -> Partitions {
        let known = self.known(address);
        let mut slot = known.partitions.lock().await;
        let failures = match of(slot.as_ref(), container_id) {
            Some(cached) if cached.is(effective_freshness(self, freshness)) => {
                return cached.answer.clone();
            }
            Some(cached) => cached.failures,
            None => 0,
        };
        let cached = match self
            .call(
                address,
                container_id,
                &DescribePartitions { ordinal: &ordinal },
            )
            .await
        {
            Ok(all) => {
                let partitions = Partitions::Known(all.into());
                let ttl = if partitions.problem().is_some() {
                    RECENT
                } else {
                    RESPONSE_TTL
                };
                Cached::answer(container_id, partitions, ttl)
            }
            Err(error) => {
                let why = error.to_string();
                let is_refused = error.is_unauthorized();
                let partitions = if is_refused {
                    Partitions::AccessDenied { why }
                } else {
                    Partitions::Unknown { why }
                };
                Cached::failure(container_id, partitions, failures)
            }
        };
        slot.insert(cached).answer.clone()
    }

    /// Returns this container's authentication error, unless a login remains to be tried.
    pub async fn refusal(&self, address: &BrokerAddress, container_id: &str) -> Option<String> {
        let refusal = self
            .known(address)
            .sessions
            .refusal(address, container_id)
            .await;
        refusal.map(|refusal| refusal.to_string())
    }
}

async fn probe(
    brokers: &Brokers,
    address: &BrokerAddress,
    container_id: &str,
    inquiry: &Inquiry<'_>,
) -> Result<Answer, Error> {
    let caller = &brokers.shared.caller;
    let (health, version) = tokio::try_join!(
        caller.timed("health", admin::health(caller, address)),
        caller.timed("version", admin::version(caller, address))
    )?;
    let limited = health.proxy.as_ref().and_then(|it| it.limited_address);
    *brokers.known(address).proxy.lock() = health.proxy;
    // The process reports healthy even without a client port (observed on 0.0.22).
    let answer = brokers.call(address, container_id, &Ping).await;
    answer.map_err(|error| with_connection_limit(error, limited))?;
    let mut healthy = health.ok;
    let membership = match inquiry.token {
        None => Membership::Alone,
        Some(token) => {
            let nodes = caller
                .timed("membership", admin::membership(caller, address, token))
                .await;
            if nodes.as_ref().is_err_and(Error::is_unauthorized) {
                // The caller fills this in, because it knows where the token is stored.
                let remedy = String::new();
                return Ok(Answer::TokenRefused { remedy });
            }
            if health.leader {
                let reads = admin::reads_linearizably(caller, address, token);
                healthy &= caller.timed("linearizable", reads).await?;
            }
            membership(&nodes?, inquiry.member)
        }
    };
    Ok(Answer::Reported {
        healthy,
        down: false,
        version,
        node_id: health.node_id,
        leader: health.leader,
        membership,
    })
}

/// The proxy closes a connection above the limit without a word, so only its health says why. That has a port of
/// its own, to which the limit does not apply.
fn with_connection_limit(error: Error, limited: Option<IpAddr>) -> Error {
    match (error, limited) {
        (Error::Unreachable(why), Some(address)) => Error::Unreachable(format!(
            "{why}; its proxy refuses connections from {address}, so raise config.maxConnectionsPerIp if the operator shares an address with clients"
        )),
        (error, _) => error,
    }
}

fn membership(nodes: &[admin::Node], member: &(dyn Fn(&str) -> Option<u32> + Sync)) -> Membership {
    if nodes.is_empty() {
        return Membership::Unknown;
    }
    let (mut voters, mut learners) = (BTreeSet::new(), BTreeSet::new());
    let mut foreign = Vec::new();
    for node in nodes {
        match member(&node.addr) {
            Some(ordinal) if node.is_voter => drop(voters.insert(ordinal)),
            Some(ordinal) => drop(learners.insert(ordinal)),
            None if foreign.len() < MAX_FOREIGN => foreign.push(one_line(&node.addr)),
            None => {}
        }
    }
    Membership::Of {
        voters,
        learners,
        foreign,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;
    use crate::broker::calls::access::Access;
    use crate::broker::calls::caller::CallObserver;
    use crate::broker::remembered::FIRST_RETRY;

    #[tokio::test(start_paused = true)]
    async fn starting_broker_is_polled_without_backoff() {
        let closed_port = Access::Mapped(Arc::new(|_, _| ([127, 0, 0, 1], 9).into()));
        let address = BrokerAddress::example();
        let calls = Arc::new(Mutex::new(0_i32));
        let count = calls.clone();
        // The first failed call ends the health check.
        let observer: CallObserver = Arc::new(move |_, _, _| *count.lock().unwrap() += 1);
        let brokers = Brokers::with_resync(closed_port, observer, RESPONSE_TTL);
        for (starts, expected) in [(true, 60), (false, 7)] {
            let inquiry = Inquiry {
                freshness: Freshness::Recent,
                token: None,
                member: &|_| None,
                starts,
            };
            *calls.lock().unwrap() = 0;
            for _ in 0..60 {
                brokers
                    .ask(&address, if starts { "c-1" } else { "c-2" }, &inquiry)
                    .await;
                tokio::time::advance(FIRST_RETRY).await;
            }
            assert!(
                (*calls.lock().unwrap() - expected).abs() <= 1,
                "{starts}: {}",
                calls.lock().unwrap()
            );
        }
    }
}
