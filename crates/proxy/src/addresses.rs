//! Gives each client address a loopback address of its own, so that the broker's limits per
//! address count real clients.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;

use crate::budget::Budget;

/// Leaves 127.0.0.0/16 to probes and service meshes.
const FIRST: Ipv4Addr = Ipv4Addr::new(127, 1, 0, 1);
/// More than the 10,000 connections that a broker accepts.
const CAPACITY: u32 = 14_000;

pub(crate) struct Addresses {
    max_connections: usize,
    clients: Mutex<HashMap<IpAddr, Client>>,
}

/// Stays after its last connection, or reconnecting would reset the broker's rate limit.
struct Client {
    source: Ipv4Addr,
    share: Budget,
    connections: usize,
    last_used: Instant,
}

/// Counts as a connection, and keeps other clients from getting `source`.
pub(crate) struct Lease<'a> {
    pub(crate) source: Ipv4Addr,
    pub(crate) share: Budget,
    client: IpAddr,
    addresses: &'a Addresses,
}

impl Addresses {
    pub(crate) fn new(max_connections: usize) -> Self {
        Self {
            max_connections,
            clients: Mutex::default(),
        }
    }

    pub(crate) fn lease(&self, client: IpAddr) -> Result<Lease<'_>> {
        let mut clients = self.clients.lock();
        let source = if let Some(known) = clients.get(&client) {
            known.source
        } else {
            let source = allocate(&mut clients).context("too many addresses are connected")?;
            tracing::info!("the broker sees client {client} as {source}");
            source
        };
        let entry = clients.entry(client).or_insert_with(|| Client {
            share: Budget::in_broker(),
            source,
            connections: 0,
            last_used: Instant::now(),
        });
        // The broker checks this too, but does not count connections that only it has closed.
        ensure!(
            entry.connections < self.max_connections,
            "this address already has {} connections: close some, or raise config.maxConnectionsPerIp",
            entry.connections
        );
        entry.connections += 1;
        Ok(Lease {
            share: entry.share.clone(),
            source,
            client,
            addresses: self,
        })
    }
}

/// Returns a new address, or else takes that of the client that has been gone the longest.
fn allocate(clients: &mut HashMap<IpAddr, Client>) -> Option<Ipv4Addr> {
    if let Ok(used @ ..CAPACITY) = u32::try_from(clients.len()) {
        return Some(Ipv4Addr::from_bits(FIRST.to_bits() + used));
    }
    let gone = clients.iter().filter(|(_, client)| client.connections == 0);
    let (&oldest, _) = gone.min_by_key(|(_, client)| client.last_used)?;
    clients.remove(&oldest).map(|client| client.source)
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        if let Some(client) = self.addresses.clients.lock().get_mut(&self.client) {
            client.connections -= 1;
            client.last_used = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn a_full_table_reuses_only_addresses_without_connections() {
        let addresses = Addresses::new(1);
        let lease = |number| addresses.lease(Ipv4Addr::from_bits(number).into());
        let mut leases: Vec<_> = (0..CAPACITY).map(|number| lease(number).unwrap()).collect();
        let sources: HashSet<_> = leases.iter().map(|lease| lease.source).collect();
        assert_eq!(sources.len(), leases.len());
        assert!(lease(CAPACITY).is_err());

        let freed = leases.remove(7).source;
        let newcomer = lease(CAPACITY).unwrap();
        assert_eq!(newcomer.source, freed);
        assert!(lease(7).is_err());
    }
}
