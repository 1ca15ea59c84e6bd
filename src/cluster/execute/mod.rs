//! Executes the steps of a cluster.

mod admin;
pub(crate) mod canary;
mod claim;
mod earlier_records;
mod own_ca;
mod record;
mod resize;
pub(super) mod restore;
mod successor;
mod workload;

use chrono::SecondsFormat;
use kube::ResourceExt;
use rivven_fsm::cluster::Step::{self, ExpandVolume, RestartPod, TryExpansion};
use rivven_fsm::cluster::rebuild::Stage;
use rivven_fsm::cluster::{Move, Object};
use serde_json::Value;

use self::admin::{bootstrap, run_on_leader};
use self::canary::{create_canary, record_canary};
use self::claim::Claim;
use self::own_ca::OwnCa;
use self::record::annotate;
use self::workload::Workload;
use super::checks::replacement;
use super::observe::live::object_name;
use super::optional::Optional;
use super::view::ClusterView;
use super::{losses, moves, rejections};
use crate::annotations::{self, Annotations};
use crate::api::RivvenCluster;
use crate::broker::Login;
use crate::k8s::key::ObjectKey;
use crate::k8s::object;
use crate::k8s::secret::Texts;
use crate::k8s::write::apply::{delete_owned, random_hex};
use crate::k8s::write::error::{StepError, StepResult};
use crate::k8s::write::executor::Executor;
use crate::names;
use crate::reconcile::Context;
use crate::shared::auth_secret::cache_auth_secret;

/// Runs one step and returns a message that describes what was done.
pub(super) async fn execute(
    ctx: &Context,
    cluster: &mut RivvenCluster,
    view: &ClusterView,
    step: &Step,
) -> StepResult {
    let executor = &ctx.executor;
    earlier_records::record(executor, cluster, view, step).await?;
    match step {
        Step::AddFinalizer
        | Step::Apply(_)
        | Step::CreateVolume
        | Step::CreateCanary { .. }
        | Step::RecordCanary(_)
        | Step::RecordRebuild(Stage::Protected) => executor.ensure_leader()?,
        _ if step.is_background() => executor.ensure_leader()?,
        _ => executor.ensure_sole_leader().await?,
    }
    let outcome = match Box::pin(successor::ensure_successor_can_start(
        executor, cluster, view, step,
    ))
    .await
    {
        Ok(()) => Box::pin(run_step(ctx, cluster, view, step)).await,
        Err(error) => Err(error),
    };
    let optional = Optional {
        memory: &executor.memory,
        cluster,
        desired: &view.desired,
    };
    match (step, outcome) {
        (Step::Apply(object) | Step::DeleteObject { object, .. }, Err(error))
            if error.is_refusal() && optional.contains(*object, view.live.contains_key(object)) =>
        {
            optional.record_refusal(*object, &error.to_string());
            Err(error.into_remembered_rejection())
        }
        // A webhook that supports no dry run refuses only now.
        (Step::OrphanStatefulSet { .. }, Err(error))
            if error.is_refusal() && view.observation.recovery.rebuild.is_for_single_broker() =>
        {
            replacement::record_refusal(
                &executor.read_cache,
                ObjectKey::of(cluster),
                error.to_string(),
            );
            Err(error.into_remembered_rejection())
        }
        (_, outcome) => remember_outcome(executor, step, outcome),
    }
}

/// Returns the kind and the name of the object that a step changes without [`Executor::store`].
pub(super) fn target(cluster: &str, step: &Step) -> Option<(&'static str, String)> {
    const CLAIM: &str = "PersistentVolumeClaim";
    let owned = |object: Object| (object.kind(), object_name(cluster, object));
    Some(match step {
        Step::DeleteObject { object, .. } => owned(*object),
        Step::Scale { .. } | Step::OrphanStatefulSet { .. } | Step::DeleteStatefulSet { .. } => {
            owned(Object::StatefulSet)
        }
        Step::RestartPod { ordinal, .. } | Step::DeletePod { ordinal, .. } => {
            ("Pod", names::pod(cluster, *ordinal))
        }
        Step::CreateVolume => (CLAIM, names::claim(cluster, 0)),
        Step::ExpandVolume { claim, .. }
        | Step::ReleaseVolume { claim, .. }
        | Step::LabelClaim { claim, .. }
        | Step::DeleteVolume { claim, .. } => (CLAIM, claim.clone()),
        _ => return None,
    })
}

