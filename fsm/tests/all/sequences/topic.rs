//! A topic on a broker that clients and other objects use too.

use std::collections::BTreeMap;

use chrono::{DateTime, TimeDelta, Utc};
use rivven_fsm::Kind;
use rivven_fsm::Phase::{self, Ready, Scaling, Upgrading};
use rivven_fsm::access::{PolicySync, TopicRules};
use rivven_fsm::facts::Cluster;
use rivven_fsm::reconcile::{Decision, Meta};
use rivven_fsm::status::{Cause, Reason, Status};
use rivven_fsm::topic::{
    Acls, Adoption, Deletion, GUARD_TABLE, NextOwner, Observation, Reported, Step, decide,
};

use super::catalog::Property::{
    self, HonestStatus, OnlyOwnObjects, OnlyOwnersExpire, OwnerKeepsTopic, RecordsStay, ValidSpec,
    WithinPolicy,
};
use super::owners::{NAMESPACES, Owners, claimant};
use super::run::Checks;
use super::world::{Event, RECONCILE, SETTLE, Script, World, rounds};
use crate::common::now;
use crate::common::topics::a_topic;
use crate::common::values::{not_ready, ready_cluster, stopped, text, unavailable};

const ADOPTABLE: &str = "u, t";

/// The topic on the broker.
#[derive(Clone, Default)]
pub struct Stored {
    partitions: u32,
    replicas: u32,
    config: BTreeMap<String, String>,
    has_old_records: bool,
}

#[derive(Clone)]
pub struct Topic {
    pub observed: Observation,
    owners: Owners,
    adoption: Adoption,
    pub stored: Option<Stored>,
    /// A new topic shows the records of an earlier one with its name.
    has_leftovers: bool,
    pub is_silent: bool,
    is_orphaning: bool,
    now: DateTime<Utc>,
}

fn deletes_records(config: &BTreeMap<String, String>) -> bool {
    config.iter().any(|(key, value)| {
        key.starts_with("retention.") && value != "-1"
            || key == "cleanup.policy" && value != "delete"
    })
}

impl Topic {
    fn observe_owners(&mut self) {
        let (observed, own) = (&mut self.observed, &mut self.owners.own);
        own.is_permitted = observed.cluster != Cluster::NotAllowed;
        own.is_marked =
            observed.is_marked() || !own.is_permitted && observed.owners.owned_on_cluster.is_some();
        own.is_deleted = observed.deletion.is_some();
        self.adoption.has_had_topic = observed.owners.owned_on_cluster.is_some();
        self.adoption.is_in_cluster_namespace = own.is_in_cluster_namespace;
        (self.adoption.created_at, observed.created_at) = (own.created_at, own.created_at);
        observed.adopt = self.adoption.is_wanted();
        observed.adoptable = self.adoption.is_allowed(&observed.requested.topic);
        let ownership = self.owners.seen_by(&self.owners.own);
        (observed.owners.other_owner, observed.owners.competing_owner) =
            (ownership.other_owner(), ownership.competing_owner());
        observed.owners.next_owner = ownership.next_owner().map(|it| NextOwner {
            name: it.name.clone(),
            uid: text(),
        });
    }

    /// Returns whether the object's owner wants an existing topic, and whether the cluster's owner gives it.
    fn consents(&self) -> (bool, bool) {
        let it = &self.adoption;
        let is_empty = it.created_for_connect_at > Some(now() - TimeDelta::minutes(5));
        let is_own = is_empty && self.observed.owners.owned_on_cluster.is_none();
        let is_given = matches!(it.adoptable_topics.as_deref(), None | Some(ADOPTABLE));
        (
            it.is_requested || is_own,
            is_given || is_own || it.is_in_cluster_namespace,
        )
    }

    fn check_steps(&self, decision: &Decision<Step>, checks: &mut Checks) {
        let observed = &self.observed;
        for step in decision.steps() {
            if let Step::Configure { entries } = step {
                let has_records = observed.adopt || observed.has_served();
                let broker_expires = matches!(
                    observed.cluster,
                    Cluster::Ready {
                        replicates: true,
                        ..
                    }
                );
                let compacts = entries
                    .get("cleanup.policy")
                    .is_some_and(|it| it == "compact");
                let deletes = has_records && (broker_expires || compacts);
                checks.require(
                    Property::HarmNeedsLiveRead,
                    decision.needs_live_read(step) == deletes,
                );
                checks.require(ValidSpec, !entries.is_empty());
            }
        }
        // No watch reports that a connect has recorded the topic, which it does only around their creation.
        let is_refused = decision.status().reason() == Reason::TopicExists;
        let is_at_rest = decision.steps().is_empty()
            && observed.meta.last_phase == Some(decision.status().phase());
        checks.require_if(
            Property::Convergence,
            is_at_rest && (is_refused || observed.meta.last_phase == Some(Ready)),
            decision.requeue().is_some() == (is_refused && self.now < now() + Adoption::WINDOW),
        );
    }

