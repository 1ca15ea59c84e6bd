//! Reaches brokers by DNS name, or by port-forward if the operator runs outside the cluster.

use std::hash::{Hash, Hasher};
use std::net::SocketAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use kube::{Api, Client};
use tokio::io::DuplexStream;

use crate::broker::error::Error;
use crate::broker::tls::Tls;
use crate::broker::wire::login::Login;
use crate::broker::wire::stream::{Stream, dial};
use crate::names;

/// The address of a broker. Built from names only, never from a status that anybody may write.
#[derive(Clone, Debug)]
pub struct BrokerAddress {
    /// Namespace of the pod.
    pub namespace: String,
    /// Name of the pod.
    pub pod: String,
    /// DNS name under the cluster's own headless Service.
    pub host: String,
    /// Port of the client protocol.
    pub client_port: u16,
    /// Port of the HTTP API.
    pub api_port: u16,
    /// The TLS configuration. `None` means plaintext.
    pub tls: Option<Tls>,
    /// The credentials to try, in order, if the broker requires authentication.
    pub logins: Vec<Login>,
}

impl BrokerAddress {
    #[cfg(test)]
    pub(in crate::broker) fn example() -> Self {
        Self {
            namespace: "ns".to_owned(),
            pod: "rivven-x-0".to_owned(),
            host: "x".to_owned(),
            client_port: 9292,
            api_port: 9090,
            tls: None,
            logins: Vec::new(),
        }
    }

    fn key(&self) -> (&str, &str, u16, u16) {
        (&self.namespace, &self.pod, self.client_port, self.api_port)
    }
}

/// Ignores certificates and credentials, which can change for the same broker.
impl PartialEq for BrokerAddress {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl Eq for BrokerAddress {}

impl Hash for BrokerAddress {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.key().hash(state);
    }
}

/// Resolves a broker's port to a socket address.
type Map = dyn Fn(&BrokerAddress, u16) -> SocketAddr + Send + Sync;

/// Opens one end of a pipe to a port of a broker.
type Pipes = dyn Fn(&BrokerAddress, u16) -> DuplexStream + Send + Sync;

/// The way to connect to brokers.
#[derive(Clone)]
pub enum Access {
    /// By their DNS names.
    Direct,
    /// Through the API server's port-forward.
    PortForward(Client),
    /// No connections: assumed responses are used, whatever freshness is requested.
    Nobody,
    /// At the socket address that the function returns. For tests.
    Mapped(Arc<Map>),
    /// In-process, for tests with a paused clock, which would advance while waiting for a socket.
    Piped(Arc<Pipes>),
}

impl Access {
    pub(in crate::broker) const fn is_offline(&self) -> bool {
        matches!(self, Self::Nobody)
    }

    pub(in crate::broker) async fn open(
        &self,
        address: &BrokerAddress,
        port: u16,
    ) -> Result<Box<dyn Stream>, Error> {
        let stream = self.connect(address, port).await?;
        match &address.tls {
            // Boxed, because the handshake would be part of the future of every call.
            Some(tls) => Ok(Box::new(Box::pin(tls.over(&address.host, stream)).await?)),
            None => Ok(stream),
        }
    }

    async fn connect(&self, address: &BrokerAddress, port: u16) -> Result<Box<dyn Stream>, Error> {
        match self {
            // TLS and the `Host` header use the name without the trailing dot.
            Self::Direct => dial((names::dialled(&address.host), port)).await,
            Self::PortForward(client) => Box::pin(forward(client, address, port)).await,
            Self::Nobody => Err(Error::Unreachable("broker access is disabled".to_owned())),
            Self::Mapped(map) => dial(map(address, port)).await,
            Self::Piped(pipes) => Ok(Box::new(pipes(address, port))),
        }
    }
}

async fn forward(
    client: &Client,
    address: &BrokerAddress,
    port: u16,
) -> Result<Box<dyn Stream>, Error> {
    let pods = Api::<Pod>::namespaced(client.clone(), &address.namespace);
    let mut forwarder = pods
        .portforward(&address.pod, &[port])
        .await
        .map_err(Error::unreachable)?;
    let stream = forwarder.take_stream(port);
    Ok(Box::new(stream.ok_or_else(|| {
        Error::Unreachable(format!("port {port} was not forwarded"))
    })?))
}
