//! Serves the simulated Kubernetes, brokers and workers over TCP, to an operator in another process.

use std::collections::HashMap;
use std::fmt::Write;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use anyhow::{Context, Result};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use rivven_e2e::variable;
use rivven_operator::broker::BrokerAddress;
use rivven_operator::k8s::pod;
use rivven_operator::names;
use rivven_sim::Sim;
use rivven_test_world::broker::Fleet;
use tokio::net::TcpListener;

/// The default health port of workers.
const WORKER_PORT: u16 = 8080;
/// The first byte of a TLS connection.
const TLS_HANDSHAKE: u8 = 0x16;
const FIRST_BROKER: Ipv4Addr = Ipv4Addr::new(127, 1, 0, 1);

/// Starts an HTTP proxy to the simulated API server, and returns the proxy's address.
pub async fn api_server(client: Client) -> Result<SocketAddr> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let address = listener.local_addr()?;
    let service = service_fn(move |request: http::Request<Incoming>| {
        let client = client.clone();
        async move {
            let (head, body) = request.into_parts();
            let body = body.collect().await?.to_bytes().to_vec();
            anyhow::Ok(
                client
                    .send(http::Request::from_parts(head, body.into()))
                    .await?,
            )
        }
    });
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let _ = stream.set_nodelay(true);
            let stream = TokioIo::new(stream);
            tokio::spawn(http1::Builder::new().serve_connection(stream, service.clone()));
        }
    });
    Ok(address)
}

/// Gives each cluster's broker a loopback address and a DNS name. `clusters` holds namespaces and names.
/// Workers have the loopback addresses of their pods.
pub async fn pods(sim: &Sim, clusters: &[(String, String)]) -> Result<()> {
    let fleet = Fleet::new(sim);
    let (mut hosts, mut brokers) = (String::new(), HashMap::new());
    for (bits, (namespace, name)) in (FIRST_BROKER.to_bits()..).zip(clusters) {
        let ip = IpAddr::from(Ipv4Addr::from_bits(bits));
        let broker = BrokerAddress {
            namespace: namespace.clone(),
            pod: names::pod(name, 0),
            host: names::host(name, namespace, 0, "cluster.local"),
            client_port: names::CLIENT_PORT,
            api_port: names::API_PORT,
            tls: None,
            logins: Vec::new(),
        };
        writeln!(hosts, "{ip} {}", names::dialled(&broker.host))?;
        brokers.insert(ip, broker);
    }
    std::fs::write(variable("RIVVEN_HOSTS")?, hosts)?;
    let brokers = Arc::new(brokers);
    for port in [names::CLIENT_PORT, names::API_PORT, WORKER_PORT] {
        let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await?;
        let (sim, brokers, fleet) = (sim.clone(), brokers.clone(), fleet.clone());
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let (sim, brokers, fleet) = (sim.clone(), brokers.clone(), fleet.clone());
                tokio::spawn(async move {
                    stream.set_nodelay(true)?;
                    let ip = stream.local_addr()?.ip();
                    let address = brokers.get(&ip).cloned().or_else(|| worker(&sim, ip));
                    let address = address.context("no pod has this address")?;
                    let mut first = [0];
                    stream.peek(&mut first).await?;
                    let mut pipe = fleet.connect(&address, port, first == [TLS_HANDSHAKE]);
                    anyhow::Ok(tokio::io::copy_bidirectional(&mut stream, &mut pipe).await?)
                });
            }
        });
    }
    Ok(())
}

fn worker(sim: &Sim, ip: IpAddr) -> Option<BrokerAddress> {
    let ip = ip.to_string();
    let found = sim
        .select("pods", |pod| pod["status"]["podIP"] == ip)
        .pop()?;
    pod::address(&serde_json::from_value::<Pod>(found).ok()?, WORKER_PORT)
}
