//! The step with which both forms of the demo begin.

use std::time::Instant;

use anyhow::Result;

use super::kubectl::{Watch, apply};

/// The only programs besides the operator that a cluster with a topic needs.
pub(super) const TRIMMER: &str = "rivven-wal-trimmer";
pub(super) const PROXY: &str = "rivven-proxy";
pub(super) const SAMPLE: &str = "deploy/samples/quickstart.yaml";

/// Creates a cluster of one released broker and a topic, and writes and reads a record with `exchange`.
/// Returns the watch of the cluster.
pub(super) fn one_broker(began: Instant, exchange: fn() -> Result<()>) -> Result<Watch> {
    println!("==> applying {SAMPLE}; this is what kubectl get -w shows:");
    let clusters = Watch::start(&["rivvenclusters"])?;
    let _topics = Watch::start(&["rivventopics"])?;
    apply(SAMPLE, ["rivvencluster/quickstart", "rivventopic/orders"])?;
    exchange()?;
    let passed = began.elapsed().as_secs();
    println!(
        "    {} min {} s after the start of the demo",
        passed / 60,
        passed % 60
    );
    Ok(clusters)
}
