//! The edits of a connect with a source that masks columns, a sink with patterns, and two clusters to move
//! between. It has one worker; `connect.rs` has several, and their pods.

mod observe;
mod safety;
mod state;

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use rivven_fsm::Kind;
use rivven_fsm::Phase::{self, Ready, Upgrading};
use rivven_fsm::access::PolicySync;
use rivven_fsm::connect::choice::Starts;
use rivven_fsm::connect::{Committed, Object, Role, Step, decide};
use rivven_fsm::facts::{Cluster, Presence};
use rivven_fsm::reconcile::{Decision, Meta};
use rivven_fsm::status::{Reason, Status};

use self::observe::View;
pub use self::state::Pipeline;
use self::state::{BrokerTls, Entries, Entry, Faults, Flaw, Job, Spec, TOPICS, sink, source};
use super::catalog::Property;
use super::run::{Checks, Run};
use super::world::{Event, RECONCILE, SETTLE, Script, World, rounds};
use crate::common::decide::Foreground;
use crate::common::now;
use crate::common::values::{not_ready, ready_cluster};

const GROUPS: [&str; 3] = ["g", "h", "i"];
const PATTERNS: [&[&str]; 5] = [&["a.*"], &["*"], &["a.*", "b.*"], &["b.*"], &["*.1"]];

const MOVE: (&str, u32) = ("clusterRef changes", 0);
const RENAME: (&str, u32) = ("the sink is renamed", 0);
const MASK: (&str, u32) = ("a column is masked", 0);
const STALL: (&str, u32) = ("the sink stalls", 0);
const STOP: (&str, u32) = ("replicas is set to 0", 0);
const TLS: (&str, u32) = ("tls is toggled", 0);
const CLUSTER_TLS: (&str, u32) = ("the clusters' tls is toggled", 0);
const BROKER_RESTART: (&str, u32) = ("the brokers restart", 0);
const PUBLISH: (&str, u32) = ("applications publish to all topics", 0);

impl Pipeline {
    const fn edit(&mut self) -> &mut Spec {
        self.generation += 1;
        &mut self.spec
    }

    fn edit_entry(&mut self, role: Role, edit: impl FnOnce(&mut Entry)) {
        let mut connectors = self.edit().connectors.iter_mut();
        if let Some((_, entry)) = connectors.find(|(id, _)| id.role == role) {
            edit(entry);
        }
    }

    fn set_patterns(&mut self, n: u32) {
        let patterns = PATTERNS[n as usize].iter().map(ToString::to_string);
        self.edit_entry(Role::Sink, |it| it.topics = patterns.collect());
    }

    fn rename_sink(&mut self) {
        let connectors = &mut self.edit().connectors;
        for (old, new) in [("out", "renamed"), ("renamed", "out")] {
            if let Some(entry) = connectors.remove(&sink(old)) {
                connectors.insert(sink(new), entry);
                return;
            }
        }
    }

    fn toggle(&mut self, role: Role) {
        self.edit();
        let take = |entries: &mut Entries| {
            let id = entries.keys().find(|id| id.role == role)?.clone();
            entries.remove_entry(&id)
        };
        let enabled = take(&mut self.disabled);
        self.disabled.extend(take(&mut self.spec.connectors));
        self.spec.connectors.extend(enabled);
    }

    fn commit_start_offsets(&mut self, spec: &Spec) {
        for at in spec.sink().iter().flat_map(|it| it.positions(spec.cluster)) {
            let since = self.starts.of_topic(at.group, at.topic, Committed::Nowhere);
            let offset = self
                .records(at)
                .partition_point(|time| since.is_none_or(|it| *time < it));
            self.start(at, offset);
        }
    }
}

impl World for Pipeline {
    const KIND: Kind = Kind::Connect;
    type Step = Step;

