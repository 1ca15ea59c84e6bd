//! The HTTP API. Health and version are public; cluster administration requires a token.

use std::time::Duration;

use hyper::StatusCode;
use rivven_contract::backup::Progress;
use rivven_contract::proxy::ProxyHealth;
use rivven_contract::worker::WorkerHealth;
use rivven_fsm::retention::Millis;
use rivven_protocol::MAX_NAME_LEN;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::call::Call;
use crate::broker::calls::access::BrokerAddress;
use crate::broker::calls::caller::Caller;
use crate::broker::error::Error;
use crate::broker::text::one_line;
use crate::broker::token::Token;

/// To transfer leadership, the controller leader calls the target, and waits for its response.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// The limit for a response about all topics. The dashboard needs about 2 MiB for 10 000.
const MAX_TOPICS_BYTES: usize = 8 * 1024 * 1024;
/// A dashboard that reports more topics is not trusted.
const MAX_TOPICS: usize = 50_000;
/// The proxy reports at most 17.
const MAX_LOSSES: usize = 32;
/// The limit for a worker's response, which quotes the last error of each connector.
const MAX_WORKER_BYTES: usize = 1024 * 1024;

#[derive(Debug, PartialEq, Eq)]
pub(in crate::broker) struct Health {
    /// The response was 200 with the status `healthy`.
    pub(in crate::broker) ok: bool,
    pub(in crate::broker) node_id: String,
    /// The broker is the controller leader.
    pub(in crate::broker) leader: bool,
    pub(in crate::broker) proxy: Option<ProxyHealth>,
}

#[derive(Deserialize)]
struct HealthBody {
    status: String,
    node_id_str: String,
    is_leader: bool,
    proxy: Option<ProxyHealth>,
}

fn sanitized(mut health: ProxyHealth) -> ProxyHealth {
    health.losses = health
        .losses
        .iter()
        .take(MAX_LOSSES)
        .map(|it| one_line(it))
        .collect();
    if let Some(disk) = &mut health.disk {
        disk.io_error = disk.io_error.as_deref().map(one_line);
        let largest = disk.contents.iter_mut().flat_map(|it| &mut it.largest);
        let limited = disk.compaction.iter_mut().flat_map(|it| &mut it.limited);
        for topic in largest
            .map(|it| &mut it.topic)
            .chain(limited.map(|it| &mut it.topic))
        {
            *topic = one_line(topic);
        }
    }
    if let Some(ranges) = &mut health.aborted_ranges {
        ranges.topic = ranges.topic.as_deref().map(one_line);
    }
    health
}

/// With the dashboard on, any unknown path returns 200 with HTML (observed on 0.0.22), so the body
/// must be the expected JSON.
pub(in crate::broker) async fn health(
    caller: &Caller,
    address: &BrokerAddress,
) -> Result<Health, Error> {
    let answer = Call::get("/health").to(caller, address).await?;
    let body: HealthBody = answer.json()?;
    Ok(Health {
        ok: answer.status == StatusCode::OK && body.status == "healthy",
        node_id: one_line(&body.node_id_str),
        leader: body.is_leader,
        proxy: body.proxy.map(sanitized),
    })
}

/// Reads only the body, because a worker always returns 503 (observed on 0.0.22).
pub(in crate::broker) async fn worker_health(
    caller: &Caller,
    address: &BrokerAddress,
) -> Result<WorkerHealth, Error> {
    Call::get("/health")
        .at_most(MAX_WORKER_BYTES)
        .to(caller, address)
        .await?
        .json()
}

/// Returns the progress of a backup or restore, in percent.
pub(in crate::broker) async fn progress(
    caller: &Caller,
    address: &BrokerAddress,
) -> Result<u8, Error> {
    let answer = Call::get("/").to(caller, address).await?.success()?;
    Ok(answer.json::<Progress>()?.percent.min(100))
}

/// The version that `/metrics` reports in `rivven_info`.
pub(in crate::broker) async fn version(
    caller: &Caller,
    address: &BrokerAddress,
) -> Result<String, Error> {
    let line = Call::get("/metrics")
        .line(caller, address, "rivven_info{")
        .await?;
    line.as_deref()
        .and_then(version_in)
        .ok_or_else(|| Error::Protocol("/metrics has no rivven_info with a version".to_owned()))
}

fn version_in(line: &str) -> Option<String> {
    let (_, rest) = line
        .split_once("{version=\"")
        .or_else(|| line.split_once(",version=\""))?;
    let (version, _) = rest.split_once('"')?;
    (!version.is_empty()).then(|| one_line(version))
}

