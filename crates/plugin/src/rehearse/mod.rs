//! `kubectl rivven rehearse`: restores a backup into a temporary cluster, and compares its records
//! with those of the live one.

mod objects;
mod temporary;

use std::hash::{BuildHasher, RandomState};
use std::process::ExitCode;
use std::time::Duration;

use chrono::{SecondsFormat, Utc};
use clap::Args;
use futures::StreamExt;
use futures::stream::BoxStream;
use kube::api::ListParams;
use rivven_contract::backup::Compared;
use rivven_operator::annotations::LAST_REHEARSAL;
use rivven_operator::api::{RivvenBackup, RivvenCluster};
use rivven_operator::broker::capabilities::without_restore;
use rivven_operator::names::REHEARSAL_OF;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::interrupt;
use crate::server::{Error, Server, Target, name_of, typed};
use crate::text::count;
use crate::{backup, duration, name};
use temporary::{Temporary, Verdict, report};

const CREATE_TIMEOUT: Duration = Duration::from_mins(1);
const VOLUME_TIMEOUT: Duration = Duration::from_secs(10);
const CLEANUP_TIMEOUT: Duration = Duration::from_mins(5);

/// What to rehearse.
#[derive(Clone, Debug, Args)]
pub struct RehearseArgs {
    /// The cluster.
    #[arg(value_parser = name::object)]
    name: String,
    /// The RivvenBackup, if the cluster has several.
    #[arg(long, value_name = "NAME", value_parser = name::object)]
    backup: Option<String>,
    /// When to give up, such as 90s or 30m.
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = duration::parse)]
    timeout: Duration,
}

/// Exit code 0: the records are equal; 1: the restore or the comparison failed; 2: anything else.
pub async fn run(args: &RehearseArgs, target: &Target) -> Result<ExitCode, Error> {
    let server = Server::connect(target).await?;
    let live = server.cluster(&args.name).await?;
    report_leftovers(&server, &args.name).await?;
    let backup = select_backup(&server, args).await?;
    let in_force = spec_in_force(&server, &live).await?;
    let template = backup::template(&server, name_of(&backup)).await?["spec"]["template"].take();
    // A cluster's name has up to 45 characters.
    let random = RandomState::new().hash_one(()) & 0xff_ffff;
    let name = format!("{}-rehearsal-{random:06x}", name::stem(&args.name, 28));

    let mut interrupts = interrupt::catch()?;
    report(&format!(
        "Restoring backup {} into the temporary cluster {name}.",
        name_of(&backup)
    ));
    let created = create(&server, &objects::cluster(&name, &live, &in_force, &backup)).await?;
    let uid = created["metadata"]["uid"].as_str().unwrap_or_default();
    let temporary = Temporary {
        server: &server,
        name: &name,
        uid,
    };
    // Do not return early between here and the cleanup.
    let rehearsal = async { conclude(&server, &backup, temporary.compare(template).await?).await };
    let late = "the rehearsal timed out; allow more time with --timeout";
    let outcome = limited(rehearsal, args.timeout, late, &mut interrupts).await;
    report(&format!("Deleting {name} and its volume claim."));
    if let Ok(Some(volume)) = timeout(VOLUME_TIMEOUT, temporary.retained_volume()).await {
        report(&volume);
    }
    let late = "the cleanup timed out";
    if let Err(error) = limited(temporary.delete(), CLEANUP_TIMEOUT, late, &mut interrupts).await {
        let before = outcome
            .err()
            .map_or_else(String::new, |error| format!("{error}; then: "));
        return Err(left_behind(&name, &format!("{before}{error}")));
    }
    outcome
}

async fn limited<T>(
    work: impl Future<Output = Result<T, Error>>,
    limit: Duration,
    late: &str,
    interrupts: &mut BoxStream<'static, ()>,
) -> Result<T, Error> {
    tokio::select! {
        result = work => result,
        () = sleep(limit) => Err(Error::Usage(late.to_owned())),
        _ = interrupts.next() => Err(Error::Usage("interrupted".to_owned())),
    }
}