#[allow(clippy::too_many_lines, reason = "one arm for each step")]
async fn run_step(
    ctx: &Context,
    cluster: &mut RivvenCluster,
    view: &ClusterView,
    step: &Step,
) -> StepResult {
    let (executor, brokers) = (&ctx.executor, &ctx.observer.brokers);
    let key = ObjectKey::of(cluster);
    let own_ca = || match &view.own_ca {
        Some(view) => Ok(OwnCa {
            executor,
            namespace: key.namespace,
            view,
            now: ctx.now(),
        }),
        None => Err(StepError::Internal("the CA was not observed".to_owned())),
    };
    let volume = |name, uid| Claim {
        executor,
        cluster: key,
        name,
        uid,
    };
    let set = Workload {
        executor,
        cluster: key,
        view,
    };
    match step {
        Step::AddFinalizer => {
            let mark = annotations::NEW_DEFAULTS.patch(view.has_new_defaults.then_some(&true));
            executor.add_finalizer(cluster, mark).await?;
            Ok("finalizer added".to_owned())
        }
        Step::RemoveFinalizer => executor.set_finalizer(cluster, false).await,
        Step::Apply(object) => apply_object(&set, *object).await,
        Step::DeleteObject { object, uid } => {
            delete_owned(executor, view.live.get(object), uid).await
        }
        Step::CreateVolume => claim::create(executor, view).await,
        Step::ReleaseVolume {
            claim,
            uid,
            restored,
        } => {
            restore::record_restore(executor, &mut cluster.clone(), view, restored).await?;
            volume(claim, uid).release(restored).await
        }
        Step::AdoptVolume { claim, uid } => volume(claim, uid).adopt().await,
        Step::ExpandVolume { claim, uid, bytes } => volume(claim, uid).expand(view, *bytes).await,
        Step::TryExpansion { claim, uid, bytes } => volume(claim, uid).try_expansion(*bytes).await,
        Step::RecordGrowth { claim, uid, bytes } => volume(claim, uid).record_growth(*bytes).await,
        Step::RecordEmpty { claim, uid, since } => volume(claim, uid).record_empty(*since).await,
        Step::KeepVolume { claim, uid } => volume(claim, uid).keep().await,
        Step::DeleteVolume { claim, uid } => volume(claim, uid).delete(view).await,
        Step::Bootstrap { founder } => bootstrap(view, brokers, *founder).await,
        Step::CreateCanary { container, state } => {
            create_canary(executor, cluster, view, brokers, container).await?;
            record_canary(executor, cluster, view, state).await
        }
        Step::RecordCanary(state) => record_canary(executor, cluster, view, state).await,
        Step::RecordRebuild(stage) => {
            restore::record_rebuild(executor, cluster, view, *stage).await
        }
        Step::StartEmpty => restore::start_empty(executor, cluster, view).await,
        Step::RetainVolume { volume } => restore::retain_volume(executor, cluster, volume).await,
        Step::MarkFormed => mark_formed(executor, cluster).await,
        Step::RecordMoves { moves } => record_moves(executor, cluster, moves).await,
        Step::AddLearner { .. }
        | Step::ChangeVoters { .. }
        | Step::TransferController { .. }
        | Step::ElectLeaders { .. }
        | Step::Reassign { .. } => {
            let outcome = run_on_leader(key.name, view, brokers, step).await;
            // Cached responses are stale, even after an error: only the response may be lost.
            brokers
                .invalidate(view.members.iter().map(|(_, address)| address))
                .await;
            outcome
        }
        Step::HaltRollout {
            broker,
            revision,
            reason,
            message,
        } => {
            let why = format!("{reason}: {message}");
            set.halt_rollout(*broker, revision, &why).await
        }
        Step::Scale { uid, replicas } => set.scale(uid, *replicas).await,
        Step::OrphanStatefulSet { uid } => set.orphan(uid).await,
        Step::DeleteStatefulSet { uid } => set.delete(uid).await,
        Step::DeletePod { ordinal, uid } => set.delete_pod(*ordinal, uid).await,
        Step::RestartPod { ordinal, uid } => set.restart_pod(*ordinal, uid).await,
        Step::ResizePod { ordinal, uid } => {
            let pod = names::pod(key.name, *ordinal);
            resize::resize_pod(executor, view, [key.namespace, &pod, uid]).await
        }
        Step::CreateCa => own_ca()?.create().await,
        Step::RecordCaPublication { id } => own_ca()?.record_publication(id).await,
        Step::IssueCertificate { issuer, trusted } => own_ca()?.issue(issuer, trusted).await,
        Step::UpdateSecret { name } => own_ca()?.update(name).await,
        Step::RecordCa { id } => {
            annotate(executor, cluster, annotations::CA.patch(Some(id))).await?;
            Ok(format!("annotation {} updated", annotations::CA))
        }
        Step::RecordCaReplacement => {
            let patch = annotations::CA_REPLACED.patch(Some(&(ctx.now(), SecondsFormat::Secs)));
            annotate(executor, cluster, patch).await?;
            Ok(format!("annotation {} updated", annotations::CA_REPLACED))
        }
        Step::RecordAborted {
            claim,
            uid,
            has_aborted,
        } => volume(claim, uid).record_aborted(*has_aborted).await,
        Step::RecordLosses { losses } => {
            let annotations = losses::patch(cluster, &view.losses, losses);
            annotate(executor, cluster, annotations).await?;
            let updated = if losses.is_empty() {
                annotations::LOSSES_SEEN
            } else {
                annotations::RECORDS_LOST
            };
            Ok(format!("annotation {updated} updated"))
        }
        Step::RecordNamespaces { namespaces } => {
            let text = Some(namespaces.join(",")).filter(|it| !it.is_empty());
            let annotations = annotations::USED_BY.patch(text.as_deref());
            annotate(executor, cluster, annotations).await?;
            Ok(format!("annotation {} updated", annotations::USED_BY))
        }
        Step::LabelClaim { claim, uid } => {
            volume(claim, uid)
                .label(view.claim_patches.get(claim).cloned().unwrap_or_default())
                .await
        }
        // With the claim's own time, no difference between clocks can repeat this step or skip the next one.
        Step::RefreshPod {
            ordinal,
            pending_since,
        } => {
            let pod = names::pod(key.name, *ordinal);
            executor
                .refresh_pod(key.namespace, &pod, *pending_since)
                .await?;
            Ok(format!(
                "pod {pod} annotated, so that the kubelet grows its file system now"
            ))
        }
        Step::Job(step) => executor.end_job(key.namespace, step).await,
    }
}

