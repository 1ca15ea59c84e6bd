//! `kubectl rivven version`: the versions of the plugin and of the operator.

use std::collections::BTreeSet;
use std::process::ExitCode;

use clap::Args;

use crate::server::{Error, Server, Target, namespace_of};
use crate::text::{UNKNOWN, plain, print};

/// Which versions to show.
#[derive(Clone, Debug, Args)]
pub struct VersionArgs {
    /// Only the plugin's version, without asking Kubernetes.
    #[arg(long)]
    client: bool,
}

/// Prints the plugin's version, and the image of each operator.
pub async fn run(args: &VersionArgs, target: &Target) -> Result<ExitCode, Error> {
    print(concat!("Plugin:   ", env!("CARGO_PKG_VERSION"), "\n"))?;
    if args.client {
        return Ok(ExitCode::SUCCESS);
    }
    let operators = match Server::connect(target).await?.operator_pods().await {
        Ok(pods) if pods.is_empty() => BTreeSet::from(["no pod was found".to_owned()]),
        Ok(pods) => pods.iter().map(describe).collect(),
        Err(kube::Error::Api(status)) if status.code == 403 => {
            BTreeSet::from([format!("{UNKNOWN}, because you may not list its pods")])
        }
        Err(error) => return Err(error.into()),
    };
    for operator in operators {
        print(&format!("Operator: {operator}\n"))?;
    }
    Ok(ExitCode::SUCCESS)
}

fn describe(pod: &serde_json::Value) -> String {
    let containers = pod["spec"]["containers"].as_array().into_iter().flatten();
    // A mesh may put its container first.
    let own = containers.rev().max_by_key(|it| it["name"] == "operator");
    let image = own.and_then(|it| it["image"].as_str()).unwrap_or(UNKNOWN);
    let namespace = namespace_of(pod);
    plain(&format!("{image} in {namespace}"))
}