/// Creates the temporary cluster. It is not interruptible: the cleanup needs the uid in the response.
async fn create(server: &Server, cluster: &Value) -> Result<Value, Error> {
    let why = match timeout(CREATE_TIMEOUT, server.create::<RivvenCluster>(cluster)).await {
        Ok(Ok(created)) => return Ok(created),
        Ok(Err(kube::Error::Api(status))) if status.code < 500 => {
            return Err(kube::Error::Api(status).into());
        }
        Ok(Err(error)) => Error::from(error).to_string(),
        Err(_) => "the API server does not answer".to_owned(),
    };
    Err(left_behind(name_of(cluster), &why))
}

fn left_behind(name: &str, why: &str) -> Error {
    let claim = rivven_operator::names::claim(name, 0);
    Error::Usage(format!(
        "{why}; the temporary cluster may be left, so run: kubectl delete --ignore-not-found rivvencluster/{name} pvc/{claim}"
    ))
}

/// Lists leftover clusters without deleting them, because another rehearsal may still be using them.
async fn report_leftovers(server: &Server, cluster: &str) -> Result<(), Error> {
    let params = ListParams::default().labels(&format!("{REHEARSAL_OF}={cluster}"));
    for other in server
        .list::<RivvenCluster>(Some(&server.namespace), &params)
        .await?
    {
        let name = name_of(&other);
        report(&format!(
            "{name} is left from another rehearsal. Unless that still runs, delete it: kubectl delete rivvencluster {name}"
        ));
    }
    Ok(())
}

async fn select_backup(server: &Server, args: &RehearseArgs) -> Result<Value, Error> {
    let cluster = &args.name;
    let all = backup::of_cluster(server, cluster).await?;
    let selected = match &args.backup {
        Some(name) => all.iter().find(|backup| name_of(backup) == name),
        None => all.first().filter(|_| all.len() == 1),
    };
    selected.cloned().ok_or_else(|| {
        let names: Vec<&str> = all.iter().map(name_of).collect();
        Error::Usage(if names.is_empty() {
            format!("{cluster} has no RivvenBackup; create one first")
        } else {
            format!(
                "choose a RivvenBackup of {cluster} with --backup: {}",
                names.join(", ")
            )
        })
    })
}

/// Returns the last spec that the operator accepted. Fails if a rehearsal is not possible now.
async fn spec_in_force(server: &Server, live: &Value) -> Result<Value, Error> {
    let name = name_of(live);
    let runs = live["status"]["readyReplicas"].as_u64() > Some(0);
    let Some(spec) = server.accepted(&typed(live)?).await?.filter(|_| runs) else {
        return Err(Error::Usage(format!(
            "no broker of {name} is ready, so there is nothing to compare with; see: kubectl rivven status {name}"
        )));
    };
    match without_restore(spec.release()) {
        Some(why) => Err(Error::Usage(why)),
        None => Ok(json!(spec)),
    }
}

/// Reports the result, and records a success on the backup.
async fn conclude(
    server: &Server,
    backup: &Value,
    verdict: Verdict<Compared>,
) -> Result<ExitCode, Error> {
    let why = match verdict {
        Err(why) => why,
        Ok(Compared {
            records: 0,
            newer: 1..,
            ..
        }) => "the backup has none of the cluster's records; make a new backup first".to_owned(),
        Ok(Compared {
            topics,
            records,
            newer,
            extra_keys,
        }) => {
            report(&format!(
                "The rehearsal succeeded: no difference in {} of {}.\nNewer than the backup: {}.",
                count(records, "record"),
                count(topics, "topic"),
                count(newer, "record"),
            ));
            if extra_keys > 0 {
                report(&format!(
                    "Only in the backup, and perhaps deleted since: {}.",
                    count(extra_keys, "key")
                ));
            }
            let now = Utc::now().to_rfc3339_opts(SecondsFormat::Secs, true);
            // Require the same uid, because a recreated backup may use another archive.
            let metadata = json!({ "uid": backup["metadata"]["uid"], "annotations": { LAST_REHEARSAL.key: now } });
            server
                .merge::<RivvenBackup>(name_of(backup), &json!({ "metadata": metadata }))
                .await?;
            return Ok(ExitCode::SUCCESS);
        }
    };
    report(&format!("The rehearsal failed: {why}"));
    Ok(ExitCode::FAILURE)
}