    fn check_owners(&self, status: &Status, checks: &mut Checks) {
        let (is_wanted, is_given) = self.consents();
        checks.require_if(
            HonestStatus,
            status.reason() == Reason::TopicExists,
            !is_wanted,
        );
        checks.require_if(
            HonestStatus,
            status.reason() == Reason::AdoptionNotAllowed,
            !is_given,
        );
        if self.owners.others.is_empty() {
            return;
        }
        self.owners.check(checks);
        let own = &self.owners.own;
        let names_other = status
            .conditions()
            .iter()
            .any(|it| it.message.contains("/object"));
        checks.require_if(OwnerKeepsTopic, !own.is_permitted, !names_other);
        checks.require_if(
            OnlyOwnersExpire,
            own.is_permitted && own.is_marked && !own.is_deleted,
            names_other == self.owners.has_other_owner(),
        );
    }
}

impl World for Topic {
    const KIND: Kind = Kind::Topic;
    type Step = Step;

    const EVENTS: &[Event<Self>] = events! { |w, n|
        "a partition is added" => w.observed.requested.partitions += 1,
        "partitions is set to 1" => w.observed.requested.partitions = 1,
        "replicationFactor is set to {n} + 1" => w.observed.requested.replication = n + 1,
        "a setting becomes {n}" => w.observed.requested.config.insert("retention.ms".to_owned(), n.to_string()),
        "compaction is requested" => w.observed.requested.config.insert("cleanup.policy".to_owned(), "compact".to_owned()),
        "the spec becomes invalid" => w.observed.requested.problems = vec![text()],
        "access rules are added" => (w.observed.acls, w.observed.rules) = (Acls::Written, Some(unconfirmed_rules())),
        "adoption is toggled" => w.adoption.is_requested ^= true,
        "the cluster's owner forbids adoption" => w.adoption.adoptable_topics = Some("tt,u".to_owned()),
        "the cluster's owner allows adoption" => w.adoption.adoptable_topics = Some(ADOPTABLE.to_owned()),
        "the object is a team's" => w.owners.own = claimant(NAMESPACES[1], 0),
        "a connect has created the topic 2 * {n} minutes earlier" => if w.stored.is_none() {
            w.stored = Some(Stored { partitions: 3, replicas: 1, ..Stored::default() });
            w.adoption.created_for_connect_at = Some(now() - TimeDelta::minutes((2 * n).into()));
        },
        "the object is deleted with its topic" => w.observed.deletion = Some(Deletion { requested_at: w.now, delete_topic: true }),
        "the object is deleted" => w.observed.deletion = Some(Deletion { requested_at: w.now, delete_topic: n > 0 }),
        "the object is deleted with --cascade=orphan" => (w.observed.deletion, w.is_orphaning) = (Some(Deletion { requested_at: w.now, delete_topic: true }), true),
        "the finalizer is removed" => w.observed.finalizer = false,
        "an older object of kind {n} names the topic" => w.owners.add(n, -1),
        "a newer object of kind {n} names the topic" => w.owners.add(n, 1),
        "another namespace is allowed or banned" => if let Some(it) = w.owners.others.last_mut() { it.is_permitted ^= !it.is_in_cluster_namespace; },
        "another object is deleted" => if let Some(it) = w.owners.others.first_mut() { it.is_deleted = true; },
        "a namespace becomes unreadable" => w.observed.unread = Some(text()),
        "a client creates the topic" => w.stored.get_or_insert(Stored { partitions: 3, replicas: 1, ..Stored::default() }),
        // The operator takes its claim back when its own creation fails.
        "a client creates the topic just before the operator" => if w.stored.is_none() {
            w.stored = Some(Stored { partitions: 1, replicas: 1, ..Stored::default() });
            w.observed.owners.owned_on_cluster = None;
        },
        "an earlier topic has left records" => w.has_leftovers = true,
        "a client deletes the topic" => w.stored = None,
        "the broker forgets the settings" => if let Some(it) = &mut w.stored { it.config.clear(); },
        "the broker stops answering" => w.is_silent = true,
        "the cluster has {n} + 1 brokers" => w.observed.cluster = ready_cluster(n + 1),
        "the cluster is replaced" => if let Cluster::Ready { uid, .. } = &mut w.observed.cluster { uid.push('2'); },
        "the cluster is upgraded" => w.observed.cluster = not_ready(Phase::Upgrading),
        "the cluster is stopped" => w.observed.cluster = stopped(),
        "the cluster becomes unavailable" => w.observed.cluster = unavailable(n),
        "the cluster withholds the name" => {
            w.observed.cluster = Cluster::NotAllowed;
            w.observed.withheld = Some(Cause::new(Reason::NameNotAllowed, text()));
        },
        "retention waits for a backup" => w.observed.retention.hold = Some(Cause::new(Reason::WaitingForBackup, text())),
    };
    const ACTORS: &[Event<Self>] = &[("the proxy confirms the rules", |w, _| {
        if let Some(rules) = &mut w.observed.rules {
            rules.confirmation = PolicySync::Confirmed;
        }
    })];
    const STARTS: &[Script] = &[
        &[],
        &[("an earlier topic has left records", 0)],
        &[SETTLE],
        &[("the cluster has {n} + 1 brokers", 2), SETTLE],
        &[("the cluster has {n} + 1 brokers", 2)],
        &[SETTLE, ("the broker stops answering", 0), rounds(1)],
        &[SETTLE, ("a partition is added", 0)],
        &[SETTLE, ("a setting becomes {n}", 0)],
        &[SETTLE, ("an older object of kind {n} names the topic", 3)],
        &[SETTLE, ("a newer object of kind {n} names the topic", 0)],
        &[
            ("the object is a team's", 0),
            ("the cluster's owner forbids adoption", 0),
        ],
        &[
            ("the object is a team's", 0),
            ("a client creates the topic", 0),
            ("adoption is toggled", 0),
        ],
    ];
    const CHANGES: &[(Script, Script, &[Phase])] = &[
        (&[SETTLE], &[("a partition is added", 0)], &[Scaling, Ready]),
        (
            &[SETTLE],
            &[("a setting becomes {n}", 0)],
            &[Upgrading, Ready],
        ),
    ];
    const CREATIONS: &[Script] = &[
        &[],
        &[
            ("the broker stops answering", 0),
            RECONCILE,
            RECONCILE,
            ("the cluster is upgraded", 0),
        ],
    ];
    const PROPERTIES: &[Property] = &[RecordsStay, Property::NothingHidden, Property::OrphansStay];

