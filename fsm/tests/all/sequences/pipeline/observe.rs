//! Derives the facts of the choice from the true state, and answers what it asks for.

use std::collections::{BTreeMap, BTreeSet};

use rivven_fsm::change::image_check::ImageCheck;
use rivven_fsm::connect::choice::{
    self, Backlog, Change, Checks, ConnectorFacts, Inputs, PatternTimes, Refusals, Selection,
    Settings, SpecState, Starts, Tls, Transport, Verdict, check_and_choose,
};
use rivven_fsm::connect::{
    Answer, Connector, Deployment, Object, Observation, Report, RequestedConnector, Role, Topics,
    Unvalidated, Worker, WorkerPod,
};
use rivven_fsm::facts::{Cluster, Presence};
use rivven_fsm::status::{Cause, Reason};

use super::state::{ConfigMap, Entries, Entry, File, Flaw, Pipeline, Spec, source};
use crate::common::values::text;
use crate::common::{now, pod};
use crate::sequences::at_once;
use crate::sequences::workers::Workers;

/// The observation of one spec.
pub struct View {
    pub observed: Observation,
    pub desired: Option<ConfigMap>,
    pub starts: Starts,
}

pub struct Chosen {
    pub view: View,
    pub has_stop: bool,
    /// How often connectors were checked or validated, or a spec was observed.
    pub questions: u32,
}

impl Pipeline {
    pub fn choose(&self) -> Chosen {
        let inputs = self.inputs();
        let mut answers = Answers {
            world: self,
            inputs: &inputs,
            views: BTreeMap::new(),
            job: None,
            questions: 0,
        };
        let choice = at_once(check_and_choose(&inputs, &mut answers));
        let Some(mut view) = answers.views.remove(&choice.in_force.spec) else {
            panic!("the chosen spec was not observed");
        };
        let has_stop = choice.has_stop();
        let surplus = self.job.as_ref().map(|_| Presence::Surplus { uid: text() });
        view.observed.edit = choice.into_edit(answers.job.or(surplus).map(|it| (text(), it)));
        Chosen {
            view,
            has_stop,
            questions: answers.questions,
        }
    }

    fn inputs(&self) -> Inputs<'_> {
        let mut inputs = Inputs {
            replicas: self.spec.replicas,
            accepted_replicas: self.accepted().map(|it| it.replicas),
            moves: self.moves(),
            changes_tls: self.accepted().is_some_and(|it| it.tls != self.spec.tls),
            can_validate: !self.skips_validation,
            generation: self.generation,
            confirmed_move: self.confirmed_move,
            disabled_groups: self.disabled.values().map(|it| it.group).collect(),
            ..Inputs::default()
        };
        let deployed = self.deployment.as_ref().map(|it| &it.spec);
        let specs = [Some(&self.spec), self.accepted(), deployed];
        let ids: BTreeSet<_> = specs
            .iter()
            .flatten()
            .flat_map(|it| it.connectors.keys())
            .collect();
        for id in ids {
            let [requested, accepted, deployed] = specs.map(|it| it?.connectors.get(id));
            let mut connector = ConnectorFacts {
                change: match (accepted, requested) {
                    (_, None) => Change::Removed,
                    (None, _) => Change::Added,
                    (Some(before), Some(after)) if before.masks != after.masks => {
                        Change::Restricted
                    }
                    _ if accepted == requested => Change::Unchanged,
                    _ => Change::Edited,
                },
                ..ConnectorFacts::default()
            };
            if id.role == Role::Sink {
                connector.accepted = accepted.map(Entry::subscription);
                connector.requested = requested.map(Entry::subscription);
            } else {
                connector.may_lack_mask =
                    requested.and(deployed).is_some() && !self.is_deployed_as_recorded();
            }
            inputs.connectors.insert(id.clone(), connector);
        }
        inputs
    }

    fn worker(&self, desired: Option<&File>) -> Option<Worker> {
        let pod = self.pod.as_ref().map(|file| WorkerPod {
            name: text(),
            runs: runs(file),
            current: Some(file) == desired.or(self.deployment.as_ref()),
            pod: pod(0, "", true),
        });
        let report = Report {
            errors: 0,
            last_error: None,
            failing: false,
        };
        let running = self.pod.iter().flat_map(runs);
        let worker = Worker {
            index: 0,
            deployment: self.deployment.as_ref().map(|file| Deployment {
                uid: text(),
                runs: runs(file),
                observed: true,
                deleting: false,
                refused: None,
            }),
            pods: Vec::from_iter(pod),
            answer: Answer::Reported(running.map(|id| (id, report.clone())).collect()),
        };
        (worker.exists() || desired.is_some()).then_some(worker)
    }

    fn compare(&self, desired: &ConfigMap) -> Vec<(Object, Presence)> {
        let config_map = match &self.config_map {
            None => Presence::Missing,
            Some(live) if live == desired => Presence::Current,
            Some(live) if live.file == desired.file => Presence::Stale,
            Some(_) => Presence::Drifted,
        };
        let worker = match &self.deployment {
            None => Presence::Missing,
            live if *live == desired.file => Presence::Current,
            Some(_) => Presence::Drifted,
        };
        let mut objects = vec![(Object::ConfigMap, config_map)];
        objects.extend(desired.file.as_ref().map(|_| (Object::Worker(0), worker)));
        objects
    }
}

