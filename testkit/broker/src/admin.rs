//! The HTTP API: health, metrics, and the cluster's administration, in the released broker's JSON
//! shapes.
#![allow(
    clippy::result_large_err,
    reason = "an answer in place of the answer is not an error to carry around"
)]

use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};
use std::io;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::AUTHORIZATION;
use hyper::http::request::Parts;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use openraft::BasicNode;
use openraft::error::{ClientWriteError, RaftError};
use openraft::raft::AppendEntriesRequest;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::broker::Core;
use crate::config::Mode;
use crate::faults::{Fate, Order};
use crate::http::{self, answer, json as reply};
use crate::membership::Heartbeat;
use crate::metadata::command::Command;
use crate::metadata::{NodeId, Proposal, ProposalAnswer, SnapshotRequest, Types, raft_id};
use crate::tls::Stream;

/// The size of a response while the `flood` fault is active.
const FLOOD: usize = 16 * 1024 * 1024;
/// The timeout of a request that is passed on to another broker.
const PEER_LIMIT: Duration = Duration::from_secs(5);

type Answer = Response<Full<Bytes>>;

/// Serves one connection.
pub(crate) async fn connection(core: Arc<Core>, stream: Stream) {
    let mut stopping = core.stopping.clone();
    let service = service_fn(move |request| {
        let core = Arc::clone(&core);
        async move { served(&core, request).await }
    });
    let connection =
        hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service);
    let mut connection = std::pin::pin!(connection);
    tokio::select! {
        _ = connection.as_mut() => return,
        _ = stopping.wait_for(|stopping| *stopping) => {}
    }
    connection.as_mut().graceful_shutdown();
    drop(connection.await);
}

/// Serves a request, and applies any injected fault.
async fn served(core: &Core, request: Request<Incoming>) -> io::Result<Answer> {
    let (head, body) = request.into_parts();
    let body = match http::body(body).await {
        Ok(body) => body,
        Err(error) => return Ok(failure(StatusCode::BAD_REQUEST, error)),
    };
    let path = head.uri.path();
    if path != "/test/faults" {
        core.faults.slow().await;
        if core.faults.floods() {
            return Ok(answer(StatusCode::OK, "text/plain", vec![b'x'; FLOOD]));
        }
    }
    let fate = core
        .faults
        .fate(|name| name == path || path == "/api/v1/propose" && proposes(&body, name));
    if fate == Some(Fate::Refused) {
        return Ok(unavailable("refused on demand"));
    }
    let answer = route(core, &head, &body).await;
    if fate == Some(Fate::ReplyLost) {
        return Err(io::Error::other("the reply is lost on demand"));
    }
    Ok(answer)
}

/// Whether the proposal in `body` contains the command `name`.
fn proposes(body: &Bytes, name: &str) -> bool {
    let proposal: Value = serde_json::from_slice(body).unwrap_or_default();
    let command = &proposal["command"];
    command == name || command.get(name).is_some()
}

async fn route(core: &Core, head: &Parts, body: &Bytes) -> Answer {
    let (method, path) = (&head.method, head.uri.path());
    if let (&Method::GET, Some(answer)) = (method, public(core, path)) {
        return answer;
    }
    if let Err(refusal) = authorized(core, head) {
        return answer(StatusCode::UNAUTHORIZED, "text/plain", refusal);
    }
    if let (true, Err(error)) = (writes(path), core.faults.room()) {
        return internal(format!("I/O error: {error}"));
    }
    let done = match (method.as_str(), path) {
        ("GET", "/membership") => Ok(membership(core)),
        ("GET", "/api/v1/metadata") => Ok(metadata(core, "eventual")),
        ("GET", "/api/v1/metadata/linearizable") => Ok(linearizable(core).await),
        ("POST", "/api/v1/bootstrap") => bootstrap(core, body).await,
        ("POST", "/api/v1/add-learner") => add_learner(core, body).await,
        ("POST", "/api/v1/change-membership") => change_membership(core, body).await,
        ("POST", "/api/v1/transfer-leadership") => transfer_leadership(core, body).await,
        ("POST", "/api/v1/trigger-election") => Ok(trigger_election(core).await),
        ("POST", "/api/v1/propose") => propose(core, body).await,
        ("POST", "/raft/heartbeat") => heartbeat(core, body),
        ("POST", "/raft/append") => append(core, body).await,
        ("POST", "/raft/vote") => vote(core, body).await,
        ("POST", "/raft/snapshot") => snapshot(core, body).await,
        ("POST", "/test/faults") if core.config.test_faults => faults(core, body),
        _ => Ok(answer(StatusCode::NOT_FOUND, "text/plain", "Not found")),
    };
    done.unwrap_or_else(|refusal| refusal)
}

