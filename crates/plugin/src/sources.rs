//! `kubectl rivven verify` and `copy`: run the worker's commands for a CDC source, in its pod.

use std::io::Write;
use std::process::ExitCode;

use clap::Args;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Status;
use kube::ResourceExt;
use kube::api::{AttachParams, ListParams};
use kube::client::UpgradeConnectionError;
use rivven_operator::annotations;
use rivven_operator::api::{RivvenBackup, RivvenConnect};
use rivven_operator::k8s::pod::container_status;
use rivven_operator::names;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};

use crate::commands::aimed;
use crate::server::{Error, Server, Target, name_of};
use crate::text::{complain, plain, say};
use crate::{backup, brokers};

/// Where the operator's image and the worker's own have the program.
const WORKER: &str = "/rivven-worker";
/// The exit code of a command that could not do its work.
const UNKNOWN: u8 = 2;
/// The exit code after SIGKILL.
const KILLED: u8 = 137;

/// What is verified.
#[derive(Clone, Debug, Args)]
pub struct VerifyArgs {
    /// The RivvenBackup, or the RivvenConnect.
    #[arg(value_parser = crate::name::object)]
    name: String,
    /// A CDC source of the RivvenConnect. Default: each one.
    source: Option<String>,
    /// Tables, such as public.orders. Default: all of the source.
    #[arg(value_name = "TABLE")]
    tables: Vec<String>,
    /// Wait so long for a source to catch up.
    #[arg(long, value_name = "SECONDS")]
    timeout_secs: Option<u64>,
    /// The memory for a source's hashes of rows.
    #[arg(long, value_name = "KIB")]
    memory_kib: Option<u32>,
}

/// Which table is copied.
#[derive(Clone, Debug, Args)]
pub struct CopyArgs {
    /// The RivvenConnect.
    #[arg(value_parser = crate::name::object)]
    name: String,
    /// One of its CDC sources.
    source: String,
    /// The table, such as public.orders.
    table: String,
}

/// Compares tables with their topics, or verifies the backup of this name.
pub async fn verify(args: &VerifyArgs, target: &Target) -> Result<ExitCode, Error> {
    let server = Server::connect(target).await?;
    if args.source.is_none() && is_backup(&server, &args.name).await? {
        return backup::verify(&server, &args.name).await;
    }
    let connect = get(&server, &args.name).await?;
    let timeout = args.timeout_secs.map(|it| format!("--timeout-secs={it}"));
    let memory = args.memory_kib.map(|it| format!("--memory-kib={it}"));
    let mut verb = vec!["verify"];
    verb.extend(timeout.iter().chain(&memory).map(String::as_str));
    let mut worst = 0;
    for source in cdc_sources(&connect, args.source.as_deref())? {
        if args.source.is_none() {
            // A closed pipe must not turn the exit code into "equal".
            let _ = say(&format!("Source {}:", plain(source)));
        }
        let result = run(&server, &args.name, &verb, source, &args.tables).await;
        let code = result.unwrap_or_else(|error| {
            complain(&error.to_string());
            UNKNOWN
        });
        worst = worst.max(code);
    }
    Ok(worst.into())
}

/// Requests a new copy of a table.
pub async fn copy(args: &CopyArgs, target: &Target) -> Result<ExitCode, Error> {
    let server = Server::connect(target).await?;
    cdc_sources(&get(&server, &args.name).await?, Some(&args.source))?;
    let tables = std::slice::from_ref(&args.table);
    let code = run(&server, &args.name, &["copy"], &args.source, tables).await?;
    Ok(code.into())
}

/// A backup has precedence, because scripts that verify one must not change their meaning.
async fn is_backup(server: &Server, name: &str) -> Result<bool, Error> {
    let backup = server.get::<RivvenBackup>(name).await;
    match (backup, server.get::<RivvenConnect>(name).await) {
        (Ok(None), Ok(None)) => Err(Error::Usage(format!(
            "no RivvenBackup {name} in namespace {}, and no RivvenConnect; see: kubectl rivven backups",
            server.namespace
        ))),
        (Ok(None), _) => Ok(false),
        (Ok(Some(_)), Ok(Some(_))) => {
            say(&format!(
                "This verifies the RivvenBackup. For the RivvenConnect, name a source: kubectl rivven verify {name} SOURCE"
            ))?;
            Ok(true)
        }
        _ => Ok(true),
    }
}

async fn get(server: &Server, name: &str) -> Result<Value, Error> {
    server.get::<RivvenConnect>(name).await?.ok_or_else(|| {
        Error::Usage(format!(
            "no RivvenConnect {name} in namespace {}; see: kubectl get rivvenconnects",
            server.namespace
        ))
    })
}

/// The names of the enabled CDC sources, or `only` that one.
fn cdc_sources<'a>(connect: &'a Value, only: Option<&str>) -> Result<Vec<&'a str>, Error> {
    let is_cdc = |source: &&Value| {
        source["enabled"] != false
            && (source["connector"] == "postgres-cdc" || source["connector"] == "mysql-cdc")
    };
    let sources = connect["spec"]["sources"].as_array().into_iter().flatten();
    let mut all: Vec<&str> = sources
        .filter(is_cdc)
        .filter_map(|source| source["name"].as_str())
        .collect();
    let name = name_of(connect);
    match only {
        _ if all.is_empty() => Err(Error::Usage(format!(
            "{name} has no enabled source of the type postgres-cdc or mysql-cdc"
        ))),
        Some(only) if !all.contains(&only) => Err(Error::Usage(format!(
            "{name} has no enabled CDC source {only}; it has {}",
            all.join(", ")
        ))),
        _ => {
            all.retain(|source| only.is_none_or(|only| only == *source));
            Ok(all)
        }
    }
}

