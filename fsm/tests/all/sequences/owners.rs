//! The objects that name one topic, and the rules between them.

use chrono::TimeDelta;
use rivven_fsm::facts::{Claimant, Ownership};
use rivven_fsm::retention::{Config, Kept, topic_limits};

use super::catalog::Property::{OnlyOwnersExpire, OwnerKeepsTopic};
use super::run::Checks;
use crate::common::now;

/// The first is that of the cluster.
pub const NAMESPACES: [&str; 3] = ["platform", "team", "guest"];

#[derive(Clone, PartialEq)]
pub struct Owners {
    /// The object that the world reconciles.
    pub own: Claimant,
    pub others: Vec<Claimant>,
}

pub fn claimant(namespace: &str, minute: i64) -> Claimant {
    let mut it = Claimant::default();
    namespace.clone_into(&mut it.namespace);
    it.name = format!("object{minute}");
    it.created_at = Some(now() + TimeDelta::minutes(minute));
    it.is_permitted = true;
    it.is_in_cluster_namespace = namespace == NAMESPACES[0];
    it
}

const fn owns(it: &Claimant) -> bool {
    it.is_marked && it.is_permitted && !it.is_deleted
}

impl Owners {
    /// Adds the oldest object if `direction` is -1, and the newest if it is 1. Kinds from 2 on have the mark, and the
    /// namespace of kind 4 is not allowed.
    pub fn add(&mut self, kind: u32, direction: i64) {
        let minute = self.others.iter().fold(direction, |sum, _| sum + direction);
        let mut other = claimant(NAMESPACES[[0, 1, 0, 1, 2][kind as usize]], minute);
        (other.is_marked, other.is_permitted) = (kind >= 2, kind < 4);
        self.others.push(other);
    }

    fn all(&self) -> impl Iterator<Item = &Claimant> {
        self.others.iter().chain([&self.own])
    }

    pub fn seen_by(&self, object: &Claimant) -> Ownership {
        let others = self.all().filter(|it| it.name != object.name);
        Ownership::new(object.clone(), others.cloned().collect())
    }

    pub fn has_other_owner(&self) -> bool {
        self.others.iter().any(owns)
    }

    /// Whether the topic needs to go to a renamed copy when the object is deleted.
    pub fn has_heir(&self) -> bool {
        let is_copy =
            |it: &Claimant| it.namespace == self.own.namespace && it.is_permitted && !it.is_deleted;
        self.others.iter().any(is_copy)
    }

    pub fn check(&self, checks: &mut Checks) {
        let owners: Vec<_> = self.all().filter(|it| owns(it)).collect();
        let expected = owners
            .iter()
            .min_by_key(|it| (!it.is_in_cluster_namespace, it.created_at));
        let staying = self.all().filter(|it| !it.is_deleted);
        let managers = staying.filter(|it| self.seen_by(it).manages());
        checks.require(OwnerKeepsTopic, managers.eq(expected.copied()));
        let permitted = || self.all().filter(|it| it.is_permitted && !it.is_deleted);
        let creators = || permitted().filter(|it| self.seen_by(it).other_owner().is_none());
        let leaving: Vec<_> = self
            .all()
            .filter(|it| it.is_marked && it.is_permitted && it.is_deleted)
            .collect();
        checks.require_if(
            OwnerKeepsTopic,
            owners.is_empty() && leaving.is_empty(),
            creators().eq(permitted().min_by_key(|it| it.created_at)),
        );
        // Until a deleted owner is gone, only its own namespace can get the topic.
        let may_claim = |it: &Claimant| leaving.iter().all(|owner| owner.namespace == it.namespace);
        checks.require(
            OwnerKeepsTopic,
            creators().filter(|it| !it.is_marked).all(may_claim),
        );

        // The limit of each object is its creation time, which tells them apart.
        let limit = |it: &Claimant| it.created_at.unwrap_or_default().timestamp();
        let limits = topic_limits(self.all().map(|it| {
            let config = Config::from([
                ("cleanup.policy".to_owned(), "delete".to_owned()),
                ("retention.ms".to_owned(), limit(it).to_string()),
            ]);
            (String::new(), self.seen_by(it), Some(config))
        }));
        let expected = match owners[..] {
            [only] => Some(limit(only)),
            _ => self
                .all()
                .any(|it| it.is_permitted || it.is_marked)
                .then_some(Kept::ALL.time),
        };
        checks.require(
            OnlyOwnersExpire,
            limits.get("").map(|it| it.time) == expected,
        );
    }
}
