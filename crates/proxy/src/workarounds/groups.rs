//! Fault: a follower that waits for its partitions is never woken, because the leader's join replaces
//! the signal. Nor does it learn that it has become the leader. And every join starts a rebalance,
//! so three members keep each other rejoining.
//!
//! So a follower's join is answered only when the leader has assigned its partitions, and does not
//! reach the broker if it has already.
//!
//! Bound: 8 bytes for each member of the groups in a [`Table`]. Forgetting one costs a rebalance.

use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use rivven_protocol::{Request, Response};
use tokio::time::sleep;

use super::table::Table;
use crate::frames::error;
use crate::shutdown::Shutdown;
use crate::upstream::Upstream;

/// The published clients wait 30 seconds for an answer.
const MAX_WAIT: Duration = Duration::from_secs(25);
const PACE: Duration = Duration::from_millis(250);

pub(super) struct Groups {
    /// Locked during a request, so that a repeated join cannot undo the leader's assignment.
    by_name: Table<String, Group>,
    hasher: RandomState,
    shutdown: Shutdown,
}

/// What the leader was told at its last join.
#[derive(Default)]
struct Group {
    generation: u32,
    leader: String,
    /// The hash of each member with its subscriptions.
    members: Vec<u64>,
    is_assigned: bool,
}

#[derive(Clone, PartialEq)]
struct Member {
    group: String,
    generation: u32,
    id: String,
}

/// The answer to a connection's next `SyncGroup`. It is fetched with the join, because another join
/// between the two would fail a new consumer. The next heartbeat reports that rebalance instead.
#[derive(Default)]
pub(crate) struct Assignment(Option<Box<(Member, Response)>>);

impl Groups {
    pub(super) fn new(shutdown: Shutdown) -> Self {
        Self {
            by_name: Table::default(),
            hasher: RandomState::new(),
            shutdown,
        }
    }

    /// A member that waits would prolong the broker's stop, and would get no answer once its password has ended.
    fn may_wait(&self, started: Instant, has_login: bool) -> bool {
        started.elapsed() < MAX_WAIT && !self.shutdown.has_begun() && has_login
    }

    pub(super) async fn join(
        &self,
        mut request: Request,
        has_login: impl Fn() -> bool,
        assignment: &mut Assignment,
        broker: &mut Upstream,
    ) -> Result<Response> {
        let started = Instant::now();
        assignment.0 = None;
        loop {
            let Request::JoinGroup {
                group_id,
                member_id,
                protocol_type,
                subscriptions,
                ..
            } = &request
            else {
                bail!("the request is no JoinGroup");
            };
            let mut group = self.by_name.lock(group_id.clone()).await;
            let member = Member {
                group: group_id.clone(),
                generation: group.generation,
                id: member_id.clone(),
            };
            if group.is_assigned
                && group.leader != member.id
                && group
                    .members
                    .contains(&self.hasher.hash_one((member_id, subscriptions)))
                && let answer @ Some(Response::SyncGroupResult { .. }) =
                    member.partitions(broker).await?
            {
                assignment.0 = answer.map(|answer| Box::new((member, answer)));
                return Ok(Response::JoinGroupResult {
                    generation_id: group.generation,
                    protocol_type: protocol_type.clone(),
                    member_id: member_id.clone(),
                    leader_id: group.leader.clone(),
                    members: Vec::new(),
                });
            }
            // During a rebalance, a repeated join only counts as a heartbeat, and names the leader.
            group.is_assigned = false;
            let answer = broker.insist(&request).await?;
            let Response::JoinGroupResult {
                generation_id,
                member_id: given,
                leader_id,
                members,
                ..
            } = &answer
            else {
                return Ok(answer);
            };
            if given == leader_id {
                group.generation = *generation_id;
                group.leader.clone_from(leader_id);
                group.members = members.iter().map(|it| self.hasher.hash_one(it)).collect();
            }
            if given == leader_id || !self.may_wait(started, has_login()) {
                return Ok(answer);
            }
            if let Request::JoinGroup { member_id, .. } = &mut request {
                member_id.clone_from(given);
            }
            drop((group, answer));
            sleep(PACE).await;
        }
    }

    pub(super) async fn sync(
        &self,
        request: &Request,
        has_login: impl Fn() -> bool,
        assignment: &mut Assignment,
        broker: &mut Upstream,
    ) -> Result<Response> {
        let Request::SyncGroup {
            group_id,
            generation_id,
            member_id,
            assignments,
        } = request
        else {
            bail!("the request is no SyncGroup");
        };
        let member = Member {
            group: group_id.clone(),
            generation: *generation_id,
            id: member_id.clone(),
        };
        if let Some(fetched) = assignment.0.take().filter(|fetched| fetched.0 == member) {
            return Ok(fetched.1);
        }
        if assignments.is_empty() {
            return self.wait_for_partitions(&member, has_login, broker).await;
        }
        let group = Some(self.by_name.lock(group_id.clone()).await);
        // The broker lets anybody but the leader wait, which must not hold up the group.
        let group = group.filter(|it| it.leader == member.id && it.generation == member.generation);
        let answer = broker.ask(request).await?;
        if let Some(mut group) = group {
            group.is_assigned = matches!(answer, Response::SyncGroupResult { .. });
        }
        Ok(answer)
    }

    async fn wait_for_partitions(
        &self,
        member: &Member,
        has_login: impl Fn() -> bool,
        broker: &mut Upstream,
    ) -> Result<Response> {
        let started = Instant::now();
        while self.may_wait(started, has_login()) {
            if let Some(answer) = member.partitions(broker).await? {
                return Ok(answer);
            }
            sleep(PACE).await;
        }
        Ok(error(
            "SYNC_GROUP_FAILED: REBALANCE_TIMEOUT: the group's leader has not assigned the partitions: let every member poll more often, and join again",
        ))
    }
}

impl Member {
    /// The answer to a follower's `SyncGroup`, or `None` if the broker would let it wait.
    async fn partitions(&self, broker: &mut Upstream) -> Result<Option<Response>> {
        let heartbeat = Request::Heartbeat {
            group_id: self.group.clone(),
            generation_id: self.generation,
            member_id: self.id.clone(),
        };
        if let Response::HeartbeatResult { error_code: 1.. } = broker.insist(&heartbeat).await? {
            return Ok(None);
        }
        let sync = Request::SyncGroup {
            group_id: self.group.clone(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            assignments: Vec::new(),
        };
        broker.insist(&sync).await.map(Some)
    }
}