/// A topic in the dashboard. The `replication_factor` there is only a setting (observed on 0.0.22).
#[derive(Debug, PartialEq, Eq, Deserialize)]
pub(in crate::broker) struct TopicEntry {
    pub(in crate::broker) name: String,
    pub(in crate::broker) partitions: u32,
    pub(in crate::broker) message_count: u64,
    #[serde(default)]
    pub(in crate::broker) partition_offsets: Vec<PartitionOffsets>,
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
pub(in crate::broker) struct PartitionOffsets {
    pub(in crate::broker) partition: u32,
    pub(in crate::broker) earliest: u64,
    pub(in crate::broker) latest: u64,
}

/// A consumer group as the dashboard shows it.
#[derive(Debug, PartialEq, Eq, Deserialize)]
pub(in crate::broker) struct GroupEntry {
    pub(in crate::broker) group_id: String,
    /// The lag in records, summed over all topics.
    pub(in crate::broker) total_lag: u64,
}

#[derive(Deserialize)]
pub(in crate::broker) struct Dashboard {
    pub(in crate::broker) topics: Vec<TopicEntry>,
    #[serde(default)]
    pub(in crate::broker) consumer_groups: Vec<GroupEntry>,
    #[serde(default)]
    pub(in crate::broker) active_connections: Option<u64>,
    /// The broker's current time.
    #[serde(default)]
    pub(in crate::broker) timestamp: Option<Millis>,
}

/// Fetches the released broker's only response that describes more than one topic. Returns `None`
/// if there is no dashboard (404, or HTML for any path) or if the data is implausible.
pub(in crate::broker) async fn dashboard(
    caller: &Caller,
    address: &BrokerAddress,
    token: &Token,
) -> Result<Option<Dashboard>, Error> {
    let answer = Call::get("/dashboard/data")
        .at_most(MAX_TOPICS_BYTES)
        .with(token)
        .to(caller, address)
        .await?;
    if answer.status == StatusCode::NOT_FOUND {
        return Ok(None);
    }
    let dashboard = answer.success()?.json::<Dashboard>().ok();
    let is_named = |topic: &TopicEntry| topic.name.len() <= MAX_NAME_LEN;
    Ok(
        dashboard
            .filter(|data| data.topics.len() <= MAX_TOPICS && data.topics.iter().all(is_named)),
    )
}

/// A member of a cluster, for bootstrapping or for adding a learner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Member {
    /// Its node id.
    pub node_id: String,
    /// The URL at which peers reach its HTTP API.
    pub addr: String,
}

/// A member as a broker reports it.
#[derive(Debug, PartialEq, Eq, Deserialize)]
pub(in crate::broker) struct Node {
    /// The [`raft_id`] of the node id.
    #[serde(default)]
    pub(in crate::broker) id: u64,
    pub(in crate::broker) addr: String,
    pub(in crate::broker) is_voter: bool,
}

/// Returns a node's numeric Raft id: the FNV-1a hash of its node id.
pub(in crate::broker) fn raft_id(node_id: &str) -> u64 {
    let hash = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    node_id.bytes().fold(0xcbf2_9ce4_8422_2325, hash)
}

#[derive(Deserialize)]
struct MembershipBody {
    nodes: Vec<Node>,
}

/// Returns the members that the broker knows: none until it is bootstrapped or has joined.
pub(in crate::broker) async fn membership(
    caller: &Caller,
    address: &BrokerAddress,
    token: &Token,
) -> Result<Vec<Node>, Error> {
    let answer = Call::get("/membership")
        .with(token)
        .to(caller, address)
        .await?;
    Ok(answer.success()?.json::<MembershipBody>()?.nodes)
}

#[derive(Deserialize)]
struct ReadBody {
    consistency: String,
}

/// Returns true if the controller leader still has a quorum. A leader that lost it keeps reporting
/// healthy (observed). Only an explicit denial returns false, and other failures are errors: a
/// leader that is considered down would be restarted without a leadership transfer.
pub(in crate::broker) async fn reads_linearizably(
    caller: &Caller,
    address: &BrokerAddress,
    token: &Token,
) -> Result<bool, Error> {
    let path = "/api/v1/metadata/linearizable";
    let answer = Call::get(path)
        .at_most(MAX_TOPICS_BYTES)
        .with(token)
        .to(caller, address)
        .await?;
    if answer.status == StatusCode::SERVICE_UNAVAILABLE {
        return Ok(false);
    }
    Ok(answer.success()?.json::<ReadBody>()?.consistency == "linearizable")
}

/// Sends a request whose response says only whether it has succeeded.
pub(in crate::broker) async fn post(
    caller: &Caller,
    address: &BrokerAddress,
    token: &Token,
    path: &'static str,
    body: &Value,
) -> Result<(), Error> {
    let call = Call::post(path, body)?.with(token);
    call.to(caller, address).await?.success().map(drop)
}

/// The result of a leadership transfer request.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::broker) enum Handover {
    Begun,
    /// The leader lacks the target's address. It knows only the addresses that it has received
    /// since it started (read in the source of 0.0.22).
    AddressUnknown,
}