fn runs(file: &File) -> BTreeSet<Connector> {
    file.spec.connectors.keys().cloned().collect()
}

struct Answers<'a> {
    world: &'a Pipeline,
    inputs: &'a Inputs<'a>,
    views: BTreeMap<choice::Spec, View>,
    job: Option<Presence>,
    questions: u32,
}

impl Answers<'_> {
    fn spec(&self, selection: &Selection) -> &Spec {
        let is_held = selection.spec != choice::Spec::Requested;
        self.world
            .accepted()
            .filter(|_| is_held)
            .unwrap_or(&self.world.spec)
    }

    fn entry(&self, id: &Connector, settings: Settings) -> Option<&Entry> {
        match settings {
            Settings::Requested => Some(&self.world.spec.connectors[id]),
            Settings::Accepted => Some(&self.world.accepted()?.connectors[id]),
            Settings::Stopped => None,
        }
    }

    fn render(&self, selection: &Selection, view: &mut View) -> ConfigMap {
        let (world, spec) = (self.world, self.spec(selection));
        let selected = selection.connectors.iter();
        let connectors: Entries = selected
            .filter_map(|(id, settings)| Some((id.clone(), self.entry(id, *settings)?.clone())))
            .collect();
        let tls = match selection.tls {
            Tls::StaysOn => true,
            Tls::StaysOff => false,
            _ => spec.tls,
        };
        if tls != world.tls.is_served {
            view.observed
                .spec
                .rollout
                .certificate
                .get_or_insert_default()
                .problem = Some(text());
        }
        let accepted = Spec {
            replicas: selection.replicas,
            tls,
            connectors,
            ..*spec
        };
        let mut file = File {
            spec: Spec {
                replicas: 0,
                ..accepted.clone()
            },
            new_topics_since: None,
        };
        file.spec
            .connectors
            .retain(|id, _| selection.replicas > 0 && selection.runs(id));
        let has_worker = !file.spec.connectors.is_empty();
        view.observed
            .spec
            .placement
            .runs
            .extend(has_worker.then(|| (0, runs(&file))));

        let mut stored = PatternTimes::default();
        match (&world.config_map, spec.sink()) {
            (Some(live), _) => stored.clone_from(&live.times),
            (None, Some(sink)) if world.generation == 1 => {
                stored.add_since_creation(sink.subscription());
            }
            (None, _) => {}
        }
        view.starts = Starts::new(
            &stored,
            self.inputs,
            selection,
            &view.observed.spec.cluster,
            &view.observed.spec.placement.runs,
            now(),
            world.now,
        );
        file.new_topics_since = file
            .spec
            .sink()
            .and_then(|it| view.starts.of_worker(it.subscription()));
        ConfigMap {
            accepted,
            times: view.starts.next.clone(),
            insists_on_tls: selection.tls == Tls::Insisted,
            file: has_worker.then_some(file),
        }
    }
}