    fn new() -> Self {
        Self {
            observed: a_topic(|it| {
                it.finalizer = false;
                it.owners.owned_on_cluster = None;
                // A spec has defaults for all of these.
                let config = [
                    ("cleanup.policy", "delete"),
                    ("retention.bytes", "-1"),
                    ("retention.ms", "1"),
                ];
                it.requested
                    .config
                    .extend(config.map(|(key, value)| (key.to_owned(), value.to_owned())));
            }),
            owners: Owners {
                own: claimant(NAMESPACES[0], 0),
                others: Vec::new(),
            },
            adoption: Adoption::default(),
            stored: None,
            has_leftovers: false,
            is_silent: false,
            is_orphaning: false,
            now: now(),
        }
    }

    fn decide(&mut self, meta: &Meta, checks: &mut Checks) -> Decision<Step> {
        self.observe_owners();
        let observed = &mut self.observed;
        observed.meta = meta.clone();
        observed.reported = match &self.stored {
            _ if !matches!(observed.cluster, Cluster::Ready { .. }) => Reported::NotAsked,
            _ if self.is_silent => Reported::Unknown { why: text() },
            None => Reported::Absent,
            Some(it) if it.has_old_records => Reported::LeftOver {
                offsets: vec![(0, 1)],
                may_be_deleted: true,
            },
            Some(it) => Reported::Present {
                partitions: it.partitions,
                replication: Some(it.replicas),
                config: it.config.clone(),
            },
        };
        let decision = decide(observed);
        checks.guards("spec", GUARD_TABLE, observed);
        let spec = &observed.requested;
        let matches = |it: &Stored| {
            (it.partitions, it.replicas, &it.config)
                == (spec.partitions, spec.replication, &spec.config)
        };
        checks.require_if(
            HonestStatus,
            decision.status().is_finished()
                && decision.status().phase() == Ready
                && !self.owners.has_other_owner(),
            self.stored.as_ref().is_some_and(matches),
        );
        checks.require_if(
            OnlyOwnersExpire,
            decision.status().phase() == Ready
                && observed.owners.other_owner.is_none()
                && observed.owners.competing_owner.is_some()
                && decision.status().is_finished(),
            !self.stored.iter().any(|it| deletes_records(&it.config)),
        );
        self.check_steps(&decision, checks);
        self.check_owners(decision.status(), checks);
        decision
    }

