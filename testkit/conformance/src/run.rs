//! Runs the checks against one broker.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use futures::future::join_all;
use rivven_fsm::cluster::Capabilities;
use tokio::time::timeout;

use crate::check::{Capability, Check, On, Outcome, Running};
use crate::cluster::Cluster;
use crate::process::Node;
use crate::single::Single;
use crate::table::Column;

/// How long one check may take.
const LIMIT: Duration = Duration::from_mins(6);

/// A broker to run the checks against.
#[derive(Clone, Debug)]
pub struct Candidate {
    /// The broker's name in the table of results.
    pub name: String,
    /// The broker's binary.
    pub binary: PathBuf,
    /// Whether the broker forms clusters, so that the cluster checks apply to it.
    pub clustered: bool,
}

/// Checks all brokers concurrently, because a check mostly waits. Calls `report` with each outcome as soon
/// as it is known.
pub async fn run(
    brokers: &[Candidate],
    checks: &[Check],
    report: impl Fn(&str, &Check, &Outcome),
) -> Vec<Column> {
    let report = &report;
    let column = async |broker: &Candidate| Column {
        broker: broker.name.clone(),
        outcomes: outcomes(broker, checks, report).await,
    };
    join_all(brokers.iter().map(column)).await
}

/// Runs the checks, and returns their outcomes in order.
async fn outcomes(
    broker: &Candidate,
    checks: &[Check],
    report: impl Fn(&str, &Check, &Outcome),
) -> Vec<Outcome> {
    let (binary, clustered) = (&broker.binary, broker.clustered);
    let mut single = Single::start(binary).await;
    let mut cluster = None;
    let known = single
        .as_ref()
        .ok()
        .map(|single| (single.version.clone(), single.capabilities));
    let mut outcomes = Vec::new();
    for check in checks {
        let outcome = match (missing(check, known.as_ref(), clustered), check.on) {
            (Some(capability), _) => Outcome::NotApplicable(capability.name()),
            (None, On::Single(run)) => outcome(on_single(&mut single, run)).await,
            (None, On::Own(run)) => outcome(run(binary)).await,
            (None, On::Unformed(run)) => {
                outcome(on_cluster(&mut cluster, binary, false, run)).await
            }
            (None, On::Formed(run)) => outcome(on_cluster(&mut cluster, binary, true, run)).await,
        };
        report(&broker.name, check, &outcome);
        outcomes.push(outcome);
    }
    outcomes
}

/// The capability that a broker lacks for a check. Clustering depends only on `clustered`, not on the
/// capability table.
fn missing(
    check: &Check,
    known: Option<&(String, Capabilities)>,
    clustered: bool,
) -> Option<Capability> {
    let has = |capability: Capability| match (capability, known) {
        (Capability::Clustering, _) => clustered,
        (capability, Some((_, row))) => capability.of(row),
        (_, None) => true,
    };
    let cluster = [Capability::Clustering]
        .into_iter()
        .filter(|_| matches!(check.on, On::Unformed(_) | On::Formed(_)));
    cluster
        .chain(check.needs.iter().copied())
        .find(|&capability| !has(capability))
}

async fn outcome(check: impl Future<Output = Result<()>>) -> Outcome {
    match timeout(LIMIT, check).await {
        Ok(Ok(())) => Outcome::Ok,
        Ok(Err(reason)) => Outcome::Differs(format!("{reason:#}")),
        Err(_) => Outcome::Differs(format!("not within {LIMIT:?}")),
    }
}

async fn on_single(
    single: &mut Result<Single>,
    run: for<'a> fn(&'a mut Single) -> Running<'a>,
) -> Result<()> {
    let single = started(single)?;
    if !single.node.is_up() {
        single
            .node
            .start()
            .await
            .context("after the check before")?;
    }
    run(single).await
}

async fn on_cluster(
    cluster: &mut Option<Result<Cluster>>,
    binary: &Path,
    formed: bool,
    run: for<'a> fn(&'a mut Cluster) -> Running<'a>,
) -> Result<()> {
    if cluster.is_none() {
        // Without this, the test broker fails the checks of the in-sync set, as Rivven 0.0.22 does.
        let protect = |node: &mut Node| node.set("RIVVEN_TEST_PROTECTS_ISR", "true");
        *cluster = Some(Cluster::start_with(binary, protect).await);
    }
    let cluster = started(cluster.as_mut().context("no cluster")?)?;
    if formed {
        cluster.ready().await?;
    }
    run(cluster).await
}

/// The started brokers. If the start failed, only the first call returns the reason.
fn started<T>(brokers: &mut Result<T>) -> Result<&mut T> {
    let why = match brokers {
        Ok(brokers) => return Ok(brokers),
        Err(why) => why,
    };
    Err(std::mem::replace(why, anyhow!("did not start")))
}

#[cfg(test)]
mod tests {
    use rivven_operator::broker::capabilities;

    use super::*;
    use crate::checks::CHECKS;

    fn applies(version: &str, clustered: bool) -> usize {
        let known = Some((version.to_owned(), capabilities(version)));
        CHECKS
            .iter()
            .filter(|check| missing(check, known.as_ref(), clustered).is_none())
            .count()
    }

    #[test]
    fn a_check_applies_only_to_brokers_with_its_capabilities() {
        assert_eq!(applies("0.1.0", true), CHECKS.len());
        let on = |kind: fn(&On) -> bool| CHECKS.iter().filter(|check| kind(&check.on)).count();
        let on_one = on(|on| matches!(on, On::Single(_)));
        let on_their_own = on(|on| matches!(on, On::Own(_)));
        assert_eq!(
            applies("0.1.0", false),
            on_one + on_their_own - 1,
            "all but the cluster over TLS"
        );
        assert_eq!(
            applies("0.0.22", false),
            on_one - 3,
            "all but the health paths and many records after kill -9"
        );
        assert!(
            applies("0.0.22", true) > on_one,
            "a cluster is tried where somebody says so"
        );
    }
}
