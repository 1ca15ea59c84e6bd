//! What a kind tells the choice about its specs. None of it does I/O.

use super::access::{Logins, Network};
use super::revision::Revision;
use crate::facts::Admission;

/// A requested revision, for the guards of its kind.
#[derive(Debug)]
pub struct Proposal<'a, R> {
    pub requested: &'a R,
    /// What stays in force if it is refused.
    pub running: Option<&'a R>,
    /// Why its rollout was halted.
    pub halted: Option<&'a str>,
    /// The version that its image has reported.
    pub version: Option<&'a str>,
}

/// Settings that can take effect while the pod stays as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// Their size, their class and their automatic expansion.
    Volumes,
    /// Those settings of retention and of the deletion of volumes that keep more than the current ones.
    LongerRetention,
    DisruptionBudget,
    Monitoring,
    /// When pods may restart.
    Schedule,
    Network,
    /// The number of brokers, and the balance of their replicas.
    Replicas,
}

/// The methods about access have defaults for a kind that has no clients.
pub trait Workload {
    type Revision: Revision;
    type Template: PartialEq;

    fn template(&self, revision: &Self::Revision) -> Self::Template;

    /// Returns a hash that changes with the template, and with the request for a restart.
    fn hash(&self, revision: &Self::Revision) -> String;

    /// Returns true if `next` replaces the running pods of `accepted`. A resize in place does not.
    fn restarts(&self, accepted: &Self::Revision, next: &Self::Revision) -> bool;

    /// Returns the fields of the spec that make the templates differ, for messages.
    fn changed_fields(&self, before: &Self::Revision, after: &Self::Revision) -> Vec<String>;

    fn admit(&self, proposal: &Proposal<'_, Self::Revision>) -> Admission;

    /// Returns the name by which a rollout is halted. It stays when the operator's image changes.
    fn rollout_id(&self, revision: &Self::Revision) -> String {
        self.hash(&revision.with_image(""))
    }

    fn network(&self, _revision: &Self::Revision) -> Network {
        Network::default()
    }

    fn logins(&self, _revision: &Self::Revision) -> Option<Logins> {
        None
    }

    /// Returns true if both have the same settings of TLS and logins.
    fn checks_clients_alike(&self, _one: &Self::Revision, _other: &Self::Revision) -> bool {
        false
    }

    /// Gives `target` this part of `newer`.
    fn set_part(&self, _target: &mut Self::Revision, _newer: &Self::Revision, _part: Part) {}

    /// Gives `target` this access, which is no wider than its own, and the other network settings of `newer`.
    fn set_network(
        &self,
        _target: &mut Self::Revision,
        _newer: &Self::Revision,
        _network: Network,
    ) {
    }

    /// Gives `target` these logins, and the other settings of those of `newer`.
    fn set_logins(&self, _target: &mut Self::Revision, _newer: &Self::Revision, _logins: Logins) {}

    /// Gives `target` those settings of `newer` that decide which records are kept.
    fn set_retention(&self, _target: &mut Self::Revision, _newer: &Self::Revision) {}
}
