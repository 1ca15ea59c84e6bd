//! Reaches a port of a pod through the API server.

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use tokio::io::DuplexStream;

use crate::server::Error;

/// The node could not connect to the port, and says why.
#[derive(Debug, thiserror::Error)]
#[error(
    "its node cannot forward the port ({0}). See kubectl rivven status. If the pod is ready, its runtime may not support port-forwarding, like gVisor: use a client in a pod"
)]
pub struct NotForwarded(String);

/// Forwards a port, and runs the first `exchange` on it.
pub async fn open<T, F: Future<Output = Result<T>>>(
    pods: &Api<Pod>,
    pod: &str,
    port: u16,
    exchange: impl FnOnce(DuplexStream) -> F,
) -> Result<T> {
    let mut forwarder = pods.portforward(pod, &[port]).await.map_err(Error::from)?;
    let channels = forwarder.take_stream(port).zip(forwarder.take_error(port));
    let (stream, cause) = channels.context("its port was not forwarded")?;
    // The node sends the cause on a channel of its own, before it closes the stream. It may also follow a
    // complete response, so it only explains a failure.
    exchange(stream).await.map_err(|error| {
        match futures::FutureExt::now_or_never(cause).flatten() {
            Some(cause) => NotForwarded(cause.trim().to_owned()).into(),
            None => error,
        }
    })
}
