//! Ends the Jobs and attempts that another container keeps running.

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use kube::api::PropagationPolicy;
use rivven_fsm::reconcile::JobStep;
use serde_json::json;

use super::error::StepResult;
use super::executor::Executor;
use crate::annotations;

const WHY: &str = "because another container kept it from ending";

impl Executor {
    pub(crate) async fn end_job(&self, namespace: &str, step: &JobStep) -> StepResult {
        match step {
            JobStep::StopAttempt { pod, uid } => {
                // Unlike a deleted pod, one that is past its deadline keeps its exit code and its log.
                let patch =
                    json!({ "metadata": { "uid": uid }, "spec": { "activeDeadlineSeconds": 1 } });
                self.merge::<Pod>(namespace, pod, patch).await?;
                Ok(format!("pod {pod} has failed, and was stopped {WHY}"))
            }
            JobStep::DeleteJob { job, uid } => {
                self.delete::<Job>(namespace, job, uid, Some(PropagationPolicy::Background))
                    .await?;
                Ok(format!("Job {job} has succeeded, and was deleted {WHY}"))
            }
            JobStep::SuspendJob { job, uid } => {
                let metadata =
                    json!({ "uid": uid, "annotations": annotations::COMPLETED.patch(Some(&true)) });
                let patch = json!({ "metadata": metadata, "spec": { "suspend": true } });
                self.merge::<Job>(namespace, job, patch).await?;
                Ok(format!("Job {job} has succeeded, and was suspended {WHY}"))
            }
        }
    }
}