impl Checks for Answers<'_> {
    async fn transport(&mut self, selection: &Selection) -> Transport {
        let world = self.world;
        Transport {
            is_requested: self.spec(selection).tls,
            is_accepted: world.accepted().is_some_and(|it| it.tls),
            is_planned: world.tls.is_planned,
            is_served: world.tls.is_served,
            has_last_settings: true,
            has_insisted: world
                .config_map
                .as_ref()
                .is_some_and(|it| it.insists_on_tls),
            ..Transport::default()
        }
    }

    async fn refusals(&mut self, selection: &Selection) -> Option<Refusals> {
        self.questions += 1;
        assert!(self.questions < 20, "the rounds do not end");
        let (world, spec, faults) = (self.world, self.spec(selection), self.world.faults);
        let is_ready = matches!(world.clusters[spec.cluster], Cluster::Ready { .. });
        if spec.is_invalid || !is_ready || faults.is_worker_secret_unreadable {
            return None;
        }
        let has_copy = world
            .deployment
            .as_ref()
            .is_some_and(|it| it.spec.connectors.contains_key(&source()));
        let refusal = |(id, settings): (&Connector, &Settings)| {
            let entry = self.entry(id, *settings)?;
            let needs_secret = *settings == Settings::Requested || !has_copy;
            let reason = match id.role {
                Role::Source if faults.is_source_secret_unreadable && needs_secret => {
                    Reason::Unreadable
                }
                Role::Sink if faults.is_sink_forbidden => Reason::NameNotAllowed,
                _ if entry.flaw == Some(Flaw::FoundByOperator) => Reason::ConnectorRefused,
                _ => return None,
            };
            Some((id.clone(), Cause::new(reason, text())))
        };
        Some(selection.connectors.iter().filter_map(refusal).collect())
    }

    async fn validation(&mut self, changed: &BTreeSet<Connector>) -> Verdict {
        self.questions += 1;
        let (world, requested) = (self.world, &self.world.spec.connectors);
        let (state, created) = match &world.job {
            _ if world.faults.is_job_forbidden => (ImageCheck::Blocked { why: text() }, world.now),
            Some(job) if job.connectors == *requested => {
                self.job = Some(Presence::Current);
                if job.has_ended {
                    let invalid = changed.iter().filter(|id| requested[*id].flaw.is_some());
                    let refusal = Cause::new(Reason::ConnectorRefused, text());
                    return Ok(invalid.map(|id| (id.clone(), refusal.clone())).collect());
                }
                (ImageCheck::Pending, job.created)
            }
            outdated => {
                self.job = outdated.is_none().then_some(Presence::Missing);
                (ImageCheck::Pending, world.now)
            }
        };
        Err(Unvalidated::of(&state, created, world.now))
    }

    async fn observe(&mut self, selection: &Selection) -> SpecState {
        self.questions += 1;
        let (world, spec) = (self.world, self.spec(selection));
        let mut observed = Observation {
            finalizer: true,
            paused: world.is_paused,
            login: world.login,
            ..Workers::new(selection.replicas, &[]).o
        };
        observed.spec.cluster = world.clusters[spec.cluster].clone();
        observed
            .spec
            .requested
            .problems
            .extend(spec.is_invalid.then(text));
        for id in spec.connectors.keys().cloned() {
            observed.spec.requested.connectors.push(RequestedConnector {
                refusal: selection.refusal(&id),
                id,
                completed: false,
            });
        }
        let of_worker = world.faults.is_worker_secret_unreadable.then(text);
        observed.spec.unreadable = selection.unreadable().or(of_worker);
        observed.spec.is_validating = selection.is_validating();
        let mut view = View {
            observed,
            desired: None,
            starts: Starts::default(),
        };
        if selection.is_checked() {
            let desired = self.render(selection, &mut view);
            view.observed.spec.topics = Topics::Known {
                missing: Vec::new(),
                again: Vec::new(),
            };
            view.observed.spec.objects = world.compare(&desired);
            view.observed.spec.rollout.needs_offsets = view.starts.may_forget_time();
            view.desired = Some(desired);
        }
        let file = view.desired.as_ref().and_then(|it| it.file.as_ref());
        view.observed.spec.workers.extend(world.worker(file));
        let state = SpecState::of(&view.observed.spec, false);
        self.views.insert(selection.spec, view);
        state
    }

    async fn backlog(&mut self, sinks: &[(Connector, Settings)]) -> Backlog {
        let world = self.world;
        let Some(accepted) = world
            .accepted()
            .filter(|_| !world.faults.are_offsets_unknown)
        else {
            return Backlog::Unknown { why: text() };
        };
        let undelivered = sinks.iter().find_map(|(id, settings)| {
            let mut positions = self.entry(id, *settings)?.positions(accepted.cluster);
            let at = positions.find(|at| {
                world.has_backlog(*at)
                    && (*settings == Settings::Accepted || world.offsets.contains_key(at))
            })?;
            Some(Backlog::Undelivered {
                sink: id.clone(),
                topic: at.topic.to_owned(),
            })
        });
        undelivered.unwrap_or(Backlog::Delivered)
    }
}
