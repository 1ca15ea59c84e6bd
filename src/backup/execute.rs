//! The steps of a backup.

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use kube::ResourceExt;
use kube::api::PropagationPolicy;
use rivven_fsm::backup::{Object, Step, Success};

use super::observe::BackupView;
use crate::api::RivvenBackup;
use crate::k8s::write::error::StepResult;
use crate::k8s::write::executor::Executor;
use crate::names;
use crate::shared::last_backup::LastBackup;

/// Runs one step of a backup, and returns a description of the result.
pub(crate) async fn backup_step(
    executor: &Executor,
    backup: &mut RivvenBackup,
    view: &BackupView,
    step: &Step,
) -> StepResult {
    match step {
        Step::Note(_) | Step::Apply(_) => executor.ensure_leader()?,
        Step::Delete { .. } => executor.ensure_sole_leader().await?,
    }
    match step {
        Step::Note(success) => record_success(executor, backup, success, None).await,
        Step::Apply(object) => {
            let (desired, live) = (view.desired.get(object), view.live.get(object));
            executor.write(desired, live, None).await
        }
        Step::Delete { object, uid } => {
            let namespace = backup.namespace().unwrap_or_default();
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

/// Records a success, and what else its run has `reported`.
pub(crate) async fn record_success(
    executor: &Executor,
    backup: &mut RivvenBackup,
    success: &Success,
    reported: Option<&LastBackup>,
) -> StepResult {
    executor.ensure_leader()?;
    let mut last = reported
        .cloned()
        .unwrap_or_else(|| LastBackup::new(backup, success.clone()));
    last.success = success.clone();
    executor
        .annotate(backup, LastBackup::ANNOTATION, &last)
        .await?;
    Ok(format!("recorded the backup of {}", success.until))
}
