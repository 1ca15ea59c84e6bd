//! The ports of webhook sources.
//!
//! They are ports of the connect's Service, which selects all workers. A Service sends a named port only
//! to the pods that declare it, so a request reaches the worker of its source wherever that runs.

use std::collections::BTreeSet;

use super::image::is_shipped;
use crate::api::RivvenConnectSpec;
use crate::api::connectors::SourceConnector;

pub(crate) const CONNECTOR: &str = "webhook";
/// The same as the worker's.
const DEFAULT_PORT: u16 = 8090;
/// Workers have no capability to listen on lower ports.
const LOWEST_PORT: u16 = 1024;

/// Returns true if the source listens. In an image of the user's own, the name can mean anything.
pub(crate) fn listens(spec: &RivvenConnectSpec, source: &SourceConnector) -> bool {
    source.enabled && source.connector == CONNECTOR && is_shipped(&spec.image)
}

/// Returns the port of a source that [`listens`], or why it cannot have it.
pub(crate) fn port(spec: &RivvenConnectSpec, source: &SourceConnector) -> Result<u16, String> {
    let port = source
        .config
        .get("port")
        .map_or(Some(DEFAULT_PORT), |port| {
            u16::try_from(port.as_u64()?).ok()
        });
    let port = port
        .filter(|port| *port >= LOWEST_PORT)
        .ok_or_else(|| format!("config.port: must be a number from {LOWEST_PORT} to 65535"))?;
    let (health, metrics) = (&spec.settings.health, &spec.settings.metrics);
    // Also if they are disabled, because the NetworkPolicy still has rules for them.
    for (name, taken) in [("health", health.port), ("metrics", metrics.port)] {
        if taken == port {
            return Err(format!(
                "config.port: {port} is the worker's {name} port; set another"
            ));
        }
    }
    Ok(port)
}

/// Returns the names and numbers of the ports of the sources that `is_included` selects.
pub(super) fn ports(
    spec: &RivvenConnectSpec,
    is_included: impl Fn(&SourceConnector) -> bool,
) -> Vec<(String, u16)> {
    let sources = spec.sources.iter();
    let sources = sources.filter(|source| listens(spec, source) && is_included(source));
    let ports: BTreeSet<u16> = sources.filter_map(|it| port(spec, it).ok()).collect();
    let named = |port| (format!("{CONNECTOR}-{port}"), port);
    ports.into_iter().map(named).collect()
}