/// Whether a request to this path makes Raft write log entries or a snapshot, not just a vote.
fn writes(path: &str) -> bool {
    let changes = ["bootstrap", "add-learner", "change-membership", "propose"];
    path == "/raft/snapshot"
        || path
            .strip_prefix("/api/v1/")
            .is_some_and(|change| changes.contains(&change))
}

fn authorized(core: &Core, head: &Parts) -> Result<(), &'static str> {
    let given = head
        .headers
        .get(AUTHORIZATION)
        .and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
    let given = given.ok_or("Missing Authorization: Bearer <token>")?;
    let token = core
        .config
        .cluster_auth_token
        .as_deref()
        .unwrap_or_default();
    http::same_secret(given, token.as_bytes())
        .then_some(())
        .ok_or("Invalid cluster token")
}

/// The endpoints that need no token.
fn public(core: &Core, path: &str) -> Option<Answer> {
    match path {
        "/health" => Some(health(core)),
        "/health/live" | "/health/startup" => Some(ok(&json!({ "status": "healthy" }))),
        "/health/ready" => Some(ready(core)),
        "/metrics" => Some(answer(
            StatusCode::OK,
            "text/plain; version=0.0.4",
            metrics(core),
        )),
        _ => None,
    }
}

fn health(core: &Core) -> Answer {
    let leader_id = core.metadata.metrics().current_leader;
    let (answered, word) = match leader_id {
        Some(_) => (StatusCode::OK, "healthy"),
        None => (StatusCode::SERVICE_UNAVAILABLE, "degraded"),
    };
    let body = json!({
        "status": word,
        "node_id": core.metadata.id,
        "node_id_str": core.config.node_id,
        "is_leader": core.metadata.leads(),
        "leader_id": leader_id,
        // As in the released broker: true only on a follower that knows its leader.
        "cluster_mode": leader_id.is_some_and(|leader| leader != core.metadata.id),
    });
    reply(answered, &body)
}

/// A broker is ready if it is a voter, knows the leader and has applied all entries from before its
/// start.
fn ready(core: &Core) -> Answer {
    let metrics = core.metadata.metrics();
    let voter = metrics
        .membership_config
        .voter_ids()
        .any(|voter| voter == core.metadata.id);
    if voter && metrics.current_leader.is_some() && core.registered() {
        ok(&json!({ "status": "healthy" }))
    } else {
        reply(
            StatusCode::SERVICE_UNAVAILABLE,
            &json!({ "status": "degraded" }),
        )
    }
}

fn metrics(core: &Core) -> String {
    let metrics = core.metadata.metrics();
    let membership = metrics.membership_config.membership();
    let (version, node) = (&core.config.version, &core.config.node_id);
    let mut text = format!("rivven_info{{version=\"{version}\",node_id_str=\"{node}\"}} 1\n");
    let gauges = [
        ("node_id", core.metadata.id),
        ("is_leader", u64::from(core.metadata.leads())),
        ("current_term", metrics.current_term),
        ("last_log_index", metrics.last_log_index.unwrap_or_default()),
        (
            "applied_index",
            metrics.last_applied.map_or(0, |id| id.index),
        ),
        ("cluster_voters", membership.voter_ids().count() as u64),
        ("cluster_learners", membership.learner_ids().count() as u64),
    ];
    for (name, value) in gauges {
        let _ = writeln!(
            text,
            "# TYPE rivven_raft_{name} gauge\nrivven_raft_{name} {value}"
        );
    }
    text
}

fn failure(code: StatusCode, error: impl Display) -> Answer {
    reply(
        code,
        &json!({ "error": error.to_string(), "code": code.as_u16() }),
    )
}

fn ok(body: &impl serde::Serialize) -> Answer {
    reply(StatusCode::OK, body)
}

fn internal(error: impl Display) -> Answer {
    failure(StatusCode::INTERNAL_SERVER_ERROR, error)
}

fn unavailable(error: impl Display) -> Answer {
    failure(StatusCode::SERVICE_UNAVAILABLE, error)
}

/// Like the released broker's, this redirect has no `Location`.
fn not_leader() -> Answer {
    failure(StatusCode::TEMPORARY_REDIRECT, "Not leader")
}

fn read<T: DeserializeOwned>(body: &Bytes) -> Result<T, Answer> {
    serde_json::from_slice(body).map_err(|error| failure(StatusCode::UNPROCESSABLE_ENTITY, error))
}

fn membership(core: &Core) -> Answer {
    let metrics = core.metadata.metrics();
    let membership = metrics.membership_config.membership();
    let voters: Vec<NodeId> = membership.voter_ids().collect();
    let nodes: Vec<Value> = membership
        .nodes()
        .map(|(id, node)| json!({ "id": id, "addr": node.addr, "is_voter": voters.contains(id) }))
        .collect();
    ok(&json!({ "nodes": nodes }))
}

