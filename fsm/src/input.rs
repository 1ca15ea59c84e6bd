//! The input of a decision about a topic, connect, backup, restore or user.

use chrono::{DateTime, Utc};

use crate::decision::Decision;
use crate::facts::Cluster;
use crate::reason::Reason;

/// Everything that a decision depends on. Each kind has an alias of this type, with a method `decide`.
#[derive(Debug)]
pub struct Input<'a, Observation, Findings> {
    pub(crate) subject: &'a Subject<'a>,
    pub(crate) observed: &'a Observation,
    pub(crate) findings: &'a Findings,
}

impl<'a, O, F> Input<'a, O, F> {
    pub const fn new(subject: &'a Subject<'a>, observed: &'a O, findings: &'a F) -> Self {
        Self {
            subject,
            observed,
            findings,
        }
    }
}

/// The object that a decision is about, and the time.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Subject<'a> {
    /// The namespace and the name, for the commands in messages.
    pub key: (&'a str, &'a str),
    /// If the object's cluster does not exist: a message that names it.
    pub missing_cluster: Option<String>,
    pub now: DateTime<Utc>,
}

impl Subject<'_> {
    /// Replaces the message of `Cluster::Missing`, which has no name.
    pub(crate) fn name_cluster<S>(&self, mut decision: Decision<S>) -> Decision<S> {
        if let (Some(named), Reason::ClusterNotFound) = (&self.missing_cluster, decision.reason) {
            let unnamed = Cluster::Missing.standing("").message;
            let conditions = decision.conditions.iter_mut().map(|it| &mut it.message);
            let blocked = decision.blocked_by.iter_mut().map(|it| &mut it.message);
            for message in conditions.chain(blocked).chain([&mut decision.message]) {
                *message = message.replace(&unnamed, named);
            }
        }
        decision
    }
}
