//! `kubectl rivven status`: the state of clusters, its cause, and what to do.

mod guest;
pub mod overview;
mod pasteable;
pub mod screen;
pub mod severity;
pub mod why;

use std::collections::BTreeSet;
use std::io::{IsTerminal, Write};
use std::process::ExitCode;
use std::time::Duration;

use chrono::Utc;
use clap::{Args, ValueEnum};
use futures::future::join_all;
use rivven_fsm::Kind;
use rivven_operator::names;
use serde_json::Value;

use crate::guest::cluster_of;
use crate::server::{Error, Server, Target};
use crate::text;
use overview::{Operator, Overview};

/// How often `--watch` polls.
const PACE: Duration = Duration::from_secs(2);

/// What to show.
#[derive(Clone, Debug, Args)]
pub struct StatusArgs {
    /// A cluster. Default: all in the namespace.
    #[arg(value_parser = crate::name::object)]
    name: Option<String>,
    /// The clusters of all namespaces.
    #[arg(short = 'A', long, conflicts_with = "namespace")]
    all_namespaces: bool,
    /// Print the status again when it changes.
    #[arg(short, long)]
    watch: bool,
    /// Output format.
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    output: Option<Format>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    /// A row for every cluster, including healthy ones.
    Wide,
    /// For scripts.
    Json,
}

/// Runs the command. Exit code 0: healthy; 1: unhealthy; 2: unknown.
pub async fn run(args: &StatusArgs, target: &Target) -> Result<ExitCode, Error> {
    let server = Server::connect(target).await?;
    let mut before = String::new();
    loop {
        let namespace = (!args.all_namespaces).then_some(server.namespace.as_str());
        let looked = look(&server, namespace, args.name.as_deref()).await;
        let (shown, code) = match looked {
            Ok(overview) => {
                let code = match overview.is_well() {
                    Some(true) => 0,
                    Some(false) => 1,
                    None => 2,
                };
                (show(args, namespace, overview)?, code)
            }
            // With `--watch`, keep polling until the API server is back.
            Err(error) if args.watch && !before.is_empty() => (format!("{error}\n"), 2),
            Err(error) => return Err(error),
        };
        if shown != before {
            print(&shown, args.watch)?;
            before = shown;
        }
        if !args.watch {
            return Ok(ExitCode::from(code));
        }
        tokio::time::sleep(PACE).await;
    }
}

fn show(
    args: &StatusArgs,
    namespace: Option<&str>,
    mut overview: Overview,
) -> Result<String, Error> {
    if args.output == Some(Format::Json) {
        return Ok(text::json(&overview)?);
    }
    pasteable::complete(&mut overview, args.all_namespaces);
    let wide = args.output == Some(Format::Wide);
    let mut shown = screen::draw(&overview, namespace, Utc::now(), text::width(), wide);
    if overview.clusters.len() > usize::from(!args.all_namespaces) {
        shown.push('\n');
        shown.push_str(&text::wrapped(
            "",
            &screen::summary(&overview),
            text::width(),
        ));
    }
    Ok(shown)
}

fn print(shown: &str, again: bool) -> std::io::Result<()> {
    // Move the cursor to the top, and clear the screen.
    let clear = if again && std::io::stdout().is_terminal() {
        "\u{1b}[H\u{1b}[2J"
    } else {
        ""
    };
    std::io::stdout().write_all(clear.as_bytes())?;
    text::print(shown)
}

async fn look(
    server: &Server,
    namespace: Option<&str>,
    name: Option<&str>,
) -> Result<Overview, Error> {
    let (clusters, found, operator) = tokio::join!(
        server.clusters(namespace, name),
        server.dependents(namespace),
        operator(server),
    );
    let mut lists = Vec::new();
    for (kind, list) in found {
        // The CRDs of the other kinds may be missing, and a narrow role may not cover them.
        let is_required = matches!(kind, Kind::Topic | Kind::Connect);
        lists.push(match list {
            Err(kube::Error::Api(it)) if !is_required && matches!(it.code, 403 | 404) => Vec::new(),
            list => list?,
        });
    }
    let clusters = clusters?;
    if let Some(namespace) = namespace {
        add_guests(server, namespace, &clusters, &mut lists).await?;
    }
    let dependents = std::array::from_fn(|index| lists[index].as_slice());
    let mut overview = Overview::of(operator, &clusters, dependents);
    if name.is_some() {
        overview.others.clear();
    } else if let Some(namespace) = namespace {
        overview.as_guest = guest::objects(namespace, dependents);
    }
    Ok(overview)
}

/// Adds the objects that other namespaces have on the clusters of `home`, as far as the user may read them.
async fn add_guests(
    server: &Server,
    home: &str,
    clusters: &[Value],
    lists: &mut [Vec<Value>],
) -> Result<(), Error> {
    let allowed = clusters
        .iter()
        .filter_map(|it| it["spec"]["allowedNamespaces"].as_array());
    let allowed: BTreeSet<_> = allowed.flatten().filter_map(Value::as_str).collect();
    let places: Vec<_> = if allowed.contains(names::EVERY_NAMESPACE) {
        vec![None]
    } else {
        allowed.into_iter().map(Some).collect()
    };
    let is_guest =
        |object: &Value| cluster_of(object).0 == home && object["metadata"]["namespace"] != home;
    for found in join_all(places.into_iter().map(|it| server.dependents(it))).await {
        for (list, (_, listed)) in lists.iter_mut().zip(found) {
            match listed {
                Err(kube::Error::Api(it)) if matches!(it.code, 403 | 404) => {}
                listed => list.extend(listed?.into_iter().filter(is_guest)),
            }
        }
    }
    Ok(())
}

/// The state of the operator's pods. `Unknown` if the user may not list pods in all namespaces.
async fn operator(server: &Server) -> Operator {
    let pods = server.operator_pods().await;
    pods.map_or(Operator::Unknown, |pods| Operator::of(&pods))
}
