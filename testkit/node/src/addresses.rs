//! Moves the ports of a pod to free ports on loopback.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU16, Ordering};

use anyhow::{Context, Result};
use serde_json::{Value, json};

/// The folder with the addresses of all pods.
pub(crate) const FOLDER: &str = "addresses";

/// Returns a port below those of outgoing connections, so that it stays free while its server restarts.
fn free_port() -> Result<u16> {
    static COUNT: AtomicU16 = AtomicU16::new(0);
    // The demos of two users begin at different ports.
    let first = 10_000 + u16::try_from(std::process::id() % 200)? * 50;
    (0..1000)
        .map(|_| first + COUNT.fetch_add(1, Ordering::Relaxed) % 1000)
        .find(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok())
        .context("no port is free")
}

/// The addresses of one pod, which its successor of the same name keeps. Each is in a file
/// `NAMESPACE/POD/PORT`, where the operator looks it up.
pub(crate) struct Addresses(PathBuf);

impl Addresses {
    pub(crate) fn new(folder: &Path, namespace: &str, pod: &str) -> Self {
        Self(folder.join(namespace).join(pod))
    }

    pub(crate) fn of(&self, port: u16) -> Result<SocketAddr> {
        let file = self.0.join(port.to_string());
        if let Ok(known) = fs::read_to_string(&file) {
            return Ok(known.parse()?);
        }
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?));
        fs::create_dir_all(&self.0)?;
        fs::write(file, address.to_string())?;
        Ok(address)
    }

    /// Returns the replacement for `value` if it is an IP address or a name in the cluster, with a port.
    pub(crate) fn moved(&self, value: &str) -> Result<Option<String>> {
        let in_cluster = || {
            let (host, port) = value.rsplit_once(':')?;
            Some(self.named(host)?.of(port.parse().ok()?))
        };
        let own = value.parse().ok().map(|it: SocketAddr| self.of(it.port()));
        Ok(own
            .or_else(in_cluster)
            .transpose()?
            .map(|address| address.to_string()))
    }

    /// The pod that a host name leads to. For a Service, that is the first broker.
    fn named(&self, host: &str) -> Option<Self> {
        let folder = self.0.ancestors().nth(2)?;
        match host.split('.').collect::<Vec<_>>()[..] {
            [pod, _, namespace, "svc", ..] => Some(Self::new(folder, namespace, pod)),
            [service, namespace, "svc", ..] => {
                let pod = format!("{}-0", service.trim_end_matches("-headless"));
                Some(Self::new(folder, namespace, &pod))
            }
            _ => None,
        }
    }

    /// Moves the broker's address and the worker's own ports in the configuration of a worker.
    pub(crate) fn moved_in_worker_file(&self, file: &str) -> Result<String> {
        let mut config: Value = serde_saphyr::from_str(file)?;
        let broker = config
            .pointer_mut("/broker/bootstrap_servers/0")
            .context("no broker")?;
        *broker = json!(self.moved(broker.as_str().unwrap_or_default())?);
        for name in ["health", "metrics"] {
            let server = &mut config["settings"][name];
            let address = self.of(serde_json::from_value(server["port"].take())?)?;
            server["address"] = json!(address.ip());
            server["port"] = json!(address.port());
        }
        Ok(config.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_listens_on_loopback_and_finds_the_first_broker() {
        let folder = tempfile::tempdir().unwrap();
        let pod = |name| Addresses::new(folder.path(), "default", name);
        let file = "broker: {bootstrap_servers: ['x.default.svc:9292']}\nsettings: {health: {port: 1}, metrics: {port: 2}}";
        let moved: Value = pod("w")
            .moved_in_worker_file(file)
            .unwrap()
            .parse()
            .unwrap();
        assert_eq!(
            moved["broker"]["bootstrap_servers"],
            json!([pod("x-0").of(9292).unwrap()])
        );
        let port = pod("w").of(2).unwrap().port();
        assert_eq!(
            moved["settings"]["metrics"],
            json!({ "address": "127.0.0.1", "port": port })
        );
    }

    #[test]
    fn every_address_of_a_port_moves_to_one_port_on_loopback() {
        let folder = tempfile::tempdir().unwrap();
        let pod = |name| Addresses::new(folder.path(), "default", name);
        let client = pod("a").of(9292).unwrap();
        assert!(client.ip().is_loopback());
        for value in ["0.0.0.0:9292", "[::]:9292", "a.b.default.svc.x:9292"] {
            assert_eq!(pod("a").moved(value).unwrap(), Some(client.to_string()));
        }
        assert_ne!(pod("a").of(9090).unwrap(), client);
        assert_ne!(pod("b").of(9292).unwrap(), client);
        assert_eq!(pod("a").moved("localhost/image:1").unwrap(), None);
    }
}
