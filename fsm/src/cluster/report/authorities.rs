//! The warnings that concern the brokers' CAs. None of them changes the phase.

use crate::cluster::observation::{Observation, Tls};
use crate::cluster::plan::own_ca;
use crate::phase::Kind;
use crate::status::{Finding, Reason, Record};

pub(crate) fn warnings(observed: &Observation) -> Vec<Finding> {
    let tls = &observed.security.tls;
    if observed.deletion.is_some() {
        return Vec::new();
    }
    let meta = &observed.meta;
    let obstacle = tls.own_ca.as_ref().and_then(own_ca::obstacle);
    let obstacle = obstacle.map(|it| match it.reason() {
        Reason::CaLost => meta.offer(Kind::Cluster, Record::Ca, it),
        _ => it,
    });
    let replaced = replaced_ca(tls).map(|it| meta.offer(Kind::Cluster, Record::CaReplaced, it));
    obstacle.into_iter().chain(replaced).collect()
}

fn replaced_ca(tls: &Tls) -> Option<Finding> {
    let seen = "a CA or the server name was replaced without an overlap, so clients that still rely on the previous one cannot connect";
    let is_reported = tls.is_ca_replaced || tls.ca_replaced_at.is_some();
    Finding::warning(Reason::CaReplaced, is_reported.then_some(seen)).map(Finding::ending_in_outage)
}
