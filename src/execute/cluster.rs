//! The steps of a cluster.

use chrono::SecondsFormat;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{DeleteParams, EvictParams, Patch, PatchParams, Preconditions, PropagationPolicy};
use kube::core::Request;
use kube::{Api, ResourceExt};
use rivven_fsm::cluster::{Leadership, Object, Restored, Step, canary, members, quantity};
use serde_json::{Value, json};

use super::canary::{create_canary, record_canary};
use super::refusals::remember_outcome;
use super::{Executor, StepError, apply};
use crate::api::RivvenCluster;
use crate::broker::{self, BrokerAddress, Brokers, Login, Member, Token};
use crate::names;
use crate::observe::caches::shallow::Shallow;
use crate::observe::pod::APPLICATION;
use crate::observe::{ClusterView, Halt, memory, moves};

/// Bytes of randomness in an admin token.
const TOKEN_BYTES: usize = 32;

/// Runs one step of a cluster. The answer is what was done, for a person.
pub(crate) async fn cluster_step(
    executor: &Executor,
    cluster: &RivvenCluster,
    view: &ClusterView,
    brokers: &Brokers,
    step: &Step,
) -> Result<String, StepError> {
    match step {
        Step::AddFinalizer | Step::Apply(_) | Step::CreateCanary { .. } | Step::RecordCanary(_) => {
            executor.may_write()?
        }
        _ => executor.may_act().await?,
    }
    ensure_claims_not_deleted(
        executor,
        &cluster.namespace().unwrap_or_default(),
        view,
        step,
    )
    .await?;
    let outcome = run_step(executor, cluster, view, brokers, step).await;
    remember_outcome(executor, step, outcome)
}

