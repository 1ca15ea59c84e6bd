//! What a broker says of itself, and of the partitions of its cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use rivven_fsm::cluster::{Answer, Membership, Partitions};
use tokio::time::Instant;

use super::access::BrokerAddress;
use super::admin;
use super::brokers::Brokers;
use super::descriptions::DescribePartitions;
use super::error::Error;
use super::remembered::{ANSWER_COUNTS, Freshness, RECENT, Remembered, of};
use super::request::Ping;
use super::text::one_line;
use super::token::Token;

/// How long a broker may say that it is not healthy and be so a moment later: while a leader is
/// elected, all say so.
const ELECTION: Duration = Duration::from_secs(10);
/// How many members that are none of the cluster's are named.
const MOST_FOREIGN: usize = 5;

/// How a broker is asked.
#[derive(Clone, Copy)]
pub struct Inquiry<'a> {
    /// How old the answer may be.
    pub freshness: Freshness,
    /// The token of the cluster that it should be in. `None`: it runs alone.
    pub token: Option<&'a Token>,
    /// Which broker of the cluster is reached at an address, if any.
    pub member: &'a (dyn Fn(&str) -> Option<u32> + Sync),
    /// Its pod is not ready yet. That nobody listens there is no failure: it is asked at one pace,
    /// as others wait for it.
    pub starts: bool,
}

impl Brokers {
    /// What the broker says of itself: health, version, the cluster it is in, and whether it
    /// answers the client protocol. It is asked when this start of it was not asked yet, when the
    /// answer is old, or when it gave none and the back-off is over.
    pub async fn ask(
        &self,
        address: &BrokerAddress,
        container_id: &str,
        inquiry: &Inquiry<'_>,
    ) -> Answer {
        let known = self.known(address);
        let mut slot = known.health.lock().await;
        let before = of(slot.as_ref(), container_id);
        if let Some(remembered) =
            before.filter(|remembered| remembered.is(self.freshness(inquiry.freshness)))
        {
            return remembered.answer.clone();
        }
        let failures = before.map_or(0, |remembered| remembered.failures);
        let unwell = before.filter(|remembered| {
            matches!(remembered.answer, Answer::Reported { healthy: false, .. })
        });
        let since = unwell.map_or_else(Instant::now, |remembered| remembered.since);
        let remembered = match self.inquire(address, container_id, inquiry).await {
            Ok(answer @ Answer::Reported { healthy: true, .. }) => {
                Remembered::answer(container_id, answer, ANSWER_COUNTS)
            }
            // A broker that answers that it is not well may be well any moment.
            Ok(mut answer) => {
                if let Answer::Reported { down, .. } = &mut answer {
                    *down = since.elapsed() > ELECTION;
                }
                Remembered {
                    since,
                    ..Remembered::answer(container_id, answer, RECENT)
                }
            }
            Err(error) => {
                // Of a node that is gone no answer comes at all, and to wait for it takes time.
                let is_expected = inquiry.starts && !matches!(error, Error::Timeout(_));
                let failures = if is_expected { 0 } else { failures };
                Remembered::failure(
                    container_id,
                    Answer::Missing {
                        why: error.to_string(),
                    },
                    failures,
                )
            }
        };
        slot.insert(remembered).answer.clone()
    }

    async fn inquire(
        &self,
        address: &BrokerAddress,
        container_id: &str,
        inquiry: &Inquiry<'_>,
    ) -> Result<Answer, Error> {
        let caller = &self.shared.caller;
        let (health, version) = tokio::try_join!(
            caller.timed("health", admin::health(caller, address)),
            caller.timed("version", admin::version(caller, address))
        )?;
        // The process stays alive and healthy without a client port (observed on 0.0.22): only an
        // answer counts.
        self.call(address, container_id, &Ping).await?;
        let mut healthy = health.ok;
        let membership = match inquiry.token {
            None => Membership::Alone,
            Some(token) => {
                let nodes = caller
                    .timed("membership", admin::membership(caller, address, token))
                    .await;
                if nodes.as_ref().is_err_and(Error::is_unauthorized) {
                    // Whoever asks knows where the token stands.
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

    /// What the broker's metadata says of all partitions. `ordinal` tells which broker a node id
    /// is.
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
            Some(remembered) if remembered.is(self.freshness(freshness)) => {
                return remembered.answer.clone();
            }
            Some(remembered) => remembered.failures,
            None => 0,
        };
        let remembered = match self
            .call(
                address,
                container_id,
                &DescribePartitions { ordinal: &ordinal },
            )
            .await
        {
            Ok(all) => {
                let partitions = Partitions::Known(all.into());
                let counts_for = if partitions.problem().is_some() {
                    RECENT
                } else {
                    ANSWER_COUNTS
                };
                Remembered::answer(container_id, partitions, counts_for)
            }
            Err(error) => {
                let why = error.to_string();
                let is_refused = error.is_unauthorized();
                let partitions = if is_refused {
                    Partitions::AccessDenied { why }
                } else {
                    Partitions::Unknown { why }
                };
                Remembered::failure(container_id, partitions, failures)
            }
        };
        slot.insert(remembered).answer.clone()
    }

    /// Why this start of the broker does not let the operator in, as long as there is no login that
    /// it was not tried with.
    pub async fn refusal(&self, address: &BrokerAddress, container_id: &str) -> Option<String> {
        let refusal = self
            .known(address)
            .sessions
            .refusal(address, container_id)
            .await;
        refusal.map(|refusal| refusal.to_string())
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
            None if foreign.len() < MOST_FOREIGN => foreign.push(one_line(&node.addr)),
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
    use crate::broker::access::Access;
    use crate::broker::caller::CallObserver;
    use crate::broker::remembered::FIRST_RETRY;

    #[tokio::test(start_paused = true)]
    async fn a_broker_that_starts_is_asked_at_one_pace_however_long_it_takes() {
        let nobody_listens = Access::Mapped(Arc::new(|_, _| ([127, 0, 0, 1], 9).into()));
        let address = BrokerAddress {
            namespace: "ns".to_owned(),
            pod: "rivven-x-0".to_owned(),
            host: "x".to_owned(),
            client_port: 9292,
            api_port: 9090,
            tls: None,
            logins: Vec::new(),
        };
        let asked = Arc::new(Mutex::new(0_i32));
        let count = asked.clone();
        // The first call that fails ends the question.
        let observer: CallObserver = Arc::new(move |_, _, _| *count.lock().unwrap() += 1);
        let brokers = Brokers::with_resync(nobody_listens, observer, ANSWER_COUNTS);
        for (starts, expected) in [(true, 60), (false, 7)] {
            let inquiry = Inquiry {
                freshness: Freshness::Recent,
                token: None,
                member: &|_| None,
                starts,
            };
            *asked.lock().unwrap() = 0;
            for _ in 0..60 {
                brokers
                    .ask(&address, if starts { "c-1" } else { "c-2" }, &inquiry)
                    .await;
                tokio::time::advance(FIRST_RETRY).await;
            }
            assert!(
                (*asked.lock().unwrap() - expected).abs() <= 1,
                "{starts}: {}",
                asked.lock().unwrap()
            );
        }
    }
}
