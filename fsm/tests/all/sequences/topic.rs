//! A topic on a broker that clients and other objects use too.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use rivven_fsm::Phase::{self, Ready, Scaling, Upgrading};
use rivven_fsm::access::{Confirmation, TopicRules};
use rivven_fsm::reconcile::Decision;
use rivven_fsm::topic::guards::GUARD_TABLE;
use rivven_fsm::topic::{
    Acls, Cluster, Deletion, Findings, Heir, Input, Observation, Reported, Step,
};
use rivven_fsm::{Cause, Kind, Reason, Subject};

use super::catalog::Property::{
    self, HonestStatus, OnlyOwnObjects, RecordsStay, ValidSpec, WithinPolicy,
};
use super::run::Checks;
use super::world::{Event, SETTLE, Script, World, rounds};
use crate::common::topics::a_topic;
use crate::common::values::{ready_cluster, stopped, text, unavailable};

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
    pub seen: Observation,
    findings: Findings,
    pub stored: Option<Stored>,
    /// A new topic shows the records of an earlier one with its name.
    has_leftovers: bool,
    pub is_silent: bool,
    is_orphaning: bool,
    now: DateTime<Utc>,
}

impl World for Topic {
    const KIND: Kind = Kind::Topic;
    type Step = Step;

    const EVENTS: &[Event<Self>] = events! { |w, n|
        "a partition is added" => w.seen.requested.partitions += 1,
        "partitions is set to 1" => w.seen.requested.partitions = 1,
        "replicationFactor is set to {n} + 1" => w.seen.requested.replication = n + 1,
        "a setting becomes {n}" => w.seen.requested.config.insert("retention.ms".to_owned(), n.to_string()),
        "the spec becomes invalid" => w.seen.requested.problems = vec![text()],
        "access rules are added" => (w.seen.acls, w.findings.rules) = (Acls::Written, Some(unconfirmed_rules())),
        "adoption is toggled" => w.seen.adopt ^= true,
        "the cluster's owner forbids adoption" => w.seen.adoptable = false,
        "the object is deleted with its topic" => w.seen.deletion = Some(Deletion { requested_at: w.now, delete_topic: true }),
        "the object is deleted" => w.seen.deletion = Some(Deletion { requested_at: w.now, delete_topic: n > 0 }),
        "the object is deleted with --cascade=orphan" => (w.seen.deletion, w.is_orphaning) = (Some(Deletion { requested_at: w.now, delete_topic: true }), true),
        "the finalizer is removed" => w.seen.finalizer = false,
        "an older object names the topic" => w.seen.older = Some(text()),
        "a newer object names the topic" => w.seen.heir = Some(Heir { name: text(), uid: text() }),
        "a namespace becomes unreadable" => w.seen.unread = Some(text()),
        "a client creates the topic" => w.stored.get_or_insert(Stored { partitions: 3, replicas: 1, ..Stored::default() }),
        // The operator takes its claim back when its own creation fails.
        "a client creates the topic just before the operator" => if w.stored.is_none() {
            w.stored = Some(Stored { partitions: 1, replicas: 1, ..Stored::default() });
            w.seen.mark = None;
        },
        "an earlier topic has left records" => w.has_leftovers = true,
        "a client deletes the topic" => w.stored = None,
        "the broker forgets the settings" => if let Some(it) = &mut w.stored { it.config.clear(); },
        "the broker stops answering" => w.is_silent = true,
        "the cluster has {n} + 1 brokers" => w.seen.cluster = ready_cluster(n + 1),
        "the cluster is replaced" => if let Cluster::Ready { uid, .. } = &mut w.seen.cluster { uid.push('2'); },
        "the cluster is stopped" => w.seen.cluster = stopped(),
        "the cluster becomes unavailable" => w.seen.cluster = unavailable(n),
        "the cluster withholds the name" => {
            w.seen.cluster = Cluster::NotAllowed;
            w.findings.withheld = Some(Cause::new(Reason::NameNotAllowed, text()));
        },
        "retention waits for a backup" => w.findings.hold = Some(Cause::new(Reason::WaitingForBackup, text())),
    };
    const ACTORS: &[Event<Self>] = &[("the proxy confirms the rules", |w, _| {
        if let Some(rules) = &mut w.findings.rules {
            rules.confirmation = Confirmation::Confirmed;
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
        &[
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
    const PROPERTIES: &[Property] = &[RecordsStay, Property::NothingHidden, Property::OrphansStay];

    fn new() -> Self {
        Self {
            seen: a_topic(|it| {
                it.finalizer = false;
                it.mark = None;
                it.requested
                    .config
                    .insert("retention.ms".to_owned(), "1".to_owned());
            }),
            findings: Findings::default(),
            stored: None,
            has_leftovers: false,
            is_silent: false,
            is_orphaning: false,
            now: crate::common::now(),
        }
    }

    fn decide(
        &mut self,
        recorded: Option<Phase>,
        subject: &Subject<'_>,
        checks: &mut Checks,
    ) -> Decision<Step> {
        let seen = &mut self.seen;
        seen.recorded = recorded;
        seen.reported = match &self.stored {
            _ if !matches!(seen.cluster, Cluster::Ready { .. }) => Reported::NotAsked,
            _ if self.is_silent => Reported::Unknown { why: text() },
            None => Reported::Absent,
            Some(it) if it.has_old_records => Reported::LeftOver {
                offsets: vec![(0, 1)],
            },
            Some(it) => Reported::Present {
                partitions: it.partitions,
                replication: Some(it.replicas),
                config: it.config.clone(),
            },
        };
        let mut subject = subject.clone();
        subject.is_orphaning = self.is_orphaning;
        let decision = Input::new(&subject, seen, &self.findings).decision();
        checks.guards("spec", GUARD_TABLE, seen);
        let spec = &seen.requested;
        let matches = |it: &Stored| {
            (it.partitions, it.replicas, &it.config)
                == (spec.partitions, spec.replication, &spec.config)
        };
        checks.require_if(
            HonestStatus,
            decision.status().is_finished() && decision.status().phase() == Ready,
            self.stored.as_ref().is_some_and(matches),
        );
        decision
    }

    fn execute(&mut self, step: &Step, checks: &mut Checks) {
        let seen = &mut self.seen;
        let is_ours =
            matches!(&seen.cluster, Cluster::Ready { uid, .. } if seen.mark.as_ref() == Some(uid));
        checks.require_if(
            Property::OrphansStay,
            self.is_orphaning,
            !step.asks_broker(),
        );
        if step.asks_broker() {
            checks.require_if(
                RecordsStay,
                seen.deletion.is_some(),
                *step == Step::DeleteTopic,
            );
            checks.require(OnlyOwnObjects, is_ours && seen.older.is_none());
            checks.require(WithinPolicy, seen.cluster != Cluster::NotAllowed);
            checks.require_if(
                ValidSpec,
                seen.deletion.is_none(),
                seen.requested.problems.is_empty(),
            );
        }
        match (step, &mut self.stored) {
            (Step::Claim { cluster_uid }, stored) => {
                if stored.is_some() && !is_ours {
                    checks.require(OnlyOwnObjects, seen.adopt && seen.unread.is_none());
                    checks.require(WithinPolicy, seen.adoptable);
                }
                (seen.finalizer, seen.mark) = (true, Some(cluster_uid.clone()));
            }
            (
                Step::Create {
                    partitions,
                    assignments,
                    anew,
                },
                stored,
            ) => {
                let replicas = seen.requested.replication;
                checks.require(
                    ValidSpec,
                    assignments.first().map_or(1, Vec::len) == replicas as usize,
                );
                checks.require(RecordsStay, stored.is_none());
                *stored = Some(Stored {
                    partitions: *partitions,
                    replicas,
                    config: BTreeMap::new(),
                    has_old_records: *anew && self.has_leftovers,
                });
            }
            (Step::Empty { .. }, Some(it)) => {
                checks.require(RecordsStay, std::mem::take(&mut it.has_old_records));
            }
            (Step::Grow { partitions }, Some(it)) => {
                checks.require(RecordsStay, it.partitions < *partitions);
                it.partitions = *partitions;
            }
            (Step::Configure { entries }, Some(it)) => it.config.extend(entries.clone()),
            (Step::DeleteTopic, stored) => {
                checks.require(
                    RecordsStay,
                    seen.deletion.is_some_and(|it| it.delete_topic) && seen.heir.is_none(),
                );
                *stored = None;
            }
            (Step::HandOver { .. }, _) => seen.mark = None,
            (Step::RemoveFinalizer { .. }, _) => seen.finalizer = false,
            (_, None) => panic!("{step:?} without a topic"),
        }
    }

    fn repair(&mut self) {
        let seen = &mut self.seen;
        (seen.cluster, seen.older, seen.unread) = (ready_cluster(5), None, None);
        (seen.adopt, seen.adoptable, self.is_silent) = (true, true, false);
        seen.requested.problems.clear();
        if let Some(it) = &self.stored {
            seen.requested.partitions = seen.requested.partitions.max(it.partitions);
            seen.requested.replication = it.replicas;
        }
    }

    fn has_event_since(&self, before: &Self) -> bool {
        let confirmation = |it: &Self| Some(it.findings.rules.as_ref()?.confirmation);
        self.seen.requested != before.seen.requested
            || confirmation(self) != confirmation(before)
            || self.seen.cluster != before.seen.cluster
            || self.seen.finalizer != before.seen.finalizer
            || self.seen.mark != before.seen.mark
            || self.seen.adopt != before.seen.adopt
            || self.seen.adoptable != before.seen.adoptable
            || self.seen.older != before.seen.older
            || self.seen.heir != before.seen.heir
    }

    fn is_deleted(&self) -> bool {
        self.seen.deletion.is_some()
    }

    fn has_finalizer(&self) -> bool {
        self.seen.finalizer
    }

    fn set_time(&mut self, now: DateTime<Utc>) {
        self.now = now;
    }
}

fn unconfirmed_rules() -> TopicRules {
    let mut rules = TopicRules::default();
    rules.are_required = true;
    rules
}
