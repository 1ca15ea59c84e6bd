//! What a person may ask of the operator: to stop, to go on, to restart brokers. Each is a field or
//! an annotation that is documented, and the operator does the rest.

use std::process::ExitCode;

use chrono::{SecondsFormat, Utc};
use clap::Args;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, Patch, PatchParams};
use kube::core::Request;
use kube::{Resource, ResourceExt};
use rivven_operator::api::{RivvenCluster, RivvenClusterSpec};
use rivven_operator::k8s::caches::shallow::Shallow;
use rivven_operator::names;
use serde_json::{Value, json};

use crate::args::NameArgs;
use crate::server::{Error, Server, Target};
use crate::text::{aimed, plain, print};

/// What to restart.
#[derive(Clone, Debug, Args)]
pub struct RestartArgs {
    /// The cluster.
    name: String,
    /// Only this broker.
    #[arg(long, value_name = "NUMBER")]
    broker: Option<u32>,
    /// Do not wait for a maintenance window. All other checks apply.
    #[arg(long)]
    now: bool,
}

/// Has the operator leave the cluster alone, or go on.
pub async fn pause(args: &NameArgs, target: &Target, paused: bool) -> Result<ExitCode, Error> {
    let server = Server::connect(target).await?;
    server.cluster(&args.name).await?;
    // Not paused is the default, which no field needs.
    let wanted = if paused { json!(true) } else { Value::Null };
    merge(
        &server,
        &args.name,
        &json!({ "spec": { "paused": wanted } }),
    )
    .await?;
    let name = plain(&args.name);
    if paused {
        print(&aimed(&format!(
            "{name} is paused: the operator only updates its status.\nTo go on: kubectl rivven resume {name}\n"
        )))?;
    } else {
        print(&format!("The operator looks after {name} again.\n"))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Asks for a restart, in order and with every check of a rollout.
pub async fn restart(args: &RestartArgs, target: &Target) -> Result<ExitCode, Error> {
    let server = Server::connect(target).await?;
    let name = plain(&args.name);
    let cluster = server.cluster(&args.name).await?;
    if let Some(ordinal) = args.broker {
        let pods = Api::<Pod>::namespaced(server.client.clone(), &server.namespace);
        let pod = pods.get(&names::pod(&args.name, ordinal)).await?;
        if pod.labels().get(names::CLUSTER) != Some(&args.name) {
            return Err(Error::Usage(format!(
                "pod {} is no broker of {name}",
                plain(&pod.name_any())
            )));
        }
        // This very pod: the one that follows it needs no restart.
        let metadata = json!({ "uid": pod.uid(), "annotations": { names::RESTART: "true", names::RESTART_NOW: args.now.then_some("true") } });
        pods.patch_metadata(
            &pod.name_any(),
            &PatchParams::default(),
            &Patch::Merge(json!({ "metadata": metadata })),
        )
        .await?;
        print(&format!(
            "Broker {ordinal} of {name} restarts as soon as the others can do without it.\n"
        ))?;
    } else {
        let now = Utc::now().to_rfc3339_opts(SecondsFormat::Secs, true);
        let patch = json!({ "metadata": { "annotations": { names::RESTARTED_AT: now, names::RESTART_NOW: args.now.then_some(&now) } } });
        merge(&server, &args.name, &patch).await?;
        print(&format!("The brokers of {name} restart, one at a time.\n"))?;
    }
    if !args.now
        && let Some(opening) = closed_window(&cluster)
    {
        print(&aimed(&format!(
            "A broker that serves waits: {opening}.\nTo restart it at once, run this command again with --now.\n"
        )))?;
    }
    if cluster["spec"]["paused"] == json!(true) {
        print(&aimed(&format!(
            "But {name} is paused. To go on: kubectl rivven resume {name}\n"
        )))?;
    } else {
        print(&aimed(&format!(
            "To see how far they are: kubectl rivven status {name} --watch\n"
        )))?;
    }
    Ok(ExitCode::SUCCESS)
}

fn closed_window(cluster: &Value) -> Option<String> {
    let spec: RivvenClusterSpec = serde_json::from_value(cluster["spec"].clone()).ok()?;
    rivven_fsm::window::next_opening(&spec.windows(), Utc::now())
}

/// Merges a patch into a cluster. The answer need not be readable as its type.
async fn merge(server: &Server, name: &str, patch: &Value) -> Result<(), Error> {
    let request = Request::new(RivvenCluster::url_path(&(), Some(&server.namespace)))
        .patch(name, &PatchParams::default(), &Patch::Merge(patch))
        .map_err(kube::Error::BuildRequest)?;
    server.client.request::<Shallow>(request).await?;
    Ok(())
}
