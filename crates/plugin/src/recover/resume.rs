//! Ends the pause of a cluster, and gives up its unfinished recovery if that is still safe.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use rivven_fsm::recovery::{Abandonment, abandon};
use rivven_operator::api::RivvenCluster;
use rivven_operator::names;
use serde_json::{Value, json};

use super::execute::{ATTEMPTS, version};
use super::observe::is_deleting;
use crate::annotations::{RECOVERY, annotation, unswitched_recovery};
use crate::server::{Error, Server};

/// Returns true if it has abandoned a recovery.
pub async fn resume(server: &Server, name: &str) -> Result<bool, Error> {
    for _ in 0..ATTEMPTS {
        let cluster = server.cluster(name).await?;
        // The version keeps it from ending the pause of a recovery that has begun or gone on since this read.
        let mut patch = json!({ "metadata": version(&cluster), "spec": { "paused": null } });
        let (record, mut is_last_write) = (unswitched_recovery(&cluster), true);
        if let Some(record) = &record {
            let annotation = match abandon(record, running_on(server, name).await?.as_deref()) {
                Abandonment::Resume => Value::Null,
                Abandonment::Replace(record) => {
                    (patch["spec"], is_last_write) = (json!({}), false);
                    json!(json!(record).to_string())
                }
                _ => {
                    return Err(Error::Usage(format!(
                        "{name} is being recovered, and resuming it now could start an empty broker; to continue: {}; the same command without its flags lists the other copies",
                        record.request.command(name)
                    )));
                }
            };
            patch["metadata"]["annotations"] = json!({ RECOVERY: annotation });
        }
        match server.merge::<RivvenCluster>(name, &patch).await {
            Ok(()) if is_last_write => return Ok(record.is_some()),
            Err(kube::Error::Api(status)) if status.code == 409 => {}
            written => written?,
        }
    }
    Err(Error::Usage(format!(
        "{name} has changed during each of {ATTEMPTS} attempts to resume it; run the command again"
    )))
}

/// The volume of the broker, if its claim is bound, its pod runs, and neither is being deleted.
async fn running_on(server: &Server, name: &str) -> Result<Option<String>, kube::Error> {
    let claim = server
        .get::<PersistentVolumeClaim>(&names::claim(name, 0))
        .await?;
    let pod = server.get::<Pod>(&names::pod(name, 0)).await?;
    let is_in =
        |object: &Value, phase: &str| object["status"]["phase"] == phase && !is_deleting(object);
    let claim = claim.filter(|it| is_in(it, "Bound") && annotation(it, names::RESTORING).is_none());
    let claim = claim.filter(|_| pod.is_some_and(|it| is_in(&it, "Running")));
    Ok(claim.and_then(|it| it["spec"]["volumeName"].as_str().map(str::to_owned)))
}
