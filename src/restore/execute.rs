//! The steps of a restore into a running cluster.

use k8s_openapi::api::batch::v1::Job;
use kube::ResourceExt;
use kube::api::PropagationPolicy;
use rivven_fsm::restore::Step;
use rivven_fsm::text::count;

use super::observe::{LastRestore, RestoreView};
use super::sinks::Target;
use crate::api::RivvenRestore;
use crate::k8s::write::error::StepResult;
use crate::k8s::write::executor::Executor;
use crate::names;

/// Runs one step of a restore, and returns a description of the result.
pub(super) async fn step(
    executor: &Executor,
    restore: &mut RivvenRestore,
    view: &RestoreView,
    step: &Step,
) -> StepResult {
    match step {
        Step::RecordResult(_) | Step::Apply | Step::Job(_) => executor.ensure_leader()?,
        Step::Delete { .. } => executor.ensure_sole_leader().await?,
    }
    let namespace = &view.observation.meta.namespace;
    match step {
        Step::RecordResult(outcome) => {
            let last = LastRestore {
                outcome: outcome.clone(),
                missed: view.missed.clone(),
            };
            executor
                .annotate(restore, LastRestore::ANNOTATION, &last)
                .await?;
            let records = count(if outcome.dry_run { 0 } else { outcome.written }, "record");
            Ok(format!("recorded that the restore wrote {records}"))
        }
        Step::Job(step) => executor.end_job(namespace, step).await,
        Step::Apply => {
            let created = executor.write(view.desired.as_ref(), None, None).await?;
            // This comes second, because a restore whose Job is refused has not begun.
            if !restore.spec.dry_run {
                let target = Target::of(restore);
                executor.annotate(restore, Target::BEGUN, &target).await?;
            }
            Ok(created)
        }
        Step::Delete { uid } => {
            let name = names::publish(&restore.name_any());
            // The Job must outlive its pods, so that two restores never write to one topic.
            let policy = Some(PropagationPolicy::Foreground);
            executor
                .delete::<Job>(namespace, &name, uid, policy)
                .await?;
            Ok(format!("Job {name} deleted"))
        }
    }
}
