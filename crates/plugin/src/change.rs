//! Commands that pause, resume, stop, start or restart a cluster. Each sets a documented field or
//! annotation, and the operator does the rest.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use chrono::{SecondsFormat, Utc};
use clap::Args;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use rivven_fsm::status::Reason;
use rivven_operator::annotations;
use rivven_operator::api::{RivvenCluster, RivvenClusterSpec};
use rivven_operator::k8s::pod;
use rivven_operator::names;
use serde_json::{Value, json};

use crate::args::NameArgs;
use crate::duration;
use crate::server::{Error, Server, Target, name_of};
use crate::text::{plain, say};
use crate::{brokers, recover};

/// How often `restart --wait` polls.
const POLL: Duration = Duration::from_secs(1);

/// What to restart.
#[derive(Clone, Debug, Args)]
pub struct RestartArgs {
    /// The cluster.
    #[arg(value_parser = crate::name::object)]
    name: String,
    /// Only this broker.
    #[arg(long, value_name = "NUMBER")]
    broker: Option<u32>,
    /// Wait for no window, and for no single broker to answer.
    #[arg(long)]
    now: bool,
    /// End when the new pods are ready.
    #[arg(long)]
    wait: bool,
    /// How long to wait.
    #[arg(long, value_name = "TIME", value_parser = duration::parse, default_value = "15m", requires = "wait")]
    timeout: Duration,
}

/// Switches a field of the spec on or off, and returns the cluster with that change.
async fn switch(name: &str, target: &Target, field: &str, on: bool) -> Result<Value, Error> {
    let server = Server::connect(target).await?;
    let mut cluster = server.cluster(name).await?;
    // Off is the default, so the field is removed.
    let patch = json!({ "spec": { field: on.then_some(true) } });
    server.merge::<RivvenCluster>(name, &patch).await?;
    if let Some(spec) = cluster["spec"].as_object_mut() {
        spec.insert(field.to_owned(), json!(on));
    }
    Ok(cluster)
}

