//! Times the creation of many clusters at once: by the operator, and by a plain client as a baseline.

use std::ffi::OsString;
use std::time::Instant;

use anyhow::{Result, ensure};
use futures::stream::{self, StreamExt, TryStreamExt};
use rivven_e2e::audit::Mark;
use rivven_e2e::{Place, operator, variable};
use rivven_operator::api::Phase;
use tokio::process::Command;

use crate::bare::{self, Objects};
use crate::page::{self, Spread, number, row};
use crate::{usage, watch};

const MAX_RATIO: f64 = 1.05;
/// Matches the operator's number of concurrent reconciles per namespace.
const CONCURRENCY: usize = 16;

#[derive(Debug)]
struct Run {
    seconds: f64,
    api_server_seconds: f64,
    operator_seconds: f64,
    operator_requests: f64,
    operator_mib: f64,
}

struct Pair {
    clusters: u32,
    operator: Run,
    bare: Run,
}

impl Pair {
    fn ratio(&self) -> f64 {
        self.operator.seconds / self.bare.seconds
    }

    fn added_milliseconds(&self) -> f64 {
        let busy = |run: &Run| run.api_server_seconds + run.operator_seconds;
        (busy(&self.operator) - busy(&self.bare)) * 1000.0 / f64::from(self.clusters)
    }
}

type Figure = (&'static str, usize, fn(&Pair) -> f64);

/// Each table row's title, number of decimal places, and value.
const FIGURES: [Figure; 9] = [
    ("All Ready with the operator, s", 1, |pair| {
        pair.operator.seconds
    }),
    ("All ready as bare objects, s", 1, |pair| pair.bare.seconds),
    ("**Ratio within a pair**", 2, Pair::ratio),
    (
        "API server's processor time with the operator, s",
        1,
        |pair| pair.operator.api_server_seconds,
    ),
    (
        "API server's processor time for bare objects, s",
        1,
        |pair| pair.bare.api_server_seconds,
    ),
    ("Operator's processor time, s", 1, |pair| {
        pair.operator.operator_seconds
    }),
    (
        "**Processor time that operator and API server add to each cluster, ms**",
        0,
        Pair::added_milliseconds,
    ),
    ("Operator's requests per cluster", 1, |pair| {
        pair.operator.operator_requests
    }),
    ("Operator's resident memory, MiB", 0, |pair| {
        pair.operator.operator_mib
    }),
];

/// `renew` is the command that recreates the local Kubernetes cluster. It may be empty.
pub async fn measure(sizes: &[u32], pairs: u32, renew: &[OsString]) -> Result<String> {
    operator::ensure(&[]).await?;
    let objects = Objects::copy().await?;
    let mut columns = Vec::new();
    for &clusters in sizes {
        let mut all = Vec::new();
        for nth in 0..pairs {
            // The order alternates, because a run may leave the machine warmer or busier.
            let (operator, bare) = if nth % 2 == 0 {
                (
                    run(clusters, None, renew).await?,
                    run(clusters, Some(&objects), renew).await?,
                )
            } else {
                let bare = run(clusters, Some(&objects), renew).await?;
                (run(clusters, None, renew).await?, bare)
            };
            all.push(Pair {
                clusters,
                operator,
                bare,
            });
        }
        columns.push((clusters, all));
    }
    let head = format!("Median of {pairs} pairs (least to most)");
    let mut rows = vec![row(&head, sizes, |size| format!("{size} clusters"))];
    rows.extend(FIGURES.map(|(title, digits, value)| {
        row(title, &columns, |(_, all)| {
            Spread::of(all, value).text(digits)
        })
    }));
    let targets = page::targets(columns.iter().map(|(clusters, all)| {
        (
            format!("{clusters} clusters take at most {MAX_RATIO} times as long as bare objects"),
            Spread::of(all, Pair::ratio).median() <= MAX_RATIO,
        )
    }));
    Ok(format!("{}\n{targets}", page::table(&rows)))
}

/// Creates `objects` for each cluster, or a `RivvenCluster` if `objects` is `None`.
async fn run(clusters: u32, objects: Option<&Objects>, renew: &[OsString]) -> Result<Run> {
    let (place, count) = (Place::alone("time").await?, usize::try_from(clusters)?);
    let pid_file = format!("{}/run/kube-apiserver.pid", variable("RIVVEN_STATE")?);
    let api_server = std::fs::read_to_string(pid_file)?.trim().parse()?;
    let pid = operator::pid()?;
    let cpu = || anyhow::Ok([usage::cpu_seconds(api_server)?, usage::cpu_seconds(pid)?]);
    let create = async |nth: u32| match objects {
        Some(objects) => objects.create(&place, &format!("c{nth}")).await,
        None => place
            .cluster(&format!("c{nth}"), bare::spec())
            .await
            .map(drop),
    };
    let ready = async {
        match objects {
            Some(_) => watch::all_ready(place.api(), count, watch::is_pod_ready).await,
            None => watch::all_ready(place.api(), count, watch::is_cluster_ready).await,
        }
    };
    watch::operator_idle().await?;

    let (mark, before, began) = (Mark::now()?, cpu()?, Instant::now());
    let created = stream::iter((0..clusters).map(create)).buffer_unordered(CONCURRENCY);
    let (ended, ()) = futures::try_join!(Box::pin(ready), created.try_collect::<()>())?;
    let after = cpu()?;

    watch::operator_idle().await?;
    let run = Run {
        seconds: (ended - began).as_secs_f64(),
        api_server_seconds: after[0] - before[0],
        operator_seconds: after[1] - before[1],
        operator_requests: number(mark.requests(operator::USER)?.values().sum()) / number(count),
        operator_mib: usage::resident_mib(pid)?,
    };
    let how = objects.map_or("with the operator", |_| "as bare objects");
    println!("{clusters} clusters {how}: {run:.1?}");
    Box::pin(clear(&place, renew)).await?;
    Ok(run)
}

/// Cleans up for the next run. Deleting hundreds of Rivven clusters takes longer than creating them, so
/// the whole Kubernetes cluster is recreated if possible.
async fn clear(place: &Place, renew: &[OsString]) -> Result<()> {
    let Some((program, args)) = renew.split_first() else {
        return watch::delete(place).await;
    };
    let output = Command::new(program).args(args).output().await?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "no new Kubernetes: {error}");
    operator::install_again().await?;
    // Warm up the new API server, which prepares a kind's validation on first use.
    let first = Place::alone("first").await?;
    first.cluster("first", bare::spec()).await?;
    first.cluster_is("first", Phase::Ready).await?;
    Ok(())
}
