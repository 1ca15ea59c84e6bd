//! Restores a temporary cluster, compares it with the live cluster, and deletes it.

use std::fmt::Debug;
use std::ops::ControlFlow::{self, Break, Continue};
use std::time::Duration;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use kube::api::{Api, DeleteParams, ListParams, Preconditions};
use kube::{Resource, ResourceExt};
use rivven_contract::backup::Compared;
use rivven_fsm::status::Reason;
use rivven_operator::api::{RivvenCluster, RivvenUser};
use rivven_operator::names;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::sleep;

use super::objects;
use crate::server::{Error, Server, condition};
use crate::text::{plain, say};

const PACE: Duration = Duration::from_secs(1);

/// A result, or why the rehearsal failed.
pub type Verdict<T> = Result<T, String>;

/// Prints progress. A closed terminal or pipe must not prevent the cleanup.
pub fn report(text: &str) {
    let _ = say(text);
}

/// A cluster that this process created.
pub struct Temporary<'a> {
    pub server: &'a Server,
    pub name: &'a str,
    pub uid: &'a str,
}

impl Temporary<'_> {
    /// Waits for the restore, then compares the two clusters in a pod that is based on `template`.
    pub async fn compare(&self, template: Value) -> Result<Verdict<Compared>, Error> {
        self.server
            .create::<RivvenUser>(&objects::user(self.name, self.uid))
            .await?;
        if let Err(why) = poll(async || self.restored().await).await? {
            return Ok(Err(why));
        }
        if let Err(why) = poll(async || self.can_log_in().await).await? {
            return Ok(Err(why));
        }
        report("Comparing the records.");
        self.server
            .create::<Job>(&objects::job(self.name, self.uid, template))
            .await?;
        poll(async || self.compared().await).await
    }

    async fn get(&self) -> Result<Option<Value>, kube::Error> {
        let cluster = self.server.get::<RivvenCluster>(self.name).await?;
        Ok(cluster.filter(|cluster| cluster["metadata"]["uid"] == self.uid))
    }

    async fn restored(&self) -> Result<ControlFlow<Verdict<()>, String>, kube::Error> {
        let Some(cluster) = self.get().await? else {
            return Ok(Break(Err(
                "somebody deleted the temporary cluster".to_owned()
            )));
        };
        let status = &cluster["status"];
        Ok(
            if let Some(refusal) = condition(&cluster, "SpecAccepted", "False") {
                Break(Err(message(refusal)))
            } else if status["reason"] == Reason::RestoreFailed.as_str() {
                Break(Err(message(status)))
            } else if status["phase"] == "Ready" {
                Break(Ok(()))
            } else if status.is_null() {
                Continue("waiting for the operator".to_owned())
            } else {
                Continue(message(status))
            },
        )
    }

    async fn can_log_in(&self) -> Result<ControlFlow<Verdict<()>, String>, kube::Error> {
        Ok(match self.server.get::<RivvenUser>(self.name).await? {
            None => Break(Err(format!("somebody deleted RivvenUser {}", self.name))),
            Some(user) if user["status"]["phase"] == "Ready" => Break(Ok(())),
            Some(user) => Continue(message(&user["status"])),
        })
    }

    async fn compared(&self) -> Result<ControlFlow<Verdict<Compared>, String>, kube::Error> {
        let name = objects::job_name(self.name);
        // Read the Job before its pod, so that the pod of a finished Job is sure to have its result.
        let Some(job) = self.server.get::<Job>(&name).await? else {
            return Ok(Break(Err(format!("somebody deleted Job {name}"))));
        };
        let own = ListParams::default().labels(&format!("batch.kubernetes.io/job-name={name}"));
        let mut pods = self
            .server
            .list::<Pod>(Some(&self.server.namespace), &own)
            .await?;
        let pod = pods.pop().unwrap_or_default();
        let mut containers = pod["status"]["containerStatuses"]
            .as_array()
            .into_iter()
            .flatten();
        let container = containers.find(|container| container["name"] == names::CONTAINER);
        let state = &container.unwrap_or(&Value::Null)["state"];
        // Use the container's state, because the forwarder keeps the Job from finishing.
        let result = message(&state["terminated"]);
        let end = condition(&job, "Failed", "True").or(condition(&job, "Complete", "True"));
        Ok(match (state["terminated"]["exitCode"].as_i64(), end) {
            (Some(0), _) => Break(
                serde_json::from_str(&result)
                    .map_err(|_| format!("the comparison left no result: {result}")),
            ),
            (Some(_), _) => Break(Err(result)),
            (None, Some(end)) => Break(Err(format!(
                "the comparison left no result: {}",
                message(end)
            ))),
            (None, None) if pod.is_null() => Continue(format!(
                "no pod yet; if that persists, see: kubectl describe job {name}"
            )),
            (None, None) => Continue(message(
                condition(&pod, "PodScheduled", "False").unwrap_or(&state["waiting"]),
            )),
        })
    }

    /// Describes the volume if it may outlive its claim. Only the claim has its name, so call this before `delete`.
    pub async fn retained_volume(&self) -> Option<String> {
        let claims = self.server.api::<PersistentVolumeClaim>();
        let claim = claims.get(&names::claim(self.name, 0)).await.ok()?;
        let name = claim.spec?.volume_name?;
        let volumes = Api::<PersistentVolume>::all(self.server.client.clone());
        let policy = match volumes.get_opt(&name).await {
            Ok(volume) => volume?.spec?.persistent_volume_reclaim_policy,
            Err(_) => None,
        };
        let conjunction = match policy.as_deref() {
            Some("Retain") => "because",
            Some(_) => return None,
            None => "if",
        };
        // Deleting only the object would leave the disk.
        let patch = r#"{"spec":{"persistentVolumeReclaimPolicy":"Delete"}}"#;
        let name = plain(&name);
        Some(format!(
            "The PersistentVolume {name} stays with the restored records, {conjunction} its reclaim policy is Retain. To delete it:\n  kubectl patch pv {name} -p '{patch}'"
        ))
    }

    /// Deletes the cluster with its Jobs and its claim, and waits until they are gone.
    pub async fn delete(&self) -> Result<(), Error> {
        poll(async || {
            self.delete_one::<RivvenCluster>(self.name, Some(self.uid.to_owned()))
                .await
                .map(Break)
        })
        .await?;
        poll(async || self.deleted().await).await
    }

    async fn deleted(&self) -> Result<ControlFlow<(), String>, kube::Error> {
        // Delete the Jobs: the restore's pod holds the claim, and the compare Job should stop reading.
        for name in [names::restore(self.name), objects::job_name(self.name)] {
            let job = self.server.api::<Job>().get_opt(&name).await?;
            let is_own = |job: &Job| {
                job.owner_references()
                    .iter()
                    .any(|owner| owner.uid == self.uid)
            };
            if let Some(job) = job.filter(is_own) {
                self.delete_one::<Job>(&name, job.uid()).await?;
            }
        }
        if self.get().await?.is_some() {
            return Ok(Continue(String::new()));
        }
        // The operator deletes the claim, unless the cluster's finalizer was removed.
        let own = ListParams::default().labels(&format!("{}={}", names::CLUSTER_UID, self.uid));
        let claims = self
            .server
            .api::<PersistentVolumeClaim>()
            .list(&own)
            .await?
            .items;
        for claim in &claims {
            self.delete_one::<PersistentVolumeClaim>(&claim.name_any(), claim.uid())
                .await?;
        }
        Ok(if claims.is_empty() {
            Break(())
        } else {
            Continue(String::new())
        })
    }

    /// Deletes an object. The uid precondition protects a newer object with the same name.
    async fn delete_one<K>(&self, name: &str, uid: Option<String>) -> Result<(), kube::Error>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
            + Clone
            + Debug
            + DeserializeOwned,
    {
        let params = DeleteParams::background().preconditions(Preconditions {
            uid,
            resource_version: None,
        });
        match self.server.api::<K>().delete(name, &params).await {
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(()),
            deleted => deleted.map(drop),
        }
    }
}

fn message(of: &Value) -> String {
    plain(
        of["message"]
            .as_str()
            .or(of["reason"].as_str())
            .unwrap_or_default(),
    )
}

/// Repeats `step` until it ends, and prints what it waits for. A restore can take long, so a brief
/// outage of the API server does not end it.
async fn poll<T>(
    step: impl AsyncFn() -> Result<ControlFlow<T, String>, kube::Error>,
) -> Result<T, Error> {
    let (mut last, mut shown) = (String::new(), String::new());
    loop {
        let waiting = match step().await {
            Ok(Break(result)) => return Ok(result),
            Ok(Continue(waiting)) => waiting,
            Err(kube::Error::Api(status)) if status.code < 500 && status.code != 429 => {
                return Err(kube::Error::Api(status).into());
            }
            Err(error) => plain(&Error::from(error).to_string()),
        };
        // Print the reason for waiting only if it stays the same for two polls.
        if !waiting.is_empty() && waiting == last && waiting != shown {
            report(&format!("  {waiting}"));
            shown.clone_from(&waiting);
        }
        last = waiting;
        sleep(PACE).await;
    }
}
