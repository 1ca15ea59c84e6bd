//! `kubectl rivven refusals`: lists the requests that the proxy refuses, or in audit mode would refuse.

use std::process::ExitCode;

use chrono::{TimeDelta, Utc};
use clap::Args;
use http::StatusCode;
use kube::ResourceExt;
use rivven_broker_client::access::{Mode, Refusal};

use crate::args::{ClusterArgs, Format};
use crate::brokers;
use crate::duration;
use crate::server::{Error, Server, Target};
use crate::text::{self, Cell, age, plain};
use crate::upstream::Upstream;

/// Whose refusals to list.
#[derive(Clone, Debug, Args)]
pub struct RefusalsArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Only those that recurred within this time, such as 30m.
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    since: Option<std::time::Duration>,
    /// Output format.
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    output: Option<Format>,
}

/// Prints the list. The exit code says whether it is empty.
pub async fn run(args: &RefusalsArgs, target: &Target) -> Result<ExitCode, Error> {
    let server = Server::connect(target).await?;
    let name = args.cluster.name(&server).await?;
    server.cluster(&name).await?;
    let pod = brokers::pod(&server, &name, 0).await?;
    if !brokers::checks_logins(&pod) {
        return Err(Error::Usage(format!(
            "no proxy checks logins in pod {}: set auth.enabled and auth.mode: Audit",
            pod.name_any()
        )));
    }
    let proxy = Upstream::find(&server, &name, 0).await?;
    let response = proxy.get("/proxy/refusals").await.map_err(Error::Usage)?;
    if response.status() != StatusCode::OK {
        return Err(Error::Usage(format!(
            "the proxy answers {}",
            response.status()
        )));
    }
    let mut refusals: Vec<Refusal> = serde_json::from_slice(response.body())
        .map_err(|error| Error::Usage(format!("the proxy's answer is invalid: {error}")))?;
    refusals.retain(|it| {
        args.since
            .is_none_or(|since| it.seconds_ago < since.as_secs())
    });
    refusals.sort_by(|a, b| (&a.user, &a.resource).cmp(&(&b.user, &b.resource)));
    text::print(&match args.output {
        Some(Format::Json) => text::json(&refusals)?,
        None if refusals.is_empty() => {
            "No refusals. The list starts empty when the proxy restarts.\n".to_owned()
        }
        None => table(&refusals),
    })?;
    let is_anonymous = |it: &Refusal| it.user.is_none() && it.mode == Mode::Audit;
    if args.since.is_none() && args.output.is_none() && refusals.iter().any(is_anonymous) {
        text::print(
            "Workers and backups have (no login) until they restart: check with --since 5m.\n",
        )?;
    }
    Ok(u8::from(!refusals.is_empty()).into())
}

fn table(refusals: &[Refusal]) -> String {
    let now = Utc::now();
    let row = |refusal: &Refusal| {
        let ago = TimeDelta::seconds(
            u32::try_from(refusal.seconds_ago)
                .unwrap_or(u32::MAX)
                .into(),
        );
        let result = if refusal.mode == Mode::Audit {
            "served"
        } else {
            "refused"
        };
        let cells = [
            refusal.user.as_deref().unwrap_or("(no login)"),
            &refusal.address,
            &refusal.right,
            &refusal.count.to_string(),
            &age(Some(now - ago), now),
            result,
            &refusal.resource,
        ];
        // Clients choose the names.
        cells.map(|text| Cell::from(plain(text))).to_vec()
    };
    let head = [
        "USER", "ADDRESS", "RIGHT", "COUNT", "LAST", "RESULT", "RESOURCE",
    ];
    text::table(
        0,
        &head,
        &refusals.iter().map(row).collect::<Vec<_>>(),
        text::room(),
    )
}