/// Whether a worker's pod has this connector, such as `sink/search`.
pub fn runs(pod: &Pod, connector: &str) -> bool {
    let all = pod.annotations().get(annotations::CONNECTORS.key);
    all.is_some_and(|all| all.split(',').any(|it| it == connector))
}

/// The pod in which a source runs, and the start of a command for its worker.
async fn worker(server: &Server, connect: &str, source: &str) -> Result<(Pod, Vec<String>), Error> {
    let selector = ListParams::default().labels(&format!("{}={connect}", names::CONNECT));
    let id = format!("source/{source}");
    let runs_it = |pod: &Pod| {
        let state = container_status(pod, names::CONTAINER);
        pod.metadata.deletion_timestamp.is_none()
            && runs(pod, &id)
            && state.is_some_and(|it| it.state.as_ref().is_some_and(|it| it.running.is_some()))
    };
    let pods = server.api::<Pod>().list(&selector).await?;
    let Some(pod) = pods.into_iter().find(runs_it) else {
        return Err(Error::Usage(format!(
            "no running pod has the source {source}; for the reason, see: kubectl describe rivvenconnect {connect}"
        )));
    };
    let container = brokers::container(&pod, names::CONTAINER).cloned();
    let container = container.unwrap_or_default();
    let image = container.image.unwrap_or_default();
    let mut last_part = image.rsplit('/').flat_map(|part| part.split([':', '@']));
    if container.command.unwrap_or_default() != [WORKER]
        && last_part.next() != Some("rivven-worker")
    {
        return Err(Error::Usage(format!(
            "the source {source} runs in {image}, and only rivven-worker has this command; set image of {connect} to bundled"
        )));
    }
    // Its own arguments name the configuration file.
    let arguments = container.args.into_iter().flatten();
    let command = std::iter::once(WORKER.to_owned()).chain(arguments.filter(|word| word != "run"));
    Ok((pod, command.collect()))
}

/// Runs a command in the worker's container, which has the configuration and its secrets. Returns its
/// exit code.
async fn run(
    server: &Server,
    connect: &str,
    verb: &[&str],
    source: &str,
    tables: &[String],
) -> Result<u8, Error> {
    let (pod, mut command) = worker(server, connect, source).await?;
    command.extend(
        [verb, &["--", source]]
            .concat()
            .into_iter()
            .map(str::to_owned),
    );
    command.extend_from_slice(tables);
    let (pod, pods) = (pod.name_any(), server.api::<Pod>());
    let params = AttachParams::default().container(names::CONTAINER);
    let process = Box::pin(pods.exec(&pod, command, &params)).await;
    let mut process = process.map_err(|error| refused(error, &pod))?;
    let status = process.take_status();
    tokio::join!(
        relay(process.stdout(), std::io::stdout()),
        relay(process.stderr(), std::io::stderr())
    );
    let status = match status {
        Some(status) => status.await,
        None => None,
    };
    let code = exit_code(status, &pod)?;
    if code == KILLED {
        complain("the command was killed: the pod has stopped, or needs a higher memory limit");
    }
    Ok(code)
}

fn refused(error: kube::Error, pod: &str) -> Error {
    let code = match &error {
        kube::Error::Api(status) => status.code,
        kube::Error::UpgradeConnection(UpgradeConnectionError::ProtocolSwitch(code)) => {
            code.as_u16()
        }
        _ => 0,
    };
    Error::Usage(if code == 403 {
        format!(
            "you may not run commands in pod {pod}: ask for the role edit, or for get and create on pods/exec"
        )
    } else {
        format!("cannot run a command in pod {pod}: {}", Error::from(error))
    })
}

/// Prints each line as it arrives. Lines quote the database, so control characters are escaped.
async fn relay(from: Option<impl AsyncRead + Unpin>, mut to: impl Write) {
    let Some(from) = from else { return };
    let mut lines = BufReader::new(from).split(b'\n');
    while let Ok(Some(line)) = lines.next_segment().await {
        let line = String::from_utf8_lossy(&line);
        let indent = line.len() - line.trim_start_matches(' ').len();
        // After a closed pipe, the exit code still counts.
        let _ = writeln!(to, "{:indent$}{}", "", aimed(&plain(&line)));
    }
}

fn exit_code(status: Option<Status>, pod: &str) -> Result<u8, Error> {
    let status = status.unwrap_or_default();
    if status.status.as_deref() == Some("Success") {
        return Ok(0);
    }
    let causes = status.details.and_then(|details| details.causes);
    let mut causes = causes.into_iter().flatten();
    let exit = causes.find(|cause| cause.reason.as_deref() == Some("ExitCode"));
    exit.and_then(|exit| exit.message?.parse().ok())
        .ok_or_else(|| {
            let why = status.message.as_deref();
            Error::Usage(format!(
                "the command in pod {pod} has no result, so run it again: {}",
                why.unwrap_or("the connection was lost")
            ))
        })
}
