//! Decides whether to delete, keep or hand over a topic when its RivvenTopic is deleted.

use std::time::Duration;

use super::observation::{Deletion, NextOwner, Observation, Reported};
use super::step::Step;
use crate::facts::Cluster;
use crate::phase::Phase;
use crate::reconcile::Intent;
use crate::status::{Cause, Reason};

/// How long a deletion waits for a broker before it keeps the topic. One Git commit may delete a topic
/// and upgrade its cluster, whose brokers get no requests until the upgrade is done.
pub const RELEASE_AFTER: Duration = Duration::from_mins(30);
/// The retry delay after a broker gave no usable answer.
pub(crate) const BROKER_RETRY: Duration = Duration::from_secs(2);

pub(super) fn intent(observed: &Observation, deletion: Deletion) -> Intent<Step> {
    let next_owner = observed.owners.next_owner.as_ref();
    if let Some(next_owner) = next_owner.filter(|_| observed.is_marked()) {
        return hand_over(observed, next_owner);
    }
    if let Some(why) = why_topic_stays(observed, deletion) {
        return release(observed, Reason::TopicKept, &why);
    }
    // Another finalizer can keep the object after the deletion, when a client has a new topic of this name.
    if !observed.finalizer {
        return deleting("the object waits for other finalizers, and no longer manages the topic");
    }
    // The brokers of a cluster that is not Ready were not queried.
    let is_ready = matches!(observed.cluster, Cluster::Ready { .. });
    match &observed.reported {
        Reported::Absent if is_ready => {
            release(observed, Reason::TopicDeleted, "the topic is gone")
        }
        Reported::Present { .. } | Reported::LeftOver { .. } if is_ready => {
            // Without waiting to see it gone, because a producer's next record creates it again.
            let reason = Reason::TopicDeleted;
            deleting("the topic is being deleted")
                .with_steps([Step::DeleteTopic, Step::RemoveFinalizer { reason }])
        }
        _ => wait(observed, deletion),
    }
}

/// Keeps the topic regardless of `deleteOnRemove`, because it now belongs to the other object.
fn hand_over(observed: &Observation, to: &NextOwner) -> Intent<Step> {
    let message = format!(
        "the topic stays, and RivvenTopic {} manages it from now on",
        to.name
    );
    let steps = [
        Step::HandOver { to: to.clone() },
        Step::RemoveFinalizer {
            reason: Reason::TopicKept,
        },
    ];
    deleting(&message).with_steps(steps.into_iter().filter(|_| observed.finalizer))
}

fn why_topic_stays(observed: &Observation, deletion: Deletion) -> Option<String> {
    if !deletion.delete_topic || observed.meta.is_orphaning {
        return Some("the topic stays on the broker".to_owned());
    }
    let owners = &observed.owners;
    if owners.owned_on_cluster.is_none() {
        return Some("this object never created a topic".to_owned());
    }
    if let Some(owner) = owners
        .other_owner
        .as_ref()
        .or(owners.competing_owner.as_ref())
    {
        return Some(format!(
            "the topic stays, and RivvenTopic {owner} manages it"
        ));
    }
    let why = match observed.cluster {
        Cluster::Missing | Cluster::Terminating => {
            "the cluster is deleted or being deleted, and its topics with it"
        }
        Cluster::NotAllowed => "the cluster no longer allows topics from this namespace",
        Cluster::Ready { .. } | Cluster::NotReady { .. } | Cluster::Stopped { .. }
            if !observed.is_marked() =>
        {
            "the cluster was replaced since the topic was created"
        }
        // The topic may still exist on a cluster that cannot be read.
        Cluster::Ready { .. }
        | Cluster::NotReady { .. }
        | Cluster::Stopped { .. }
        | Cluster::Unknown { .. } => return None,
    };
    Some(why.to_owned())
}

fn wait(observed: &Observation, deletion: Deletion) -> Intent<Step> {
    let (cause, retry) = obstacle(observed);
    let why = &cause.message;
    let waited = (observed.meta.now - deletion.requested_at)
        .to_std()
        .unwrap_or_default();
    let Some(remaining) = RELEASE_AFTER
        .checked_sub(waited)
        .filter(|remaining| !remaining.is_zero())
    else {
        let message = format!("{why}, and the deletion timed out: the topic stays");
        return release(observed, Reason::TopicKept, &message);
    };
    let message = format!(
        "{why}: the topic is deleted as soon as possible; to keep it, set deleteOnRemove: false"
    );
    deleting(&message)
        .blocked_by([cause])
        .requeue_after(retry.unwrap_or(remaining))
}

/// What blocks the topic's deletion, and the requeue delay. A watch reports when the cluster is Ready,
/// but none reports when a broker answers.
fn obstacle(observed: &Observation) -> (Cause, Option<Duration>) {
    match &observed.cluster {
        Cluster::Stopped { .. } | Cluster::NotReady { .. } => {
            (observed.cluster.standing("topics"), None)
        }
        Cluster::Unknown { why } => (Cause::new(Reason::Unreadable, why), None),
        _ => (
            Cause::new(Reason::BrokerUnreachable, "the broker does not answer"),
            Some(BROKER_RETRY),
        ),
    }
}

fn release(observed: &Observation, reason: Reason, message: &str) -> Intent<Step> {
    deleting(message).with_steps(
        observed
            .finalizer
            .then_some(Step::RemoveFinalizer { reason }),
    )
}

fn deleting(message: &str) -> Intent<Step> {
    Intent::new(Phase::Terminating, Reason::Deleting, message)
}
