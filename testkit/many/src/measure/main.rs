//! The measurements for `docs/reference/performance.md`. Each measurement prints its results and writes them to
//! its section of that file.

mod bare;
mod chart;
mod page;
mod requests;
mod scale;
mod servers;
mod setup;
mod simulation;
mod time;
mod usage;
mod watch;

use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::Result;
use clap::{Parser, ValueEnum};

use self::setup::Setup;

/// The operator's allocator, because the simulated Kubernetes allocates as much as the operator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Parser)]
struct Cli {
    /// The parts to measure. All by default.
    parts: Vec<Part>,
    /// The page to write the results to. The picture is written beside it.
    #[arg(long, required_unless_present = "simulate")]
    page: Option<PathBuf>,
    /// The numbers of clusters that `time` creates at once.
    #[arg(long, value_delimiter = ',', default_value = "60")]
    clusters: Vec<u32>,
    /// The number of runs of `requests`, and of pairs of runs of `time`.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    runs: u32,
    /// The numbers of clusters for `scale`.
    #[arg(long, value_delimiter = ',', default_value = "10,250,500,1000")]
    simulated: Vec<u32>,
    /// One word of the command that replaces the Kubernetes after each run of `time`.
    #[arg(long, hide = true)]
    renew: Vec<OsString>,
    /// Runs one simulation. `scale` passes this in a new network namespace.
    #[arg(long, hide = true)]
    simulate: Option<u32>,
    /// The clusters of that simulation.
    #[arg(long, hide = true, value_enum, default_value_t)]
    setup: Setup,
}

#[derive(Clone, Copy, ValueEnum)]
enum Part {
    /// The requests for everyday operations, and the delay of a first topic.
    Requests,
    /// The time until many clusters are Ready, beside their bare objects.
    Time,
    /// Up to a thousand clusters on the model of Kubernetes.
    Scale,
    /// The same with TLS and logins.
    SecuredScale,
}

#[tokio::main]
async fn main() -> Result<()> {
    let cli = Cli::parse();
    if let Some(clusters) = cli.simulate {
        let result = simulation::run(clusters, cli.setup).await?;
        println!("{}", serde_json::to_string(&result)?);
        return Ok(());
    }
    let page = cli.page.unwrap_or_default();
    let parts = if cli.parts.is_empty() {
        Part::value_variants()
    } else {
        &cli.parts[..]
    };
    for part in parts {
        let (name, results) = match part {
            Part::Requests => ("requests", Box::pin(requests::measure(cli.runs)).await?),
            Part::Time => (
                "time",
                Box::pin(time::measure(&cli.clusters, cli.runs, &cli.renew)).await?,
            ),
            Part::Scale => {
                let picture = page.with_extension("svg");
                let results = scale::measure(&cli.simulated, Setup::Plain, Some(&picture));
                ("scale", results.await?)
            }
            Part::SecuredScale => (
                "secured-scale",
                scale::measure(&cli.simulated, Setup::Secured, None).await?,
            ),
        };
        println!("\n{results}");
        page::write(&page, name, &results)?;
    }
    Ok(())
}
