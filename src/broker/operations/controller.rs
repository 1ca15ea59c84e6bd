//! Requests to the controller leader that change members, replicas and leaders.

use std::time::Duration;

use rivven_fsm::cluster::Partition;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::broker::cache::brokers::Brokers;
use crate::broker::calls::access::BrokerAddress;
use crate::broker::error::Error;
use crate::broker::http::admin::{self, Handover, Member, raft_id};
use crate::broker::requests::descriptions::ComparePartition;
use crate::broker::token::Token;

/// How long a handover waits for its election.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// Shorter than Rivven's shortest election timeout, which is 150 ms by default.
const FIRST_PAUSE: Duration = Duration::from_millis(100);

impl Brokers {
    /// Bootstraps a broker with the initial members of its cluster.
    pub async fn bootstrap(
        &self,
        address: &BrokerAddress,
        token: &Token,
        members: &[Member],
    ) -> Result<(), Error> {
        let caller = &self.shared.caller;
        let body = json!({ "members": members });
        let request = admin::post(caller, address, token, "/api/v1/bootstrap", &body);
        let outcome = caller.timed("bootstrap", request).await;
        // The cached health is stale even after an error: only the response may have been lost.
        *self.known(address).health.lock().await = None;
        outcome
    }

    /// Adds a broker as a Raft learner. The controller leader responds once the node has caught up, which may
    /// exceed the timeout. For an existing member it only records the address.
    pub async fn add_learner(
        &self,
        leader: &BrokerAddress,
        token: &Token,
        member: &Member,
    ) -> Result<(), Error> {
        let caller = &self.shared.caller;
        let body = json!(member);
        let request = admin::post(caller, leader, token, "/api/v1/add-learner", &body);
        caller.timed("add_learner", request).await
    }

    /// Sets the Raft voters, by node id, through the controller leader.
    pub async fn change_voters(
        &self,
        leader: &BrokerAddress,
        token: &Token,
        voters: &[String],
    ) -> Result<(), Error> {
        let caller = &self.shared.caller;
        let body = json!({ "voters": voters });
        let request = admin::post(caller, leader, token, "/api/v1/change-membership", &body);
        caller.timed("change_membership", request).await
    }

    /// Hands the controller over to the broker `to`, and waits a while for the election to end. Another voter
    /// can win it, so the caller must check who leads.
    pub async fn hand_over_controller(
        &self,
        leader: &BrokerAddress,
        token: &Token,
        to: &BrokerAddress,
    ) -> Result<(), Error> {
        self.transfer_controller(leader, token, &to.pod).await?;
        // If this fails, the voters end the election by themselves.
        drop(timeout(ELECTION_TIMEOUT, campaign(self, to, token)).await);
        Ok(())
    }

    /// Makes the node `to` start an election of the controller leader, which any voter can win.
    ///
    /// Registers that node's address first if the leader lacks it, for example after a restart.
    pub async fn transfer_controller(
        &self,
        leader: &BrokerAddress,
        token: &Token,
        to: &str,
    ) -> Result<(), Error> {
        if hand_over(self, leader, token, to).await? == Handover::AddressUnknown {
            register_address(self, leader, token, to).await?;
            if hand_over(self, leader, token, to).await? == Handover::AddressUnknown {
                return Err(Error::refused(format!(
                    "the controller's leader has not registered the address of {to}"
                )));
            }
        }
        Ok(())
    }

    /// Returns true if a partition is still as it was `observed`. It asks the first of these brokers with
    /// which the operator has a session, and uses no cached response.
    pub(crate) async fn is_unchanged(
        &self,
        addresses: &[&BrokerAddress],
        observed: &Partition,
        ordinal: &(dyn Fn(&str) -> Option<u32> + Sync),
    ) -> Result<bool, Error> {
        for address in addresses {
            if let Some(container_id) = self.known(address).sessions.container_id().await {
                let request = ComparePartition { observed, ordinal };
                return self.call(address, &container_id, &request).await;
            }
        }
        Ok(false)
    }

    /// Sets the replicas of a partition, by node id, at the controller's leader.
    pub async fn reassign(
        &self,
        leader: &BrokerAddress,
        token: &Token,
        (topic, partition): (&str, u32),
        replicas: &[String],
    ) -> Result<(), Error> {
        let partition = json!({ "topic": topic, "partition": partition });
        let command =
            json!({ "ReassignPartition": { "partition": partition, "replicas": replicas } });
        propose(self, "reassign", leader, token, &command).await
    }

    /// Elects the node `to` as the leader of a partition, through the controller leader.
    ///
    /// The epoch must exceed the current one, which no released API reports. Unix time in
    /// milliseconds exceeds both the brokers' own counters and any epoch sent earlier.
    pub async fn elect_leader(
        &self,
        leader: &BrokerAddress,
        token: &Token,
        (topic, partition): (&str, u32),
        to: &str,
    ) -> Result<(), Error> {
        let command = json!({ "UpdatePartitionLeader": {
            "partition": { "topic": topic, "partition": partition },
            "leader": to,
            "epoch": chrono::Utc::now().timestamp_millis(),
        } });
        propose(self, "elect_leader", leader, token, &command).await
    }
}

/// Repeats the election of `candidate` until it knows a leader.
///
/// A voter that has recently heard from a leader grants no vote, so the first election often only deposes the
/// leader. Left alone, the broker with the shorter timeout wins the next. A broker draws its timeout once, so
/// that can be the old leader at every attempt.
async fn campaign(
    brokers: &Brokers,
    candidate: &BrokerAddress,
    token: &Token,
) -> Result<(), Error> {
    let caller = &brokers.shared.caller;
    let mut pause = FIRST_PAUSE;
    loop {
        sleep(pause).await;
        if caller
            .timed("health", admin::health(caller, candidate))
            .await?
            .ok
        {
            return Ok(());
        }
        let body = json!({});
        let election = admin::post(caller, candidate, token, "/api/v1/trigger-election", &body);
        caller.timed("trigger_election", election).await?;
        // Longer pauses let slow votes arrive, and let another voter win if the candidate's log is behind.
        pause += pause / 4;
    }
}

async fn hand_over(
    brokers: &Brokers,
    leader: &BrokerAddress,
    token: &Token,
    to: &str,
) -> Result<Handover, Error> {
    let caller = &brokers.shared.caller;
    caller
        .timed(
            "transfer_leadership",
            admin::transfer_leadership(caller, leader, token, to),
        )
        .await
}

/// Sends the leader a voter's address, taken from the leader's own membership. Adding an
/// existing member as a learner changes nothing else.
async fn register_address(
    brokers: &Brokers,
    leader: &BrokerAddress,
    token: &Token,
    node_id: &str,
) -> Result<(), Error> {
    let caller = &brokers.shared.caller;
    let nodes = caller
        .timed("membership", admin::membership(caller, leader, token))
        .await?;
    let node = nodes
        .into_iter()
        .find(|node| node.is_voter && node.id == raft_id(node_id));
    let node = node.ok_or_else(|| Error::refused(format!("{node_id} is not a voter")))?;
    brokers
        .add_learner(
            leader,
            token,
            &Member {
                node_id: node_id.to_owned(),
                addr: node.addr,
            },
        )
        .await
}

/// Proposes a change of the metadata to the controller's leader.
pub(super) async fn propose(
    brokers: &Brokers,
    operation: &'static str,
    leader: &BrokerAddress,
    token: &Token,
    command: &Value,
) -> Result<(), Error> {
    let caller = &brokers.shared.caller;
    caller
        .timed(operation, admin::propose(caller, leader, token, command))
        .await
}