#[allow(
    clippy::too_many_lines,
    reason = "a list of steps and of how each is done"
)]
async fn run_step(
    executor: &Executor,
    cluster: &RivvenCluster,
    view: &ClusterView,
    brokers: &Brokers,
    step: &Step,
) -> Result<String, StepError> {
    let namespace = cluster.namespace().unwrap_or_default();
    let name = cluster.name_any();
    match step {
        Step::AddFinalizer => {
            let mut cluster = cluster.clone();
            if view.closed {
                let marks = cluster.annotations_mut();
                marks.insert(names::CLIENTS.to_owned(), "named".to_owned());
            }
            executor
                .set_finalizer(&cluster, true)
                .await
                .map(|()| "finalizer added".to_owned())
        }
        Step::RemoveFinalizer => executor
            .set_finalizer(cluster, false)
            .await
            .map(|()| "finalizer removed".to_owned()),
        Step::Apply(object) => apply_object(executor, view, *object).await,
        Step::DeleteObject { object, uid } => {
            let live = view.live.get(object).unwrap_or(&Value::Null);
            apply::delete(&executor.client, live, uid).await?;
            let name = live["metadata"]["name"].as_str().unwrap_or_default();
            Ok(format!("{} {name} deleted", object.kind()))
        }
        Step::CreateVolume => executor.write(view.volume.as_ref(), None, None).await,
        Step::ReleaseVolume {
            claim,
            uid,
            restored,
        } => {
            // No backup has the canary topic.
            if cluster.annotations().contains_key(names::CANARY) {
                record_canary(executor, &mut cluster.clone(), &canary::State::default()).await?;
            }
            let mark = json!({ names::RESTORING: null });
            let patch = json!({ "metadata": { "uid": uid, "annotations": mark } });
            executor
                .merge::<PersistentVolumeClaim>(&namespace, claim, patch)
                .await?;
            let Restored { point, records } = restored;
            // The pod that knows them may be gone.
            let what = if point.is_empty() {
                "the records of the backup".to_owned()
            } else {
                format!("{records} records of the restore point {point}")
            };
            Ok(format!("volume claim {claim} holds {what}"))
        }
        Step::AdoptVolume { claim, uid } => {
            // All labels: the watches see it by them.
            let mut labels = json!(names::labels(&name));
            labels[names::CLUSTER_UID] = json!(cluster.uid());
            let patch = json!({ "metadata": { "uid": uid, "labels": labels } });
            executor
                .merge::<PersistentVolumeClaim>(&namespace, claim, patch)
                .await?;
            Ok(format!("volume claim {claim} adopted"))
        }
        Step::Bootstrap { founder } => bootstrap(view, brokers, *founder).await,
        Step::CreateCanary { container } => {
            create_canary(executor, cluster, view, brokers, container).await
        }
        Step::RecordCanary(state) => record_canary(executor, &mut cluster.clone(), state).await,
        Step::MarkFormed => {
            let mark = json!({ names::FORMED: cluster.uid() });
            let patch = json!({ "metadata": { "uid": cluster.uid(), "annotations": mark } });
            executor
                .merge::<RivvenCluster>(&namespace, &name, patch)
                .await?;
            Ok("noted that the cluster was formed".to_owned())
        }
        Step::HaltRollout {
            broker,
            revision,
            reason,
            message,
        } => {
            halt_rollout(
                executor,
                &namespace,
                &name,
                view,
                (*broker, revision),
                &format!("{reason}: {message}"),
            )
            .await
        }
        Step::ExpandVolume { claim, uid, bytes } => {
            ensure_size_not_requested(executor, &namespace, view, claim, *bytes).await?;
            let at = view
                .observation
                .seen_at
                .to_rfc3339_opts(SecondsFormat::Secs, true);
            let asked = json!({ names::ASKED: bytes.to_string(), names::ASKED_AT: at });
            let patch = json!({
                "metadata": { "uid": uid, "annotations": asked },
                "spec": { "resources": { "requests": { "storage": quantity(*bytes) } } },
            });
            executor
                .merge::<PersistentVolumeClaim>(&namespace, claim, patch)
                .await?;
            Ok(format!(
                "{} asked for of volume claim {claim}",
                quantity(*bytes)
            ))
        }
        Step::TryExpansion { claim, uid, bytes } => {
            let api = Api::<PersistentVolumeClaim>::namespaced(executor.client.clone(), &namespace);
            let patch = json!({
                "metadata": { "uid": uid },
                "spec": { "resources": { "requests": { "storage": quantity(*bytes) } } },
            });
            let dry = PatchParams {
                dry_run: true,
                ..PatchParams::default()
            };
            api.patch(claim, &dry, &Patch::Merge(patch)).await?;
            Ok(format!(
                "volume claim {claim} may have {}",
                quantity(*bytes)
            ))
        }
        Step::RecordGrowth { claim, uid, bytes } => {
            let note = json!({ names::GROWS_TO: bytes.map(|bytes| bytes.to_string()) });
            let patch = json!({ "metadata": { "uid": uid, "annotations": note } });
            executor
                .merge::<PersistentVolumeClaim>(&namespace, claim, patch)
                .await?;
            let size = bytes.map_or_else(|| "what the spec says".to_owned(), quantity);
            Ok(format!(
                "noted on volume claim {claim} that volumes have {size}"
            ))
        }
        Step::OrphanStatefulSet { uid } => {
            let set = names::stateful_set(&name);
            executor
                .delete::<StatefulSet>(&namespace, &set, uid, Some(PropagationPolicy::Orphan))
                .await?;
            Ok(format!(
                "StatefulSet {set} taken away from around its brokers; it is made anew"
            ))
        }
        Step::Scale { uid, replicas } => {
            let set = names::stateful_set(&name);
            // By the version that was looked at: a larger one that somebody just asked for is
            // not lowered unseen.
            let live = view.live.get(&Object::StatefulSet).unwrap_or(&Value::Null);
            let metadata =
                json!({ "uid": uid, "resourceVersion": live["metadata"]["resourceVersion"] });
            let patch = json!({ "metadata": metadata, "spec": { "replicas": replicas } });
            executor
                .merge::<StatefulSet>(&namespace, &set, patch)
                .await?;
            Ok(format!("StatefulSet {set} scaled to {replicas}"))
        }
        Step::DeletePod { ordinal, uid } => {
            let pod = names::pod(&name, *ordinal);
            executor.delete::<Pod>(&namespace, &pod, uid, None).await?;
            Ok(format!("pod {pod}, which no StatefulSet keeps, is stopped"))
        }
        Step::RecordMoves { moves } => {
            let note = if moves.is_empty() {
                Value::Null
            } else {
                json!(moves::text(moves))
            };
            // With the version: a note that was made from a view of the past must not replace a
            // later one.
            let version = cluster.resource_version();
            let metadata = json!({ "uid": cluster.uid(), "resourceVersion": version, "annotations": { names::MOVES: note } });
            executor
                .merge::<RivvenCluster>(&namespace, &name, json!({ "metadata": metadata }))
                .await?;
            Ok(format!(
                "noted that {} replicas are on the move",
                moves.len()
            ))
        }
        Step::RecordEmpty { claim, uid, since } => {
            let since = since.map(|since| since.to_rfc3339_opts(SecondsFormat::Millis, true));
            let patch =
                json!({ "metadata": { "uid": uid, "annotations": { names::EMPTY_SINCE: since } } });
            executor
                .merge::<PersistentVolumeClaim>(&namespace, claim, patch)
                .await?;
            Ok(format!(
                "noted on volume claim {claim} whether its broker is empty"
            ))
        }
        Step::AddLearner { .. }
        | Step::ChangeVoters { .. }
        | Step::TransferController { .. }
        | Step::ElectLeaders { .. }
        | Step::Reassign { .. } => {
            let outcome = at_leader(&name, view, brokers, step).await;
            // Earlier answers are outdated, whether the call took effect or its reply was lost.
            brokers
                .ask_anew(view.members.iter().map(|(_, address)| address))
                .await;
            outcome
        }
        Step::RestartPod { ordinal, uid } => {
            let pod = names::pod(&name, *ordinal);
            executor.evict(&namespace, &pod, uid).await?;
            Ok(format!(
                "pod {pod} evicted; it restarts at the wanted revision"
            ))
        }
        Step::DeleteStatefulSet { uid } => {
            // Foreground: the set stays until its pods are gone, so "the set is gone" means
            // that the brokers stopped.
            let set = names::stateful_set(&name);
            executor
                .delete::<StatefulSet>(&namespace, &set, uid, Some(PropagationPolicy::Foreground))
                .await?;
            Ok(format!("StatefulSet {set} deleted; its brokers stop first"))
        }
        Step::KeepVolume { claim, uid } => {
            let patch = json!({ "metadata": { "uid": uid, "labels": { APPLICATION: null } } });
            executor
                .merge::<PersistentVolumeClaim>(&namespace, claim, patch)
                .await?;
            Ok(format!(
                "volume claim {claim} stays, and no application claims it"
            ))
        }
        Step::DeleteVolume { claim, uid } => {
            executor
                .delete::<PersistentVolumeClaim>(&namespace, claim, uid, None)
                .await?;
            Ok(format!("volume claim {claim} deleted"))
        }
    }
}

