//! TLS: which clients are accepted, and which are rejected.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use rivven_protocol::{Request, Response};
use rivven_test_support::certificates::Ca;

use crate::cluster::{ALL, Cluster, SPREAD, in_sync};
use crate::load;
use crate::process::Node;
use crate::tls::Tls;
use crate::wire::{LIMIT, Wire};

/// Starts a broker with TLS, and returns it with its CA.
async fn broker(binary: &Path, mutual: bool) -> Result<(Node, Ca)> {
    let (mut node, ca) = (Node::new(binary, "tls-0")?, Ca::new("authority"));
    node.speak_tls(&ca);
    if mutual {
        node.set("RIVVEN_TLS_VERIFY_CLIENT", "true");
        node.tls = Some(Tls::new(ca.file()).showing(ca.issue_files(&["client"])));
    }
    node.start().await?;
    Ok((node, ca))
}

/// Checks that a ping on a new connection succeeds.
async fn pings(node: &Node, tls: Option<&Tls>) -> Result<()> {
    let mut wire = Wire::connect_with(&node.address(), tls, LIMIT).await?;
    let answer = wire.call(&Request::Ping).await?;
    ensure!(matches!(answer, Response::Pong), "{answer:?}");
    Ok(())
}

pub(super) async fn plain(binary: &Path) -> Result<()> {
    let (node, _authority) = broker(binary, false).await?;
    pings(&node, node.tls.as_ref()).await?;
    node.get("/membership", 200).await?;
    ensure!(
        pings(&node, None).await.is_err(),
        "a client is served in plain text"
    );
    ensure!(
        node.api().with_tls(None).get("/health").await.is_err(),
        "the API is served in plain text"
    );
    Ok(())
}

pub(super) async fn authority(binary: &Path) -> Result<()> {
    let (node, authority) = broker(binary, false).await?;
    let foreign = Ca::new("other");
    let other = Tls::new(foreign.file());
    ensure!(
        pings(&node, Some(&other)).await.is_err(),
        "a client trusts another CA"
    );
    let health = node.api().with_tls(Some(other)).get("/health").await;
    ensure!(health.is_err(), "a client of the API trusts another CA");
    let misnamed = Tls {
        names: vec![(node.address(), "other".to_owned())],
        ..Tls::new(authority.file())
    };
    ensure!(
        pings(&node, Some(&misnamed)).await.is_err(),
        "the certificate is for any name"
    );
    Ok(())
}

pub(super) async fn mutual(binary: &Path) -> Result<()> {
    let (node, authority) = broker(binary, true).await?;
    node.wire().await?.cluster_metadata(&[]).await?;
    let nothing = Tls::new(authority.file());
    ensure!(
        pings(&node, Some(&nothing)).await.is_err(),
        "a client without a certificate is served"
    );
    let foreign = Ca::new("other");
    let stranger = nothing.clone().showing(foreign.issue_files(&["client"]));
    ensure!(
        pings(&node, Some(&stranger)).await.is_err(),
        "a client of another authority is served"
    );
    let api = node.api().with_tls(Some(nothing)).with_token(None);
    for path in ["/health", "/health/live", "/health/ready", "/metrics"] {
        let status = api.get(path).await?.status;
        ensure!(status == 200, "{path} without a certificate: {status}");
    }
    Ok(())
}

pub(super) async fn cluster(binary: &Path) -> Result<()> {
    let authority = Ca::new("authority");
    let cluster = Cluster::start_with(binary, |node| node.speak_tls(&authority))
        .await?
        .form()
        .await?;
    cluster.topic("secret", 2, SPREAD).await?;
    let mut options = cluster.load("secret");
    options.duration = Duration::from_secs(2);
    options.tls = Some(Tls::new(authority.file()));
    let report = load::run(&options).await?;
    ensure!(report.acknowledged > 0 && report.lost == 0, "{report:?}");
    for partition in 0..3 {
        cluster
            .shows("secret", partition, "in sync", |p| in_sync(p, &ALL))
            .await?;
    }
    Ok(())
}
