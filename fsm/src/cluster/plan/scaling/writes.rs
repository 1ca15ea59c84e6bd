//! The two writes to Kubernetes that scaling uses.

use chrono::{DateTime, Utc};

use crate::cluster::plan::answer::Plan;
use crate::cluster::step::Step;
use crate::facts::{Claim, StatefulSet};
use crate::status::Reason;

pub(crate) fn plan_replicas(set: &StatefulSet, replicas: u32, reason: Reason) -> Plan {
    Plan::act(
        set.scale(replicas),
        reason,
        format!(
            "scaling the StatefulSet from {} to {replicas} brokers",
            set.replicas
        ),
    )
}

/// Records since when the broker of this claim has been empty. `None` removes the record.
pub(crate) fn empty_record(claim: &Claim, since: Option<DateTime<Utc>>) -> Step {
    Step::RecordEmpty {
        claim: claim.name.clone(),
        uid: claim.uid.clone(),
        since,
    }
}