/// Closes the race between a volume claim that somebody has just deleted and a watch that is
/// behind: the claim's records would go with the broker that the step stops.
async fn ensure_claims_not_deleted(
    executor: &Executor,
    namespace: &str,
    view: &ClusterView,
    step: &Step,
) -> Result<(), StepError> {
    let brokers = view.observation.brokers.iter();
    let stopped = brokers.filter(|broker| broker.pod.is_some() && step.stops(broker.ordinal));
    let api = Api::<PersistentVolumeClaim>::namespaced(executor.client.clone(), namespace);
    for claim in stopped
        .filter_map(|broker| broker.claim.as_ref())
        .filter(|claim| !claim.deleting)
    {
        let live = api.get_metadata_opt(&claim.name).await?;
        if live.is_some_and(|live| live.metadata.deletion_timestamp.is_some()) {
            return Err(StepError::Moved(format!(
                "volume claim {} was deleted",
                claim.name
            )));
        }
    }
    Ok(())
}

/// Closes the race between a request for a size and a watch that is behind: it would be made
/// again, and seem to be of a later time.
async fn ensure_size_not_requested(
    executor: &Executor,
    namespace: &str,
    view: &ClusterView,
    claim: &str,
    bytes: u64,
) -> Result<(), StepError> {
    let mut seen = view.observation.claims();
    if seen.any(|seen| seen.name == claim && seen.asked == Some(bytes)) {
        // It is asked for once more, as a person has changed the request or it was refused.
        return Ok(());
    }
    let api = Api::<PersistentVolumeClaim>::namespaced(executor.client.clone(), namespace);
    let live = api.get_metadata_opt(claim).await?;
    let asked = live.and_then(|live| live.annotations().get(names::ASKED).cloned());
    if asked == Some(bytes.to_string()) {
        let size = quantity(bytes);
        return Err(StepError::Moved(format!(
            "{size} was asked for of volume claim {claim} already"
        )));
    }
    Ok(())
}

/// Notes on the StatefulSet that the rollout of its template was halted.
async fn halt_rollout(
    executor: &Executor,
    namespace: &str,
    cluster: &str,
    view: &ClusterView,
    (broker, revision): (u32, &str),
    why: &str,
) -> Result<String, StepError> {
    let halt = Halt {
        template: view.template.clone(),
        revision: revision.to_owned(),
        broker,
        message: format!(
            "the rollout was halted, and the last spec that every broker ran well on is in force: {why}"
        ),
    };
    let live = view.live.get(&Object::StatefulSet).unwrap_or(&Value::Null);
    // By the version that was looked at: the template must still be the one that is said to be
    // broken.
    let metadata = json!({
        "uid": live["metadata"]["uid"],
        "resourceVersion": live["metadata"]["resourceVersion"],
        "annotations": { names::HALTED: json!(halt).to_string() },
    });
    let patch = json!({ "metadata": metadata });
    executor
        .merge::<StatefulSet>(namespace, &names::stateful_set(cluster), patch)
        .await?;
    Ok(halt.message)
}