async fn mark_formed(executor: &Executor, cluster: &mut RivvenCluster) -> StepResult {
    let annotations = annotations::FORMED.patch(cluster.uid().as_deref());
    annotate(executor, cluster, annotations).await?;
    Ok("recorded that the cluster was formed".to_owned())
}

async fn record_moves(
    executor: &Executor,
    cluster: &mut RivvenCluster,
    moves: &[Move],
) -> StepResult {
    let value = (!moves.is_empty()).then(|| moves::text(moves));
    annotate(
        executor,
        cluster,
        annotations::MOVES.patch(value.as_deref()),
    )
    .await?;
    Ok(format!("recorded that {} replicas are moving", moves.len()))
}

async fn apply_object(set: &Workload<'_>, object: Object) -> StepResult {
    let (executor, view) = (set.executor, set.view);
    let secret = match object {
        Object::AuthSecret => Some(secret_data(view)?),
        _ => None,
    };
    let previous = match object {
        Object::StatefulSet => replaced_set(view),
        _ => None,
    };
    let live = view.live.get(&object).or(previous.as_ref());
    let desired = view.desired.get(&object);
    let (stored, message) = executor.store(desired, live, secret).await?;
    if object == Object::AuthSecret {
        // Secrets are not watched, so the next reconcile would read it.
        cache_auth_secret(
            &executor.read_cache,
            &executor.memory,
            set.cluster,
            object::typed(&stored),
        );
    } else if let (Object::StatefulSet, Some(desired)) = (object, desired) {
        set.record_rewrite(desired, live, &stored).await?;
    }
    Ok(message)
}

/// Returns the fields that were saved from a StatefulSet that is being replaced.
fn replaced_set(view: &ClusterView) -> Option<Value> {
    let map = view.desired.get(&Object::ConfigMap)?;
    object::metadata(map).load(annotations::REPLACED)
}

/// Returns the auth Secret's data: the token, generated once, and the operator's login, if any.
fn secret_data(view: &ClusterView) -> Result<Texts, StepError> {
    let token = view
        .token
        .as_ref()
        .map_or_else(random_hex, |token| Ok(token.text().to_owned()))?;
    let mut secret_data = Texts::from([(names::TOKEN_KEY.into(), token)]);
    if let Some((username, password)) = view.login.as_ref().map(Login::parts) {
        secret_data.insert(names::USERNAME_KEY.into(), username.into());
        secret_data.insert(names::PASSWORD_KEY.into(), password.into());
    }
    Ok(secret_data)
}

/// Records or clears the rejection of a volume expansion or an eviction.
pub(super) fn remember_outcome(
    executor: &Executor,
    step: &Step,
    outcome: StepResult,
) -> StepResult {
    match (step, outcome) {
        // A rejected expansion blocks only that volume's expansion.
        (ExpandVolume { uid, bytes, .. } | TryExpansion { uid, bytes, .. }, Err(error))
            if error.is_refusal() =>
        {
            rejections::record_size(&executor.memory, uid, *bytes, error.to_string());
            Err(error.into_remembered_rejection())
        }
        (RestartPod { uid, .. }, Err(StepError::Held(message))) => {
            rejections::record_eviction(&executor.memory, uid, message.clone());
            Err(StepError::Held(message))
        }
        (
            ExpandVolume { uid, .. } | TryExpansion { uid, .. } | RestartPod { uid, .. },
            Ok(done),
        ) => {
            rejections::clear(&executor.memory, uid);
            Ok(done)
        }
        (_, outcome) => outcome,
    }
}
