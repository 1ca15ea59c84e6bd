//! Leads to a forwarder, and reports each connection that it closes. The clients' errors would not show
//! all of them, because some clients connect again by themselves.

use anyhow::{Context, Result, bail};
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use rivven_operator::names::CLIENT_PORT;
use tokio::io::{copy, split};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::history::History;

/// Forwards each connection by itself. `kubectl port-forward` would end all when a client resets one.
pub async fn serve(
    listener: TcpListener,
    pods: Api<Pod>,
    pod: String,
    history: History,
) -> Result<()> {
    let mut connections = JoinSet::new();
    loop {
        let connection = forward(listener.accept().await?.0, pods.clone(), pod.clone());
        connections.spawn(history.clone().watch("a connection", connection));
    }
}

async fn forward(mut client: TcpStream, pods: Api<Pod>, pod: String) -> Result<()> {
    client.set_nodelay(true)?;
    let mut ports = pods.portforward(&pod, &[CLIENT_PORT]).await?;
    let forwarder = ports.take_stream(CLIENT_PORT).context("a forwarded port")?;
    let (mut answers, mut to_forwarder) = split(forwarder);
    let (mut requests, mut to_client) = client.split();
    tokio::select! {
        biased;
        // Reading from a forwarded port never fails, so an error means that the client has left.
        Ok(_) = copy(&mut answers, &mut to_client) => bail!("the forwarder has closed it"),
        _ = copy(&mut requests, &mut to_forwarder) => Ok(()),
    }
}
