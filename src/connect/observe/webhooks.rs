//! Gives each port to one webhook source.

use std::collections::BTreeMap;

use rivven_fsm::connect::{Contender, yields_to};
use rivven_fsm::status::{Cause, Reason};

use crate::api::RivvenConnect;
use crate::api::connectors::SourceConnector;
use crate::connect::render::webhook::{listens, port};
use crate::k8s::key::ObjectKey;
use crate::names;

/// Returns the port of a webhook source, or why it is refused. `None`: it is another kind of source.
pub(super) fn own_port(
    connect: &RivvenConnect,
    source: &SourceConnector,
) -> Result<Option<u16>, Cause> {
    let spec = &connect.spec;
    if !listens(spec, source) {
        return Ok(None);
    }
    let refusal = |message| Cause::new(Reason::ConnectorRefused, message);
    let own = port(spec, source).map_err(refusal)?;
    let suffix = format!(":{own}");
    // The source that has the port keeps it. Otherwise its senders would publish to another topic.
    let has_it = |other: &SourceConnector| {
        let recorded = connect.status.iter().flat_map(|status| &status.connectors);
        let mut addresses = recorded
            .filter(|recorded| recorded.name == other.name)
            .filter_map(|recorded| recorded.address.as_ref());
        addresses.any(|address| address.ends_with(&suffix))
    };
    let sources = spec.sources.iter();
    let sharing = sources.filter(|other| listens(spec, other) && port(spec, other) == Ok(own));
    // Only one source can listen, even if the status names several.
    let holder = sharing.clone().find(|other| has_it(other));
    let contenders = sharing.map(|other| Contender {
        source: &other.name,
        is_holder: holder.is_some_and(|it| it.name == other.name),
    });
    match yields_to(&source.name, contenders) {
        Some(keeper) => Err(refusal(format!(
            "config.port: source {keeper} listens on {own}; set another"
        ))),
        None => Ok(Some(own)),
    }
}

/// Returns the address of each webhook source that has a port, by its name.
pub(super) fn addresses(connect: &RivvenConnect, domain: &str) -> BTreeMap<String, String> {
    let key = ObjectKey::of(connect);
    let service = names::connect(key.name);
    let address = |source: &SourceConnector| {
        let port = own_port(connect, source).ok()??;
        let address = format!("{service}.{}.svc.{domain}:{port}", key.namespace);
        Some((source.name.clone(), address))
    };
    connect.spec.sources.iter().filter_map(address).collect()
}
