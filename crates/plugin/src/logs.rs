//! `kubectl rivven logs`: the logs of a cluster's brokers, merged by time.

use std::process::ExitCode;
use std::time::Duration;

use chrono::{DateTime, Utc};
use clap::Args;
use futures::future::join_all;
use futures::{AsyncBufReadExt, StreamExt};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::api::{Api, LogParams};
use rivven_operator::names;
use tokio::sync::mpsc;
use tokio::time::timeout;
use unicode_width::UnicodeWidthChar;

use crate::args::ClusterArgs;
use crate::brokers;
use crate::server::{Error, Server, Target};
use crate::text::{complain, plain, print, room};

/// The delay before a log is reopened. A log ends when its broker restarts.
const AGAIN: Duration = Duration::from_secs(1);
/// The timeout for reading a log. The API server is slow to notice that a node is down.
const PATIENCE: Duration = Duration::from_secs(20);
/// How many lines are buffered for the terminal.
const AHEAD: usize = 1_000;

/// Which lines.
#[derive(Clone, Debug, Args)]
pub struct LogsArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Only this broker.
    #[arg(long, value_name = "NUMBER")]
    broker: Option<u32>,
    /// The container, such as tls-proxy.
    #[arg(short, long, value_name = "NAME", default_value = names::CONTAINER, value_parser = crate::name::label)]
    container: String,
    /// Stream new lines.
    #[arg(short, long)]
    follow: bool,
    /// Number of recent lines per broker.
    #[arg(long, value_name = "LINES", default_value_t = 100, value_parser = clap::value_parser!(i64).range(1..=100_000))]
    tail: i64,
}

struct Line {
    at: DateTime<Utc>,
    broker: u32,
    text: String,
}

impl Line {
    /// Parses a line from the kubelet, which begins with a timestamp.
    fn read(broker: u32, line: &str) -> Option<Self> {
        let (at, text) = line.split_once(' ').unwrap_or((line, ""));
        let at = DateTime::parse_from_rfc3339(at).ok()?.to_utc();
        // Strip the broker's colours, which are not meant for this terminal.
        Some(Self {
            at,
            broker,
            text: plain(&anstream::adapter::strip_str(text).to_string()),
        })
    }

    fn print(&self) -> std::io::Result<()> {
        let prefix = format!("{} | ", self.broker);
        let parts = fold(&self.text, room() - prefix.len());
        let next = format!("\n{:>1$}", "| ", prefix.len());
        print(&format!("{prefix}{}\n", parts.join(&next)))
    }
}

/// Splits a line into parts of at most `width` columns, between words where it can.
fn fold(mut text: &str, width: usize) -> Vec<&str> {
    let mut parts = Vec::new();
    loop {
        let mut used = 0;
        let beyond = text.char_indices().find(|(_, c)| {
            used += c.width().unwrap_or(0);
            used > width
        });
        let end = match beyond {
            None => break,
            Some((at, ' ')) => at,
            Some((at, _)) => text[..at].rfind(' ').unwrap_or(at),
        };
        parts.push(text[..end].trim_end());
        text = text[end..].trim_start();
    }
    parts.push(text);
    parts
}

/// Runs the command.
pub async fn run(args: &LogsArgs, target: &Target) -> Result<ExitCode, Error> {
    let server = Server::connect(target).await?;
    let name = args.cluster.name(&server).await?;
    let pods = server.api::<Pod>();
    let found = brokers::pods(&server, Some(&server.namespace), Some(&name)).await?;
    let ordinals = found
        .iter()
        .filter_map(|pod| names::ordinal(&name, &pod.name_any()));
    let ordinals: Vec<u32> = ordinals
        .filter(|ordinal| args.broker.is_none_or(|only| only == *ordinal))
        .collect();
    if ordinals.is_empty() {
        server.cluster(&name).await?;
        let which = args.broker.map_or_else(
            || "no broker".to_owned(),
            |broker| format!("no broker {broker}"),
        );
        return Err(Error::Usage(format!(
            "{which} of {} runs in namespace {}",
            name, server.namespace
        )));
    }
    // Validate the container name, because the API server's error would be mistaken for "not started".
    if found
        .iter()
        .all(|pod| brokers::container(pod, &args.container).is_none())
    {
        return Err(Error::Usage(format!(
            "the brokers of {} have no container {}",
            name, args.container
        )));
    }
    let params = LogParams {
        container: Some(args.container.clone()),
        tail_lines: Some(args.tail),
        timestamps: true,
        ..LogParams::default()
    };
    let (mut lines, mut missing) = (Vec::new(), Vec::new());
    let read = ordinals
        .iter()
        .map(|ordinal| read(&pods, names::pod(&name, *ordinal), &params));
    for (ordinal, log) in ordinals.iter().zip(join_all(read).await) {
        match log {
            Ok(text) => lines.extend(text.lines().filter_map(|line| Line::read(*ordinal, line))),
            Err(why) => missing.push(format!(
                "the log of broker {ordinal} is missing: {}",
                plain(&why)
            )),
        }
    }
    lines.sort_by_key(|line| line.at);
    lines.iter().try_for_each(Line::print)?;
    // Print errors last, where the user sees them.
    for what in &missing {
        complain(what);
    }
    if !args.follow {
        return Ok(ExitCode::from(u8::from(!missing.is_empty())));
    }
    let (sender, mut new) = mpsc::channel(AHEAD);
    for ordinal in ordinals {
        let last = lines
            .iter()
            .rev()
            .find(|line| line.broker == ordinal)
            .map(|line| line.at);
        let pod = names::pod(&name, ordinal);
        tokio::spawn(follow(
            pods.clone(),
            pod,
            ordinal,
            LogParams {
                tail_lines: None,
                ..params.clone()
            },
            last,
            sender.clone(),
        ));
    }
    drop(sender);
    while let Some(line) = new.recv().await {
        Line::print(&line)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns a pod's log, or why it cannot be read.
pub async fn read(pods: &Api<Pod>, pod: String, params: &LogParams) -> Result<String, String> {
    match timeout(PATIENCE, pods.logs(&pod, params)).await {
        Ok(Ok(text)) => Ok(text),
        // A container that has not started has no log.
        Ok(Err(kube::Error::Api(status))) if status.code == 400 => Ok(String::new()),
        Ok(Err(error)) => Err(Error::from(error).to_string()),
        Err(_) => Err(format!(
            "its node did not answer within {} seconds",
            PATIENCE.as_secs()
        )),
    }
}

/// Sends the lines after `last`, across broker restarts, until the receiver is dropped.
async fn follow(
    pods: Api<Pod>,
    pod: String,
    broker: u32,
    params: LogParams,
    mut last: Option<DateTime<Utc>>,
    sender: mpsc::Sender<Line>,
) {
    loop {
        // `since_time` has whole seconds only, so lines that were already read are skipped below.
        let since_time = last.and_then(|last| Timestamp::from_second(last.timestamp()).ok());
        let params = LogParams {
            follow: true,
            since_time,
            ..params.clone()
        };
        if let Ok(stream) = pods.log_stream(&pod, &params).await {
            let mut lines = stream.lines();
            while let Some(Ok(line)) = lines.next().await {
                let Some(line) =
                    Line::read(broker, &line).filter(|line| last.is_none_or(|last| line.at > last))
                else {
                    continue;
                };
                last = Some(line.at);
                if sender.send(line).await.is_err() {
                    return;
                }
            }
        }
        tokio::time::sleep(AGAIN).await;
    }
}