/// Pauses or resumes the reconciliation of a cluster.
pub async fn pause(args: &NameArgs, target: &Target, paused: bool) -> Result<ExitCode, Error> {
    let name = &args.name;
    if paused {
        switch(name, target, "paused", true).await?;
    } else {
        let resumed = recover::resume(&Server::connect(target).await?, name).await?;
        if let Some(notice) = resumed.notice(name) {
            say(notice.trim_end())?;
        }
    }
    if paused {
        say(&format!(
            "{name} is paused: the operator only updates its status.\nTo resume: kubectl rivven resume {name}"
        ))?;
    } else {
        say(&format!("The operator reconciles {name} again."))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Requests that the operator stop all brokers, or start them again.
pub async fn stop(args: &NameArgs, target: &Target, stopped: bool) -> Result<ExitCode, Error> {
    let name = &args.name;
    let cluster = switch(name, target, "stopped", stopped).await?;
    if stopped && cluster["status"]["reason"] == Reason::VolumeClaimDeleted.as_str() {
        say(&format!(
            "The brokers of {name} do not stop yet: a volume claim was deleted, and its records are lost when its broker stops.\nTo keep them, see: kubectl rivven status {name}"
        ))?;
        return Ok(ExitCode::FAILURE);
    }
    if stopped {
        say(&format!(
            "The brokers of {name} stop. Their volumes are kept."
        ))?;
    } else {
        say(&format!("The brokers of {name} start."))?;
    }
    what_follows(&cluster)
}

/// Requests an ordered restart, with every check of a rollout.
pub async fn restart(args: &RestartArgs, target: &Target) -> Result<ExitCode, Error> {
    let server = Server::connect(target).await?;
    let name = &args.name;
    let cluster = server.cluster(name).await?;
    if cluster["spec"]["stopped"] == true {
        return Err(Error::Usage(format!(
            "{name} is stopped; run: kubectl rivven start {name}"
        )));
    }
    // Before the request, so that a pod that restarts at once does not count as an old one.
    let mut old = Vec::new();
    if args.wait {
        old = brokers::pods(&server, Some(&server.namespace), Some(name)).await?;
        old.retain(|pod| {
            args.broker
                .is_none_or(|it| pod.name_any() == names::pod(name, it))
        });
    }
    let outlook = if let Some(ordinal) = args.broker {
        let pod = brokers::pod(&server, name, ordinal).await?;
        // The UID limits the patch to this pod: its replacement needs no restart.
        let metadata = json!({ "uid": pod.uid(), "annotations": { annotations::RESTART.key: "true", annotations::RESTART_NOW.key: args.now.then_some("true") } });
        server
            .merge::<Pod>(&pod.name_any(), &json!({ "metadata": metadata }))
            .await?;
        format!("Broker {ordinal} of {name} restarts as soon as that is safe.")
    } else {
        let now = Utc::now().to_rfc3339_opts(SecondsFormat::Secs, true);
        let patch = json!({ "metadata": { "annotations": { annotations::RESTARTED_AT.key: now, annotations::RESTART_NOW.key: args.now.then_some(&now) } } });
        server.merge::<RivvenCluster>(name, &patch).await?;
        format!("The brokers of {name} restart, one at a time.")
    };
    say(outlook_if_silent(&cluster, args.now).unwrap_or(&outlook))?;
    if !args.now
        && let Some(opening) = closed_window(&cluster)
    {
        say(&format!(
            "A healthy broker waits: {opening}.\nTo restart it at once, run this command again with --now."
        ))?;
    }
    if args.wait {
        return wait_for_restart(&server, args, &old).await;
    }
    what_follows(&cluster)
}

/// Waits until each of the `old` pods has a successor that is ready.
async fn wait_for_restart(
    server: &Server,
    args: &RestartArgs,
    old: &[Pod],
) -> Result<ExitCode, Error> {
    let (name, began) = (&args.name, Instant::now());
    loop {
        let pods = brokers::pods(server, Some(&server.namespace), Some(name)).await?;
        let is_replaced = |old: &Pod| {
            let successor = pods.iter().find(|it| it.name_any() == old.name_any());
            successor.is_some_and(|it| it.uid() != old.uid() && pod::facts(it).is_up())
        };
        if !pods.is_empty() && old.iter().all(is_replaced) {
            say("The restart has finished.")?;
            return Ok(ExitCode::SUCCESS);
        }
        let cluster = server.cluster(name).await?;
        let is_held = cluster["spec"]["paused"] == true || cluster["spec"]["stopped"] == true;
        if is_held || began.elapsed() >= args.timeout {
            let message = plain(cluster["status"]["message"].as_str().unwrap_or_default());
            say(&format!(
                "The restart has not finished, and stays requested: {message}"
            ))?;
            what_follows(&cluster)?;
            return Ok(ExitCode::FAILURE);
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Says what becomes of a restart while a broker does not answer the operator.
fn outlook_if_silent(cluster: &Value, now: bool) -> Option<&'static str> {
    let brokers = cluster["status"]["brokers"].as_array()?;
    brokers
        .iter()
        .find(|it| it["reason"] == Reason::BrokerSilent.as_str())?;
    Some(match (brokers.len(), now) {
        (1, true) => {
            "The broker does not answer the operator. It restarts with its pending edits, unless they change its version."
        }
        (1, false) => {
            "The restart waits until the broker answers the operator.\nTo restart it anyway, run this command again with --now."
        }
        _ => "The restart waits until every broker answers the operator.",
    })
}

/// Prints the command with which the user can follow the operator's progress.
pub fn what_follows(cluster: &Value) -> Result<ExitCode, Error> {
    let name = name_of(cluster);
    say(&if cluster["spec"]["paused"] == true {
        format!("But {name} is paused. To resume: kubectl rivven resume {name}")
    } else if cluster["spec"]["stopped"] == true {
        format!("To start the brokers again: kubectl rivven start {name}")
    } else {
        format!("To see the progress: kubectl rivven status {name} --watch")
    })?;
    Ok(ExitCode::SUCCESS)
}

fn closed_window(cluster: &Value) -> Option<String> {
    let spec: RivvenClusterSpec = serde_json::from_value(cluster["spec"].clone()).ok()?;
    rivven_fsm::window::next_opening(&spec.windows(), Utc::now())
}
