//! Ends the pause of a cluster, and gives up its unfinished recovery if that is still safe.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use rivven_fsm::recovery::{Abandonment, Record, abandon};
use rivven_operator::annotations::RECOVERY;
use rivven_operator::api::RivvenCluster;
use rivven_operator::names;
use rivven_operator::rebuild::recovery;
use serde_json::{Value, json};

use super::evidence::usable_volume;
use super::execute::{ATTEMPTS, annotating, unless_outdated};
use super::messages::way_back;
use crate::facts::{self, ERASED, is_deleting, unswitched_recovery};
use crate::server::{Error, Server};

/// What has become of the cluster's recovery.
pub enum Resumed {
    WithoutRecovery,
    Abandoned,
    /// It has replaced the claim already, so it cannot be given up.
    GoesOn(Record),
}

pub async fn resume(server: &Server, name: &str) -> Result<Resumed, Error> {
    // The record that this command has replaced, and its replacement.
    let mut replaced = None;
    for _ in 0..ATTEMPTS {
        let cluster = &server.read_cluster(name).await?;
        let Some(record) = unswitched_recovery(cluster) else {
            if write(server, cluster, json!({}), true).await? {
                return Ok(recovery(cluster).map_or(Resumed::WithoutRecovery, Resumed::GoesOn));
            }
            continue;
        };
        match abandon(&record, running_on(server, name).await?.as_deref()) {
            Abandonment::Resume => {
                if write(server, cluster, json!({ RECOVERY.key: ERASED }), true).await? {
                    return Ok(Resumed::Abandoned);
                }
            }
            Abandonment::Replace(new) => {
                if write_record(server, cluster, &new).await? {
                    replaced = Some((record, new));
                }
            }
            // The running command was faster. It may have begun a take-over, which only its own record shows.
            Abandonment::Refuse => match replaced.as_ref().filter(|(_, new)| *new == record) {
                Some((original, _)) => {
                    write_record(server, cluster, original).await?;
                }
                None => return Err(refusal(name, &record)),
            },
        }
    }
    Err(Error::Usage(format!(
        "{name} has changed during each of {ATTEMPTS} attempts to resume it; run the command again"
    )))
}

impl Resumed {
    pub fn notice(&self, name: &str) -> Option<String> {
        match self {
            Self::WithoutRecovery => None,
            Self::Abandoned => {
                Some("The recovery is abandoned, and the broker keeps its volume.".to_owned())
            }
            Self::GoesOn(record) => Some(format!(
                "This cancels nothing: the recovery has replaced the volume, and goes on. To follow it: {}\n{}",
                record.request.command(name),
                way_back(name, Some(record))
            )),
        }
    }
}

fn refusal(name: &str, record: &Record) -> Error {
    Error::Usage(format!(
        "{name} is being recovered, and resuming it now could start an empty broker; to continue: {}; the same command without its flags lists the other copies",
        record.request.command(name)
    ))
}

async fn write_record(
    server: &Server,
    cluster: &RivvenCluster,
    record: &Record,
) -> Result<bool, kube::Error> {
    let annotations = json!({ RECOVERY.key: json!(record).to_string() });
    write(server, cluster, annotations, false).await
}

/// Returns false if the cluster has changed since it was read, because a recovery may have begun or gone on meanwhile.
async fn write(
    server: &Server,
    cluster: &RivvenCluster,
    annotations: Value,
    ends_pause: bool,
) -> Result<bool, kube::Error> {
    let mut patch = json!({ "metadata": annotating(cluster, &annotations) });
    if ends_pause {
        patch["spec"] = json!({ "paused": null });
    }
    unless_outdated(
        server
            .merge::<RivvenCluster>(facts::name(cluster), &patch)
            .await,
    )
}

/// The volume of the broker, if its claim is bound, its pod runs, and neither is being deleted.
async fn running_on(server: &Server, name: &str) -> Result<Option<String>, kube::Error> {
    let claim: Option<PersistentVolumeClaim> = server.read(&names::claim(name, 0)).await?;
    let pod: Option<Pod> = server.read(&names::pod(name, 0)).await?;
    let phase = pod
        .filter(|it| !is_deleting(it))
        .and_then(|it| it.status?.phase);
    let claim = claim.filter(|it| !is_deleting(it) && phase.as_deref() == Some("Running"));
    Ok(claim.as_ref().and_then(usable_volume).map(str::to_owned))
}
