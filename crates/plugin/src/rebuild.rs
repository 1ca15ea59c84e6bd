//! `kubectl rivven rebuild`: requests that the operator restore a lost volume from its backup.

use std::process::ExitCode;

use clap::Args;
use rivven_fsm::status::Reason;
use rivven_operator::annotations::{Annotations, REBUILD};
use rivven_operator::api::RivvenCluster;
use rivven_operator::k8s::status::CommonStatus;
use rivven_operator::names;
use serde_json::json;

use crate::change::what_follows;
use crate::facts::{self, has_blank_volume, shortfall};
use crate::server::{Error, Server, Target};
use crate::text::{plain, say};
use crate::{args, lenient, name};

const RETRIES: u32 = 5;

/// What to rebuild.
#[derive(Clone, Debug, Args)]
pub struct RebuildArgs {
    /// The cluster.
    #[arg(value_parser = name::object)]
    name: String,
    /// Only records up to this time (RFC 3339). Default: all.
    #[arg(long, value_name = "TIME", value_parser = args::time)]
    until: Option<String>,
}

/// Sets the annotation. It deletes nothing.
pub async fn run(args: &RebuildArgs, target: &Target) -> Result<ExitCode, Error> {
    let server = Server::connect(target).await?;
    let name = &args.name;
    let request = args.until.as_deref().unwrap_or("latest");
    let mut conflicts = 0;
    let (object, cluster) = loop {
        let object = server.cluster(name).await?;
        let cluster: RivvenCluster = lenient::read(object.clone())?;
        allowed(&cluster).map_err(Error::Usage)?;
        // Require this version: a request set after the volume is back would apply to the next loss.
        let version = &cluster.metadata.resource_version;
        let patch = json!({ "metadata": { "resourceVersion": version, "annotations": { REBUILD.key: request } } });
        match server.merge::<RivvenCluster>(name, &patch).await {
            Ok(()) => break (object, cluster),
            Err(kube::Error::Api(status)) if status.code == 409 && conflicts < RETRIES => {
                conflicts += 1;
            }
            Err(error) => return Err(error.into()),
        }
    };
    // An automatic rebuild has no annotation, and restores up to the newest record.
    let automatic = cluster.reports(Reason::RestoreFailed).then_some("latest");
    let earlier = cluster.metadata.load(REBUILD).map(String::as_str);
    if earlier.or(automatic) == Some(request) {
        say(&format!(
            "This rebuild was already requested or started. To repeat a failed one: kubectl delete job {}",
            rivven_operator::names::restore(name)
        ))?;
    } else {
        let until = args.until.as_deref().unwrap_or("the newest saved record");
        say(&format!(
            "The operator rebuilds the volume of {name}, up to {until}."
        ))?;
    }
    if let Some(message) = shortfall(&cluster) {
        say(&format!("Warning: {}", plain(message)))?;
    }
    what_follows(&object)
}

fn allowed(cluster: &RivvenCluster) -> Result<(), String> {
    let name = facts::name(cluster);
    if has_blank_volume(cluster) {
        return Err(format!(
            "{name} still has the claim of its blank volume, and this command deletes nothing. See: kubectl rivven recover {name}"
        ));
    }
    if cluster.spec.storage.rebuild.is_none() {
        return Err(format!(
            "{name} names no backup in spec.storage.rebuild; to choose one: kubectl rivven recover {name}"
        ));
    }
    if cluster.reports(Reason::VolumeLost) || cluster.reports(Reason::RestoreFailed) {
        return Ok(());
    }
    Err(format!(
        "{name} reports {}, not VolumeLost: claim {} and pod {} must be gone first, and this command deletes nothing. See: kubectl rivven recover {name}",
        cluster.reason().unwrap_or("nothing yet"),
        names::claim(name, 0),
        names::pod(name, 0),
    ))
}