pub(in crate::broker) async fn transfer_leadership(
    caller: &Caller,
    address: &BrokerAddress,
    token: &Token,
    to: &str,
) -> Result<Handover, Error> {
    let call = Call::post(
        "/api/v1/transfer-leadership",
        &json!({ "target_node_id": to }),
    )?;
    let answer = call
        .with(token)
        .within(HANDOVER_TIMEOUT)
        .to(caller, address)
        .await?;
    if answer.status == StatusCode::NOT_FOUND {
        return Ok(Handover::AddressUnknown);
    }
    answer.success().map(|_| Handover::Begun)
}

#[derive(Deserialize)]
struct ProposalBody {
    success: bool,
    response: Option<Value>,
    error: Option<String>,
}

/// Proposes a metadata change. A 200 response may contain an error (observed).
pub(in crate::broker) async fn propose(
    caller: &Caller,
    address: &BrokerAddress,
    token: &Token,
    command: &Value,
) -> Result<(), Error> {
    let call = Call::post("/api/v1/propose", &json!({ "command": command }))?;
    outcome(
        call.with(token)
            .to(caller, address)
            .await?
            .success()?
            .json()?,
    )
}

fn outcome(proposal: ProposalBody) -> Result<(), Error> {
    let refusal = proposal
        .response
        .as_ref()
        .and_then(|response| response.get("Error"))
        .map(|error| {
            let message = error.get("message").unwrap_or(error);
            message
                .as_str()
                .map_or_else(|| message.to_string(), str::to_owned)
        });
    match refusal.or(proposal.error) {
        Some(message) => Err(Error::refused(message)),
        None if proposal.success => Ok(()),
        None => Err(Error::Protocol(
            "/api/v1/propose: neither success nor error".to_owned(),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::http::call::tests::answering;

    #[tokio::test]
    async fn health_requires_valid_json() {
        let body = r#"{"status":"healthy","node_id":1,"node_id_str":"rivven-x-0","is_leader":true,"leader_id":1,"cluster_mode":false}"#;
        for (status, ok) in [(200, true), (503, false)] {
            let (caller, address) = answering(status, body.len(), body).await;
            let expected = Health {
                proxy: None,
                ok,
                node_id: "rivven-x-0".to_owned(),
                leader: true,
            };
            assert_eq!(health(&caller, &address).await, Ok(expected));
        }
        for wrong in ["<html></html>", "", "{}", r#"{"node_id_str":1}"#] {
            let (caller, address) = answering(200, wrong.len(), wrong).await;
            assert!(health(&caller, &address).await.is_err(), "{wrong}");
        }
    }

    #[tokio::test]
    async fn progress_is_capped_at_100_percent() {
        for (body, expected) in [
            (r#"{"percent":42}"#, Ok(42)),
            (r#"{"percent":142}"#, Ok(100)),
            ("{}", Err(())),
        ] {
            let (caller, address) = answering(200, body.len(), body).await;
            let percent = progress(&caller, &address).await.map_err(drop);
            assert_eq!(percent, expected, "{body}");
        }
    }

    #[tokio::test]
    async fn proposal_error_in_http_200_is_an_error() {
        let propose = async |body: &str| {
            let (caller, address) = answering(200, body.len(), body).await;
            propose(
                &caller,
                &address,
                &Token::new("token").unwrap(),
                &json!("Noop"),
            )
            .await
        };
        let refused = r#"{"success":true,"response":{"Error":{"message":"Topic 'orders' already exists"}},"error":null,"redirect_to":null}"#;
        assert!(propose(refused).await.unwrap_err().is_already_exists());
        let created = r#"{"success":true,"response":{"TopicCreated":{"name":"orders","partitions":3}},"error":null}"#;
        assert_eq!(propose(created).await, Ok(()));
        for wrong in [
            "{}",
            r#"{"success":false}"#,
            r#"{"success":false,"error":"no quorum"}"#,
        ] {
            assert!(propose(wrong).await.is_err(), "{wrong}");
        }
    }

    #[tokio::test]
    async fn the_version_is_read_from_the_metrics_and_no_more_than_that() {
        let body =
            "# TYPE rivven_info gauge\nrivven_info{node_id_str=\"a\",version=\"0.0.22\"} 1\n";
        // The rest of the response never arrives.
        let (caller, address) = answering(200, 1_000_000, body).await;
        assert_eq!(version(&caller, &address).await.as_deref(), Ok("0.0.22"));
        for wrong in ["rivven_info{} 1", "rivven_info{version=\"\"} 1\n", ""] {
            let (caller, address) = answering(200, wrong.len(), wrong).await;
            assert!(version(&caller, &address).await.is_err(), "{wrong}");
        }
        let last = "rivven_info{version=\"0.0.22\"} 1";
        let (caller, address) = answering(200, last.len(), last).await;
        assert_eq!(
            version(&caller, &address).await.as_deref(),
            Ok("0.0.22"),
            "the last line has no end"
        );
    }
}