fn metadata(core: &Core, consistency: &str) -> Answer {
    let now = core.metadata.now();
    let body = json!({
        "topics": now.topics.keys().collect::<Vec<_>>(),
        "topic_count": now.topics.len(),
        "node_count": now.nodes.len(),
        "last_applied_index": now.last_applied_index,
        "consistency": consistency,
    });
    ok(&body)
}

async fn linearizable(core: &Core) -> Answer {
    match core.metadata.raft.ensure_linearizable().await {
        Ok(_) => metadata(core, "linearizable"),
        Err(error) => unavailable(format!("Linearizable read failed: {error}")),
    }
}

#[derive(Deserialize)]
struct Member {
    node_id: String,
    addr: String,
}

#[derive(Deserialize)]
struct Bootstrap {
    members: Vec<Member>,
}

fn remember_address(core: &Core, member: &Member) {
    let mut addresses = core
        .addresses
        .lock()
        .unwrap_or_else(PoisonError::into_inner);
    addresses.insert(raft_id(&member.node_id), member.addr.clone());
}

async fn bootstrap(core: &Core, body: &Bytes) -> Result<Answer, Answer> {
    let request: Bootstrap = read(body)?;
    let answered = |code, message: &str, leader_id| {
        let success = code == StatusCode::OK;
        let body = json!({ "success": success, "message": message, "leader_id": leader_id });
        Ok(reply(code, &body))
    };
    let members: BTreeMap<NodeId, BasicNode> = request
        .members
        .iter()
        .map(|member| (raft_id(&member.node_id), BasicNode::new(&member.addr)))
        .collect();
    if members.len() != request.members.len() {
        return answered(StatusCode::BAD_REQUEST, "Node ID hash collision", None);
    }
    for member in &request.members {
        remember_address(core, member);
    }
    // In standalone mode there is nothing to do, and the released broker reports success.
    let done = match core.config.mode {
        Mode::Standalone => Ok(()),
        Mode::Cluster => core.metadata.bootstrap(members).await,
    };
    if let Err(error) = done {
        let message = format!("Bootstrap failed: {error}");
        return answered(StatusCode::INTERNAL_SERVER_ERROR, &message, None);
    }
    let leader = core.metadata.metrics().current_leader;
    answered(StatusCode::OK, "Cluster bootstrapped successfully", leader)
}

async fn add_learner(core: &Core, body: &Bytes) -> Result<Answer, Answer> {
    let member: Member = read(body)?;
    if !core.metadata.leads() {
        return Err(not_leader());
    }
    remember_address(core, &member);
    let id = raft_id(&member.node_id);
    let node = BasicNode::new(&member.addr);
    let added = core.metadata.raft.add_learner(id, node, true).await;
    added.map_err(|error| failed("add learner", &error))?;
    let body = json!({ "success": true, "message": "Learner added successfully", "node_id": id });
    Ok(ok(&body))
}

#[derive(Deserialize)]
struct ChangeMembership {
    voters: Vec<String>,
}

async fn change_membership(core: &Core, body: &Bytes) -> Result<Answer, Answer> {
    let request: ChangeMembership = read(body)?;
    if !core.metadata.leads() {
        return Err(not_leader());
    }
    let voters: std::collections::BTreeSet<NodeId> =
        request.voters.iter().map(|voter| raft_id(voter)).collect();
    let changed = core.metadata.raft.change_membership(voters, false).await;
    changed.map_err(|error| failed("change membership", &error))?;
    let body = json!({ "success": true, "message": "Membership changed successfully" });
    Ok(ok(&body))
}

fn failed(what: &str, error: &RaftError<NodeId, ClientWriteError<NodeId, BasicNode>>) -> Answer {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => not_leader(),
        _ => internal(format!("Failed to {what}: {error}")),
    }
}

#[derive(Deserialize)]
struct TransferLeadership {
    #[serde(default)]
    target_node_id: Option<String>,
}

/// Like the released broker, this only makes the target start an election, which any voter can win.
async fn transfer_leadership(core: &Core, body: &Bytes) -> Result<Answer, Answer> {
    let request: TransferLeadership = read(body)?;
    let bad = |message: &str| Err(failure(StatusCode::BAD_REQUEST, message));
    if !core.metadata.leads() {
        return bad("Not the leader - cannot transfer leadership");
    }
    let addresses = core
        .addresses
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .clone();
    let other = || {
        addresses
            .keys()
            .copied()
            .find(|node| *node != core.metadata.id)
    };
    let Some(target) = request
        .target_node_id
        .map(|target| raft_id(&target))
        .or_else(other)
    else {
        let message = "No other nodes available for leadership transfer";
        return Err(unavailable(message));
    };
    if target == core.metadata.id {
        return bad("Cannot transfer leadership to self");
    }
    let Some(address) = addresses.get(&target) else {
        return Err(failure(
            StatusCode::NOT_FOUND,
            format!("Target node {target} address unknown"),
        ));
    };
    Ok(hand_over(core, target, address).await)
}

