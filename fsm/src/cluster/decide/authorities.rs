//! The steps and the warnings that concern the brokers' CAs. None of them changes the phase.

use crate::cluster::facts::Observation;
use crate::cluster::facts::tls::Tls;
use crate::cluster::plan::own_ca;
use crate::reconcile::CommonStep;
use crate::status::{Confirmation, Finding, Reason};

pub fn steps(observed: &Observation, tls: &Tls) -> Vec<CommonStep> {
    if !observed.finalizer || observed.deletion.is_some() || observed.paused {
        return Vec::new();
    }
    let mut steps = Vec::new();
    if let Some(own) = &tls.own_ca {
        steps.extend(own_ca::steps(own, observed.seen_at));
    }
    if tls.is_ca_replaced && tls.ca_replaced_at.is_none() {
        steps.push(CommonStep::RecordCaReplacement);
    }
    steps
}

pub fn warnings(observed: &Observation, tls: &Tls) -> Vec<Finding> {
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
