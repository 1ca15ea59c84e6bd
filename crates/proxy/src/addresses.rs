//! Gives each client address a loopback address of its own, so that the broker's limits per
//! address count real clients.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use parking_lot::Mutex;

use crate::budget::Budget;

/// Leaves 127.0.0.0/16 to probes and service meshes.
const FIRST: Ipv4Addr = Ipv4Addr::new(127, 1, 0, 1);
/// More than the 10,000 connections that a broker accepts.
const CAPACITY: u32 = 14_000;
/// How long a refusal is reported. That outlasts the time between two checks of the operator. It is shorter than
/// the 15 minutes that the alert waits, or one refusal would raise an alert just as its condition ends.
const REPORTED_FOR: Duration = Duration::from_mins(10);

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
    /// When its limit last cost it a connection.
    limited_at: Option<Instant>,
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
            limited_at: None,
        });
        // The broker checks this too, but does not count connections that only it has closed.
        if entry.connections >= self.max_connections {
            entry.limited_at = Some(Instant::now());
            bail!(
                "this address already has {} connections: close some, or raise config.maxConnectionsPerIp",
                entry.connections
            );
        }
        entry.connections += 1;
        Ok(Lease {
            share: entry.share.clone(),
            source,
            client,
            addresses: self,
        })
    }

    /// Notes that the limit has closed an idle connection of this client.
    pub(crate) fn note_limited(&self, client: IpAddr) {
        if let Some(client) = self.clients.lock().get_mut(&client) {
            client.limited_at = Some(Instant::now());
        }
    }

    /// Returns an address that has recently lost a connection to its limit. It is the lowest one, so that the
    /// cluster's status does not change with each refusal.
    pub(crate) fn limited(&self, now: Instant) -> Option<IpAddr> {
        let clients = self.clients.lock();
        let is_recent =
            |client: &Client| client.limited_at.is_some_and(|at| now < at + REPORTED_FOR);
        let limited = clients.iter().filter(|(_, client)| is_recent(client));
        limited.map(|(address, _)| *address).min()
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

    #[test]
    fn only_a_recent_refusal_is_reported() {
        let addresses = Addresses::new(1);
        let [first, second] = [1, 2].map(|number| IpAddr::from(Ipv4Addr::from_bits(number)));
        let _leases = [first, second].map(|client| addresses.lease(client).unwrap());
        assert_eq!(addresses.limited(Instant::now()), None);
        assert!(addresses.lease(second).is_err());
        assert_eq!(addresses.limited(Instant::now()), Some(second));
        assert_eq!(addresses.limited(Instant::now() + REPORTED_FOR), None);
    }
}
