//! What a refusal is remembered as. The next look finds it there, and decides with it.

use rivven_fsm::cluster::Step::{self, ExpandVolume, RestartPod, TryExpansion};
use rivven_fsm::connect::NewTopic;
use rivven_fsm::topic::Cluster;

use super::{Executor, StepError};

type Outcome = Result<String, StepError>;

/// Remembers what became of a step of a cluster.
pub(super) fn remember_outcome(executor: &Executor, step: &Step, outcome: Outcome) -> Outcome {
    match (step, outcome) {
        // A volume that may not grow holds only its own growth up.
        (ExpandVolume { uid, bytes, .. } | TryExpansion { uid, bytes, .. }, Err(error))
            if error.is_refusal() =>
        {
            executor.refusals.note(uid, *bytes, error.to_string());
            Err(StepError::Noted(error.to_string()))
        }
        (RestartPod { uid, .. }, Err(StepError::Held(words))) => {
            executor.refusals.note_held(uid, words.clone());
            Err(StepError::Held(words))
        }
        (
            ExpandVolume { uid, .. } | TryExpansion { uid, .. } | RestartPod { uid, .. },
            Ok(done),
        ) => {
            executor.refusals.forget(uid);
            Ok(done)
        }
        (_, outcome) => outcome,
    }
}

/// Remembers that brokers do not make a topic. That holds up only the connectors that need it.
pub(super) fn remember_rejected_topic(
    executor: &Executor,
    cluster: &Cluster,
    topic: &NewTopic,
    outcome: Outcome,
) -> Outcome {
    match (cluster, outcome) {
        (Cluster::Ready { uid, .. }, Err(error)) if error.is_refusal() => {
            executor.refusals.note_topic(uid, topic, error.to_string());
            Err(StepError::Noted(error.to_string()))
        }
        (_, outcome) => outcome,
    }
}