    const EVENTS: &[Event<Self>] = events! { |w, n|
        // Edits.
        "a setting of the source changes" => w.edit_entry(Role::Source, |it| it.setting += 1),
        "a column is masked" => w.edit_entry(Role::Source, |it| it.masks += 1),
        "the source is disabled or enabled" => w.toggle(Role::Source),
        "the sink is disabled or enabled" => w.toggle(Role::Sink),
        "the sink is renamed" => w.rename_sink(),
        "the sink gets group {n}" => w.edit_entry(Role::Sink, |it| it.group = GROUPS[n as usize % GROUPS.len()]),
        "the sink gets patterns of kind {n}" => w.set_patterns(n),
        "clusterRef changes" => w.edit().cluster ^= 1,
        "the move is confirmed" => w.confirmed_move = Some(w.generation),
        "replicas is set to 0" => w.edit().replicas = 0,
        "replicas rises" => w.edit().replicas += 1,
        "tls is toggled" => w.edit().tls ^= true,
        "paused is toggled" => w.is_paused ^= true,
        "the validation is skipped" => w.skips_validation = true,

        // Wrong edits.
        "the spec becomes invalid" => w.edit().is_invalid = true,
        "the source gets a setting that the operator refuses" => w.edit_entry(Role::Source, |it| it.flaw = Some(Flaw::FoundByOperator)),
        "the source gets a setting that the worker refuses" => w.edit_entry(Role::Source, |it| it.flaw = Some(Flaw::FoundByWorker)),
        "the sink gets a setting that the operator refuses" => w.edit_entry(Role::Sink, |it| it.flaw = Some(Flaw::FoundByOperator)),
        "the sink gets a setting that the worker refuses" => w.edit_entry(Role::Sink, |it| it.flaw = Some(Flaw::FoundByWorker)),

        // Faults, and what others do.
        "the source's Secret becomes unreadable" => w.faults.is_source_secret_unreadable = true,
        "the worker's Secret becomes unreadable" => w.faults.is_worker_secret_unreadable = true,
        "the sink loses its rights" => w.faults.is_sink_forbidden = true,
        "the sink stalls" => w.faults.is_sink_stalled = true,
        "the brokers report no offsets" => w.faults.are_offsets_unknown = true,
        "no Job ends" => w.faults.is_job_stuck = true,
        "the namespace refuses Jobs" => w.faults.is_job_forbidden = true,
        "the proxy lacks the login" => w.login = PolicySync::Pending,
        "the first cluster becomes unavailable" => w.clusters[0] = not_ready(Phase::Degraded),
        "the second cluster is deleted" => w.clusters[1] = Cluster::Missing,
        "the clusters' tls is toggled" => w.tls.is_planned ^= true,
        "the brokers restart" => w.tls.is_served = w.tls.is_planned,
        "applications publish to all topics" => for topic in TOPICS { w.publish(0, topic); w.publish(1, topic); },
    };
    const ACTORS: &[Event<Self>] = events! { |w, n|
        "Kubernetes syncs the worker, unless {n} > 1" => if n <= 1 { w.replace_pod(); },
        "the sink delivers, unless {n} > 0" => if n == 0 { w.run_sink(); },
        "the source publishes, unless {n} > 0" => if n == 0 { w.run_source(); },
        "the Job runs" => w.run_job(),
    };
    const STARTS: &[Script] = &[
        &[],
        &[SETTLE],
        &[SETTLE, MASK],
        &[SETTLE, MASK, ("the spec becomes invalid", 0)],
        &[SETTLE, MOVE, RECONCILE],
        &[SETTLE, STALL, PUBLISH],
        &[SETTLE, STALL, MOVE, RENAME],
        &[SETTLE, STOP, SETTLE, PUBLISH],
        &[
            SETTLE,
            ("the sink is disabled or enabled", 0),
            SETTLE,
            PUBLISH,
        ],
        &[SETTLE, ("the worker's Secret becomes unreadable", 0)],
        &[TLS, CLUSTER_TLS, BROKER_RESTART, SETTLE, CLUSTER_TLS],
        &[
            TLS,
            CLUSTER_TLS,
            BROKER_RESTART,
            SETTLE,
            CLUSTER_TLS,
            BROKER_RESTART,
            rounds(1),
        ],
    ];
    const CHANGES: &[(Script, Script, &[Phase])] = &[
        (&[SETTLE], &[MASK], &[Upgrading, Ready]),
        (&[SETTLE], &[MOVE, RENAME], &[Upgrading, Ready]),
    ];
    const PROPERTIES: &[Property] = &[
        Property::StopsTakeEffect,
        Property::NewSinceAccepted,
        Property::WorkersFollowTls,
    ];

    fn new() -> Self {
        let out = Entry {
            group: GROUPS[0],
            topics: vec![PATTERNS[0][0].to_owned()],
            ..Entry::default()
        };
        let mut world = Self {
            spec: Spec {
                replicas: 1,
                connectors: [(source(), Entry::default()), (sink("out"), out)].into(),
                ..Spec::default()
            },
            disabled: Entries::new(),
            generation: 1,
            confirmed_move: None,
            is_paused: false,
            skips_validation: false,
            clusters: [ready_cluster(1), ready_cluster(1)],
            tls: BrokerTls::default(),
            login: PolicySync::Confirmed,
            faults: Faults::default(),
            config_map: None,
            deployment: None,
            pod: None,
            job: None,
            desired: None,
            starts: Starts::default(),
            records: BTreeMap::new(),
            offsets: BTreeMap::new(),
            started: Vec::new(),
            end_when_requested: BTreeMap::new(),
            end_when_accepted: BTreeMap::new(),
            now: now(),
        };
        world.note_request();
        world
    }