async fn hand_over(core: &Core, target: NodeId, addr: &str) -> Answer {
    let triggered = core
        .caller
        .post::<_, Value>(addr, "/api/v1/trigger-election", &json!({}), PEER_LIMIT)
        .await;
    if let Err(error) = triggered {
        let message = format!("Cannot reach node {target} for election trigger: {error}");
        return failure(StatusCode::BAD_GATEWAY, message);
    }
    let body = json!({
        "success": true,
        "message": format!("Election triggered on node {target}"),
        "target_node_id": target,
        "note": "Check /health endpoint to see new leader",
    });
    ok(&body)
}

async fn trigger_election(core: &Core) -> Answer {
    match core.metadata.raft.trigger().elect().await {
        Ok(()) => ok(&json!({ "success": true, "message": "Election triggered on this node" })),
        Err(error) => internal(format!("Election trigger failed: {error}")),
    }
}

/// Passes a proposal on to the leader, if this follower was told its address, as the released broker does.
async fn forward(core: &Core, proposal: &Proposal) -> Option<Answer> {
    let leader = core
        .metadata
        .metrics()
        .current_leader
        .filter(|id| *id != core.metadata.id)?;
    let address = core
        .addresses
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .get(&leader)
        .cloned()?;
    let answer =
        core.caller
            .post::<_, ProposalAnswer>(&address, "/api/v1/propose", proposal, PEER_LIMIT);
    Some(match answer.await {
        Ok(answer) => ok(&answer),
        Err(error) => unavailable(format!("Leader forwarding failed: {error}")),
    })
}

async fn propose(core: &Core, body: &Bytes) -> Result<Answer, Answer> {
    let mut proposal: Proposal = read(body)?;
    if let Some(answer) = forward(core, &proposal).await {
        return Ok(answer);
    }
    if let Command::UpdatePartitionLeader { protects_isr, .. }
    | Command::ReassignPartition { protects_isr, .. } = &mut proposal.command
    {
        *protects_isr |= core.config.protects_isr;
    }
    // On a follower, Raft itself rejects the proposal and names the leader.
    let (status, response, error, redirect_to) =
        match core.metadata.propose_here(proposal.command).await {
            Ok(outcome) => (StatusCode::OK, Some(outcome), None, None),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(leader))) => (
                StatusCode::TEMPORARY_REDIRECT,
                None,
                Some("Not leader".to_owned()),
                leader.leader_id,
            ),
            Err(error) => (
                StatusCode::INTERNAL_SERVER_ERROR,
                None,
                Some(error.to_string()),
                None,
            ),
        };
    Ok(reply(
        status,
        &ProposalAnswer {
            success: status == StatusCode::OK,
            response,
            error,
            redirect_to,
        },
    ))
}

fn heartbeat(core: &Core, body: &Bytes) -> Result<Answer, Answer> {
    let heartbeat: Heartbeat = read(body)?;
    if !core.metadata.leads() {
        return Err(not_leader());
    }
    core.sessions.seen(&heartbeat.node_id);
    Ok(ok(&json!({})))
}

/// Handles `POST /test/faults`. A broker with a full disk stops leading and starts no election,
/// because the other brokers would wait for entries that it cannot write.
fn faults(core: &Core, body: &Bytes) -> Result<Answer, Answer> {
    let order: Order = read(body)?;
    core.faults.order(order);
    let room = core.faults.room().is_ok();
    core.metadata.raft.runtime_config().heartbeat(room);
    core.metadata.raft.runtime_config().elect(room);
    Ok(ok(&json!({ "success": true })))
}

async fn append(core: &Core, body: &Bytes) -> Result<Answer, Answer> {
    let request: AppendEntriesRequest<Types> = read(body)?;
    if let (false, Err(error)) = (request.entries.is_empty(), core.faults.room()) {
        return Err(internal(format!("I/O error: {error}")));
    }
    rpc(core.metadata.raft.append_entries(request).await)
}

async fn vote(core: &Core, body: &Bytes) -> Result<Answer, Answer> {
    rpc(core.metadata.raft.vote(read(body)?).await)
}

async fn snapshot(core: &Core, body: &Bytes) -> Result<Answer, Answer> {
    let SnapshotRequest { vote, meta, data } = read(body)?;
    let snapshot = openraft::Snapshot {
        meta,
        snapshot: Box::new(data),
    };
    rpc(core
        .metadata
        .raft
        .install_full_snapshot(vote, snapshot)
        .await)
}

fn rpc(done: Result<impl serde::Serialize, impl Display>) -> Result<Answer, Answer> {
    let answer = done.map_err(|error| internal(error))?;
    Ok(ok(&answer))
}
