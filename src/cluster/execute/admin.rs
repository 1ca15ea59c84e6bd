//! Runs the steps that are requests to the brokers' admin API.

use rivven_fsm::cluster::{Step, members};
use rivven_fsm::reconcile::ReconcileStep;
use rivven_fsm::text::count;

use crate::broker::{self, BrokerAddress, Brokers, Member};
use crate::cluster::view::ClusterView;
use crate::k8s::write::error::{StepError, StepResult};
use crate::names;

/// Sends the member list to one broker. If the cluster has formed in the meantime, the broker
/// refuses, and the next reconcile observes that.
pub(super) async fn bootstrap(view: &ClusterView, brokers: &Brokers, founder: u32) -> StepResult {
    let (Some((_, address)), Some(token)) = (view.members.get(founder as usize), &view.token)
    else {
        return Err(StepError::Internal(
            "a bootstrap was decided without a broker or its token".to_owned(),
        ));
    };
    let desired = view
        .members
        .iter()
        .take(view.observation.spec.replicas as usize);
    let members: Vec<Member> = desired.map(|(member, _)| member.clone()).collect();
    brokers.bootstrap(address, token, &members).await?;
    Ok(format!(
        "{} was bootstrapped with {} members",
        address.pod,
        members.len()
    ))
}

/// Sends a change of members or replicas to the controller leader. If leadership has moved, the
/// broker refuses or forwards it, and the next reconcile observes the result.
pub(super) async fn run_on_leader(
    cluster: &str,
    view: &ClusterView,
    brokers: &Brokers,
    step: &Step,
) -> StepResult {
    let member = |ordinal: u32| view.members.get(ordinal as usize);
    let (Some((_, leader)), Some(token)) = (
        members::leader(&view.observation).and_then(member),
        &view.token,
    ) else {
        return Err(StepError::conflict("no broker leads the controller"));
    };
    let checked = |ordinal: u32| {
        member(ordinal)
            .ok_or_else(|| StepError::Internal(format!("broker {ordinal} was not checked")))
    };
    let nodes = |ordinals: &[u32]| -> Vec<String> {
        ordinals.iter().map(|o| names::pod(cluster, *o)).collect()
    };
    let (outcome, note) = match step {
        Step::AddLearner { ordinal } => {
            let (learner, _) = checked(*ordinal)?;
            (
                brokers.add_learner(leader, token, learner).await,
                format!("{} was added as a learner", learner.node_id),
            )
        }
        Step::ChangeVoters { voters } => {
            let voters = nodes(voters);
            (
                brokers.change_voters(leader, token, &voters).await,
                format!("the voters are {}", voters.join(", ")),
            )
        }
        Step::TransferController { to } => {
            let (_, to) = checked(*to)?;
            (
                brokers.hand_over_controller(leader, token, to).await,
                format!("{} hands over to {}", leader.pod, to.pod),
            )
        }
        Step::ElectLeaders { leaders } => {
            let mut outcome = Ok(());
            for leadership in leaders {
                let partition = (leadership.topic.as_ref(), leadership.partition);
                ensure_unchanged(cluster, view, brokers, leader, partition).await?;
                let to = names::pod(cluster, leadership.to);
                outcome = brokers.elect_leader(leader, token, partition, &to).await;
                if outcome.is_err() {
                    break;
                }
            }
            (
                outcome,
                format!("leadership of {} moved", count(leaders.len(), "partition")),
            )
        }
        Step::Reassign {
            topic,
            partition,
            replicas,
        } => {
            ensure_unchanged(cluster, view, brokers, leader, (topic, *partition)).await?;
            let replicas = nodes(replicas);
            let note = format!("{topic}/{partition} is on {}", replicas.join(", "));
            (
                brokers
                    .reassign(leader, token, (topic, *partition), &replicas)
                    .await,
                note,
            )
        }
        other => {
            return Err(StepError::Internal(format!(
                "{} is not a step for a leader",
                other.name()
            )));
        }
    };
    match outcome {
        Ok(()) => Ok(note),
        // Catching up can be slow. The next reconcile observes progress and repeats no request.
        Err(broker::Error::Timeout(limit)) => Ok(format!("{note}; not answered within {limit:?}")),
        Err(error) => Err(error.into()),
    }
}

/// Rivven elects any replica, and drops any. So each partition is read again just before it is changed: a
/// replica may have fallen out of sync during the earlier requests of this reconcile. Only the broker could
/// close the race between this read and the request.
async fn ensure_unchanged(
    cluster: &str,
    view: &ClusterView,
    brokers: &Brokers,
    leader: &BrokerAddress,
    (topic, id): (&str, u32),
) -> Result<(), StepError> {
    let partitions = view.observation.known_partitions().unwrap_or_default();
    let observed = partitions
        .iter()
        .find(|it| *it.topic == *topic && it.id == id);
    // A leader with outdated users can refuse the operator's login, and must still be restarted.
    let mut addresses = vec![leader];
    addresses.extend(view.members.iter().map(|(_, address)| address));
    let ordinal = |node: &str| names::ordinal(cluster, node);
    match observed {
        Some(observed) if brokers.is_unchanged(&addresses, observed, &ordinal).await? => Ok(()),
        _ => Err(StepError::conflict(format!("{topic}/{id} has changed"))),
    }
}
