//! The steps of a backup.

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::PropagationPolicy;
use rivven_fsm::backup::{Object, Step, Success};
use serde_json::{Value, json};

use super::observe::BackupView;
use super::render;
use crate::annotations;
use crate::api::RivvenBackup;
use crate::k8s::object;
use crate::k8s::write::apply::update;
use crate::k8s::write::error::{StepError, StepResult};
use crate::k8s::write::executor::Executor;
use crate::names;
use crate::shared::last_backup::LastBackup;

/// Runs one step of a backup, and returns a description of the result.
pub(super) async fn step(
    executor: &Executor,
    backup: &mut RivvenBackup,
    view: &BackupView,
    step: &Step,
) -> StepResult {
    match step {
        Step::Delete { .. } | Step::ReplaceJob { .. } => executor.ensure_sole_leader().await?,
        _ => executor.ensure_leader()?,
    }
    let namespace = backup.namespace().unwrap_or_default();
    match step {
        Step::RecordResult(success) => {
            record_success(executor, backup, success, view.last.as_ref()).await
        }
        Step::AuthorizePod { pod, uid } => authorize_pod(executor, &namespace, pod, uid).await,
        Step::ReplaceJob { job, uid } => replace_job(executor, view, job, uid).await,
        Step::SuspendBackup => suspend(executor, &view.suspension).await,
        Step::Job(step) => executor.end_job(&namespace, step).await,
        Step::Apply(object) => {
            let (desired, live) = (view.desired.get(object), view.live.get(object));
            executor.write(desired, live, None).await
        }
        Step::Delete { object, uid } => {
            let name = names::backup(&backup.name_any());
            // The object must outlive its pods, so that two backups never write to one archive.
            let policy = Some(PropagationPolicy::Foreground);
            match object {
                Object::Job => executor.delete::<Job>(&namespace, &name, uid, policy).await,
                Object::Follower => {
                    executor
                        .delete::<Deployment>(&namespace, &name, uid, policy)
                        .await
                }
                Object::CronJob => {
                    executor
                        .delete::<CronJob>(&namespace, &name, uid, policy)
                        .await
                }
            }?;
            Ok(format!("{} {name} deleted", object.kind()))
        }
    }
}

async fn authorize_pod(executor: &Executor, namespace: &str, pod: &str, uid: &str) -> StepResult {
    let metadata = json!({ "uid": uid, "annotations": annotations::VOUCHED_UID.patch(Some(uid)) });
    executor
        .merge::<Pod>(namespace, pod, json!({ "metadata": metadata }))
        .await?;
    Ok(format!("vouched for pod {pod}"))
}

/// Writes the `suspended` forms of a backup's objects.
async fn suspend(executor: &Executor, suspended: &[Value]) -> StepResult {
    for object in suspended {
        update(executor, object).await?;
    }
    Ok("suspended the backup".to_owned())
}

/// Deletes a scheduled run. Unless the schedule is suspended, it repeats the run with the present
/// template, which Kubernetes would do only at the next scheduled time.
async fn replace_job(executor: &Executor, view: &BackupView, job: &str, uid: &str) -> StepResult {
    let [desired, live]: [CronJob; 2] = [&view.desired, &view.live].map(|all| {
        all.get(&Object::CronJob)
            .map(object::typed)
            .unwrap_or_default()
    });
    let schedule = desired.spec.filter(|it| it.suspend != Some(true));
    // This comes first, because nothing would remember the run once its Job is deleted.
    if let Some(new) = schedule.and_then(|it| render::replacement(&live, it.job_template)) {
        match executor.write(Some(&json!(new)), None, None).await {
            // An interrupted attempt of this step may have created it.
            Ok(_) | Err(StepError::Moved(_)) => {}
            Err(error) => return Err(error),
        }
    }
    let namespace = live.namespace().unwrap_or_default();
    let policy = Some(PropagationPolicy::Foreground);
    executor.delete::<Job>(&namespace, job, uid, policy).await?;
    Ok(format!(
        "Job {job} deleted, because it waited with an outdated pod template"
    ))
}

/// Records a success, and what else its run has `reported`.
async fn record_success(
    executor: &Executor,
    backup: &mut RivvenBackup,
    success: &Success,
    reported: Option<&LastBackup>,
) -> StepResult {
    let mut last = reported
        .cloned()
        .unwrap_or_else(|| LastBackup::new(backup, success.clone()));
    last.success = success.clone();
    executor
        .annotate(backup, LastBackup::ANNOTATION, &last)
        .await?;
    Ok(format!("recorded the backup of {}", success.until))
}
