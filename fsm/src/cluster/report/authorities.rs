//! The warnings that concern the brokers' CAs. None of them changes the phase.

use crate::cluster::observation::{Observation, Tls};
use crate::cluster::plan::own_ca;
use crate::status::{Confirmation, Finding, Reason};

pub(crate) fn warnings(observed: &Observation) -> Vec<Finding> {
    let tls = &observed.security.tls;
    if observed.deletion.is_some() {
        return Vec::new();
    }
    let obstacle = tls.own_ca.as_ref().and_then(own_ca::obstacle);
    obstacle.into_iter().chain(replaced_ca(tls)).collect()
}

fn replaced_ca(tls: &Tls) -> Option<Finding> {
    let seen = "a CA or the server name was replaced without an overlap, so clients that still rely on the previous one cannot connect";
    let is_reported = tls.is_ca_replaced || tls.ca_replaced_at.is_some();
    let confirmation = tls
        .ca_replaced_at
        .map(|_| Confirmation::delete(Confirmation::CA_REPLACED));
    Some(
        Finding::warning(Reason::CaReplaced, is_reported.then_some(seen))?
            .ending_in_outage()
            .confirmed_by(confirmation),
    )
}