async fn apply_object(
    executor: &Executor,
    view: &ClusterView,
    object: Object,
) -> Result<String, StepError> {
    let secret = match object {
        Object::AuthSecret => Some(keys(view)?),
        _ => None,
    };
    let remains = match object {
        Object::StatefulSet => replaced(view),
        _ => None,
    };
    let live = view.live.get(&object).or(remains.as_ref());
    executor
        .write(view.desired.get(&object), live, secret)
        .await
}

impl Executor {
    /// Merges a patch into an object; preconditions stand in its metadata.
    async fn merge<K>(&self, namespace: &str, name: &str, patch: Value) -> Result<(), StepError>
    where
        K: kube::Resource<DynamicType = (), Scope = kube::core::NamespaceResourceScope>
            + Clone
            + serde::de::DeserializeOwned
            + std::fmt::Debug,
    {
        let api = Api::<K>::namespaced(self.client.clone(), namespace);
        api.patch(name, &PatchParams::default(), &Patch::Merge(patch))
            .await?;
        Ok(())
    }

    /// Deletes this very object and no other of its name.
    pub(super) async fn delete<K>(
        &self,
        namespace: &str,
        name: &str,
        uid: &str,
        propagation_policy: Option<PropagationPolicy>,
    ) -> Result<(), StepError>
    where
        K: kube::Resource<DynamicType = (), Scope = kube::core::NamespaceResourceScope>
            + Clone
            + serde::de::DeserializeOwned
            + std::fmt::Debug,
    {
        let preconditions = Some(Preconditions {
            uid: Some(uid.to_owned()),
            resource_version: None,
        });
        let params = DeleteParams {
            preconditions,
            propagation_policy,
            ..DeleteParams::default()
        };
        match Api::<K>::namespaced(self.client.clone(), namespace)
            .delete(name, &params)
            .await
        {
            Ok(_) => Ok(()),
            // Somebody was quicker.
            Err(kube::Error::Api(status)) if status.code == 404 => {
                Err(StepError::Moved(status.message))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Evicts a pod: the API server counts it against the disruption budget, so that a drain and
    /// the operator never take two brokers at once.
    async fn evict(&self, namespace: &str, pod: &str, uid: &str) -> Result<(), StepError> {
        let this_one = DeleteParams {
            preconditions: Some(Preconditions {
                uid: Some(uid.to_owned()),
                resource_version: None,
            }),
            ..DeleteParams::default()
        };
        let params = EvictParams {
            delete_options: Some(this_one),
            ..EvictParams::default()
        };
        let api = Api::<Pod>::namespaced(self.client.clone(), namespace);
        api.evict(pod, &params).await?;
        Ok(())
    }

    pub(super) async fn set_finalizer<K>(&self, object: &K, wanted: bool) -> Result<(), StepError>
    where
        K: kube::Resource<DynamicType = (), Scope = kube::core::NamespaceResourceScope>
            + Clone
            + serde::de::DeserializeOwned
            + std::fmt::Debug,
    {
        self.may_write()?;
        let mut finalizers: Vec<String> = object
            .finalizers()
            .iter()
            .filter(|name| *name != names::FINALIZER)
            .cloned()
            .collect();
        if wanted {
            finalizers.push(names::FINALIZER.to_owned());
        }
        // A merge patch replaces the whole list: with the resourceVersion it cannot undo what
        // somebody else just wrote.
        let mut metadata =
            json!({ "resourceVersion": object.resource_version(), "finalizers": finalizers });
        let remembered = memory::of(object.annotations());
        if wanted && !remembered.is_empty() {
            // They went with the finalizer, and from now on they count as they stand there.
            metadata["annotations"] = json!(remembered);
        }
        let patch = json!({ "metadata": metadata });
        let request = Request::new(K::url_path(&(), object.namespace().as_deref()))
            .patch(
                &object.name_any(),
                &PatchParams::default(),
                &Patch::Merge(patch),
            )
            .map_err(kube::Error::BuildRequest)?;
        // The answer need not be readable as its type.
        match self.client.request::<Shallow>(request).await {
            // The last finalizer went by another hand, and the object with it: what was wanted is
            // so.
            Err(kube::Error::Api(status)) if status.code == 404 && !wanted => Ok(()),
            done => Ok(done.map(drop)?),
        }
    }
}

/// Tells one broker of all. If the cluster was formed meanwhile, the broker refuses, and the next
/// reconcile sees it.
async fn bootstrap(
    view: &ClusterView,
    brokers: &Brokers,
    founder: u32,
) -> Result<String, StepError> {
    let (Some((_, address)), Some(token)) = (view.members.get(founder as usize), &view.token)
    else {
        return Err(StepError::Internal(
            "a bootstrap was decided without a broker or its token".to_owned(),
        ));
    };
    let wanted = view.members.iter().take(view.observation.replicas as usize);
    let members: Vec<Member> = wanted.map(|(member, _)| member.clone()).collect();
    brokers.bootstrap(address, token, &members).await?;
    Ok(format!(
        "{} was told of {} members",
        address.pod,
        members.len()
    ))
}

/// The controller's leader makes changes of members and replicas. If another broker leads by now,
/// this one refuses, and the next reconcile sees it.
async fn at_leader(
    cluster: &str,
    view: &ClusterView,
    brokers: &Brokers,
    step: &Step,
) -> Result<String, StepError> {
    let member = |ordinal: u32| view.members.get(ordinal as usize);
    let (Some((_, leader)), Some(token)) = (
        members::leader(&view.observation).and_then(member),
        &view.token,
    ) else {
        return Err(StepError::Moved(
            "no broker leads the controller".to_owned(),
        ));
    };
    let nodes = |ordinals: &[u32]| -> Vec<String> {
        ordinals.iter().map(|o| names::pod(cluster, *o)).collect()
    };
    let (outcome, note) = match step {
        Step::AddLearner { ordinal } => {
            let Some((joins, _)) = member(*ordinal) else {
                return Err(StepError::Internal(format!(
                    "broker {ordinal} was not looked at"
                )));
            };
            (
                brokers.add_learner(leader, token, joins).await,
                format!("{} learns what the others know", joins.node_id),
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
            let to = names::pod(cluster, *to);
            (
                brokers.transfer_controller(leader, token, &to).await,
                format!("{} hands over to {to}", leader.pod),
            )
        }
        Step::ElectLeaders { leaders } => {
            let outcome = elect_leaders(brokers, leader, token, cluster, leaders).await;
            (
                outcome,
                format!("{} partitions were given other leaders", leaders.len()),
            )
        }
        Step::Reassign {
            topic,
            partition,
            replicas,
        } => {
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
                "{} is no step for a leader",
                other.name()
            )));
        }
    };
    match outcome {
        Ok(()) => Ok(note),
        // A broker that has much to learn takes its time: the next look sees how far it is, and
        // nothing is called twice.
        Err(broker::Error::Timeout(limit)) => Ok(format!("{note}; not answered within {limit:?}")),
        Err(error) => Err(error.into()),
    }
}

async fn elect_leaders(
    brokers: &Brokers,
    leader: &BrokerAddress,
    token: &Token,
    cluster: &str,
    leaders: &[Leadership],
) -> Result<(), broker::Error> {
    for leadership in leaders {
        let partition = (leadership.topic.as_ref(), leadership.partition);
        brokers
            .elect_leader(
                leader,
                token,
                partition,
                &names::pod(cluster, leadership.to),
            )
            .await?;
    }
    Ok(())
}

/// What is left of a StatefulSet that is being replaced.
fn replaced(view: &ClusterView) -> Option<Value> {
    let map = view.desired.get(&Object::ConfigMap)?;
    let note = map["metadata"]["annotations"][names::REPLACED].as_str()?;
    serde_json::from_str(note).ok()
}

/// The content of the operator's own Secret of a cluster: the token, made once, and its login where
/// brokers have users.
fn keys(view: &ClusterView) -> Result<Value, StepError> {
    let token = view
        .token
        .as_ref()
        .map_or_else(random_hex, |token| Ok(token.text().to_owned()))?;
    let mut keys = json!({ names::TOKEN_KEY: token });
    if let Some((username, password)) = view.login.as_ref().map(Login::parts) {
        keys[names::USERNAME_KEY] = json!(username);
        keys[names::PASSWORD_KEY] = json!(password);
    }
    Ok(keys)
}

/// A new token for the admin API of the brokers, or whatever else nobody is to guess.
pub(super) fn random_hex() -> Result<String, StepError> {
    use std::fmt::Write;
    let mut bytes = [0_u8; TOKEN_BYTES];
    getrandom::fill(&mut bytes)
        .map_err(|error| StepError::Internal(format!("no randomness: {error}")))?;
    Ok(bytes
        .iter()
        .fold(String::with_capacity(2 * TOKEN_BYTES), |mut hex, byte| {
            let _ = write!(hex, "{byte:02x}");
            hex
        }))
}