    fn decide(&mut self, meta: &Meta, checks: &mut Checks) -> Decision<Step> {
        self.note_request();
        self.check_starts(checks);
        let mut chosen = self.choose();
        let view = &mut chosen.view;
        view.observed.meta = meta.clone();
        self.desired = view.desired.take();
        self.starts = std::mem::take(&mut view.starts);
        let decision = decide(&view.observed);
        checks.refusing("edit", [decision.status().reason()]);
        self.check_status(&decision, &chosen, checks);
        self.check_stops(&decision, &chosen, checks);
        decision
    }

    fn execute(&mut self, step: &Step, checks: &mut Checks) {
        match (step, self.desired.clone()) {
            (Step::ValidateConnectors, _) => {
                self.job = Some(Job {
                    connectors: self.spec.connectors.clone(),
                    created: self.now,
                    has_ended: false,
                });
            }
            (Step::Job(_), _) => self.job = None,
            (Step::DeleteWorker { .. }, _) => self.deployment = None,
            (Step::CommitStartOffsets { .. }, Some(desired)) => {
                self.commit_start_offsets(&desired.accepted);
                self.check_starts(checks);
            }
            (Step::Apply(Object::ConfigMap), Some(desired)) => {
                self.check_acceptance(&desired, checks);
                self.note_acceptance(&desired.accepted);
                self.config_map = Some(desired);
            }
            (Step::Apply(Object::Worker(_)), Some(desired)) => self.deployment = desired.file,
            _ => panic!("{step:?} is not simulated, or nothing was rendered for it"),
        }
    }

    fn repair(&mut self) {
        self.spec.connectors.append(&mut self.disabled);
        let spec = self.edit();
        spec.is_invalid = false;
        spec.replicas = spec.replicas.max(1);
        for entry in spec.connectors.values_mut() {
            entry.flaw = None;
        }
        self.tls = BrokerTls {
            is_planned: self.spec.tls,
            is_served: self.spec.tls,
        };
        self.is_paused = false;
        self.clusters.fill(ready_cluster(1));
        self.login = PolicySync::Confirmed;
        self.faults = Faults::default();
    }

    /// Nobody confirms a move while a sink can deliver, so that move has to end by itself.
    fn follow(&mut self, status: &Status) {
        let has_no_sink = self.accepted().and_then(Spec::sink).is_none();
        if status.reason() == Reason::SinksDraining && has_no_sink {
            self.confirmed_move = Some(self.generation);
        }
    }

    fn has_event_since(&self, before: &Self) -> bool {
        self.spec != before.spec
            || self.is_paused != before.is_paused
            || self.confirmed_move != before.confirmed_move
            || self.clusters != before.clusters
            || self.tls != before.tls
            || self.config_map != before.config_map
            || self.deployment != before.deployment
            || self.pod != before.pod
            || self.job != before.job
    }

    fn is_deleted(&self) -> bool {
        false
    }

    fn set_time(&mut self, now: DateTime<Utc>) {
        self.now = now;
    }
}

/// Returns what the operator observes when the sink of a running connect has got a wider pattern.
pub fn with_wider_pattern(brokers: u32) -> View {
    let mut world = Run::<Pipeline>::after(&[SETTLE]).world;
    world.skips_validation = true;
    world.clusters[0] = ready_cluster(brokers);
    world.set_patterns(1);
    world.choose().view
}

#[test]
fn the_time_of_a_group_advances_only_where_offsets_are_committed_first() {
    for (brokers, advances) in [(1, true), (3, false)] {
        let View {
            starts,
            mut observed,
            ..
        } = with_wider_pattern(brokers);
        let since = starts.of_topic(GROUPS[0], "b.1", Committed::InOtherTopics);
        assert_eq!(since > Some(now()), advances);
        assert_eq!(starts.needs_offsets(GROUPS[0]), advances);

        // The file of a worker that gets a list of topics stays the same.
        for (object, presence) in &mut observed.spec.objects {
            *presence = match object {
                Object::ConfigMap => Presence::Stale,
                _ => Presence::Current,
            };
        }
        let decision = decide(&observed);
        let steps: Vec<_> = decision.foreground().collect();
        assert_eq!(
            matches!(steps[0], Step::CommitStartOffsets { .. }),
            advances
        );
        assert_eq!(
            steps[usize::from(advances)..],
            [&Step::Apply(Object::ConfigMap)]
        );
    }
}