    fn execute(&mut self, step: &Step, checks: &mut Checks) {
        let (is_wanted, is_given) = self.consents();
        let is_shared = self.owners.has_other_owner();
        let observed = &mut self.observed;
        let is_ours = matches!(&observed.cluster, Cluster::Ready { uid, .. } if observed.owners.owned_on_cluster.as_ref() == Some(uid));
        if step.asks_broker() {
            checks.require_if(
                RecordsStay,
                observed.deletion.is_some(),
                *step == Step::DeleteTopic,
            );
            checks.require(
                OnlyOwnObjects,
                is_ours && observed.owners.other_owner.is_none(),
            );
            checks.require(WithinPolicy, observed.cluster != Cluster::NotAllowed);
            checks.require_if(
                ValidSpec,
                observed.deletion.is_none(),
                observed.requested.problems.is_empty(),
            );
        }
        match (step, &mut self.stored) {
            (Step::KeepLimits, _) => panic!("the cluster of this world keeps no limits"),
            (Step::Claim { cluster_uid }, stored) => {
                if stored.is_some() && !is_ours {
                    checks.require(
                        OnlyOwnObjects,
                        is_wanted && !is_shared && observed.unread.is_none(),
                    );
                    checks.require(WithinPolicy, is_given);
                }
                (observed.finalizer, observed.owners.owned_on_cluster) =
                    (true, Some(cluster_uid.clone()));
            }
            (
                Step::Create {
                    partitions,
                    assignments,
                    is_first_creation,
                },
                stored,
            ) => {
                let replicas = observed.requested.replication;
                checks.require(
                    ValidSpec,
                    assignments.first().map_or(1, Vec::len) == replicas as usize,
                );
                checks.require(RecordsStay, stored.is_none());
                *stored = Some(Stored {
                    partitions: *partitions,
                    replicas,
                    config: BTreeMap::new(),
                    has_old_records: *is_first_creation && self.has_leftovers,
                });
            }
            (Step::Empty { .. } | Step::AdoptRecords, Some(it)) => {
                checks.require(RecordsStay, std::mem::take(&mut it.has_old_records));
            }
            (Step::Grow { partitions }, Some(it)) => {
                checks.require(RecordsStay, it.partitions < *partitions);
                it.partitions = *partitions;
            }
            (Step::Configure { entries }, Some(it)) => {
                checks.require_if(OnlyOwnersExpire, deletes_records(entries), !is_shared);
                it.config.extend(entries.clone());
            }
            (Step::DeleteTopic, stored) => {
                checks.require(
                    RecordsStay,
                    observed.deletion.is_some_and(|it| it.delete_topic) && !self.owners.has_heir(),
                );
                checks.require(OnlyOwnersExpire, !is_shared);
                *stored = None;
            }
            (Step::HandOver { to }, _) => {
                for next_owner in self
                    .owners
                    .others
                    .iter_mut()
                    .filter(|it| it.name == to.name)
                {
                    checks.require(
                        OwnerKeepsTopic,
                        next_owner.namespace == self.owners.own.namespace,
                    );
                    next_owner.is_marked = true;
                }
            }
            (Step::RemoveFinalizer { .. }, _) => {
                checks.require_if(
                    OwnerKeepsTopic,
                    is_ours && self.owners.has_heir(),
                    is_shared,
                );
                observed.finalizer = false;
            }
            (_, None) => panic!("{step:?} without a topic"),
        }
    }

    fn repair(&mut self) {
        let observed = &mut self.observed;
        (observed.cluster, observed.unread, self.is_silent) = (ready_cluster(5), None, false);
        (self.adoption.is_requested, self.adoption.adoptable_topics) = (true, None);
        self.owners.others.clear();
        observed.requested.problems.clear();
        if let Some(it) = &self.stored {
            observed.requested.partitions = observed.requested.partitions.max(it.partitions);
            observed.requested.replication = it.replicas;
        }
    }

    fn has_event_since(&self, before: &Self) -> bool {
        let confirmation = |it: &Self| Some(it.observed.rules.as_ref()?.confirmation);
        self.observed.requested != before.observed.requested
            || confirmation(self) != confirmation(before)
            || self.observed.cluster != before.observed.cluster
            || self.observed.finalizer != before.observed.finalizer
            || self.observed.owners.owned_on_cluster != before.observed.owners.owned_on_cluster
            || self.adoption.is_requested != before.adoption.is_requested
            || self.adoption.adoptable_topics != before.adoption.adoptable_topics
            || self.owners.others != before.owners.others
    }

    fn is_orphaning(&self) -> bool {
        self.is_orphaning
    }

    fn is_deleted(&self) -> bool {
        self.observed.deletion.is_some()
    }

    fn has_finalizer(&self) -> bool {
        self.observed.finalizer
    }

    fn set_time(&mut self, now: DateTime<Utc>) {
        self.now = now;
    }
}

fn unconfirmed_rules() -> TopicRules {
    TopicRules {
        are_required: true,
        ..TopicRules::default()
    }
}
