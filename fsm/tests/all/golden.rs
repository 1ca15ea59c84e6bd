//! Whole lifecycles as readable traces, compared with `tests/golden/`. `UPDATE_GOLDEN=1` rewrites those
//! files.

use std::fmt::{Debug, Write};
use std::path::Path;

use crate::common::backups::{a_backup, later, saved};
use crate::common::connects::{Actor, ConnectWorld, connector, ready_cluster};
use crate::common::now;
use crate::common::topics::TopicWorld;
use crate::sequences::cluster::state::GIB;
use crate::sequences::cluster::{CRASH, Cluster, RELEASED, SETTING, STORAGE, replicas};
use crate::sequences::run::Run;
use crate::sequences::world::SETTLE;
use rivven_fsm::cluster::{self, AutoExpand, Step, quantity};
use rivven_fsm::connect::placement::FIRST_JOB;
use rivven_fsm::{Cause, Decision, Phase, Reason, backup, topic};

#[derive(Default)]
struct Trace {
    text: String,
    tick: usize,
    last: String,
}

impl Trace {
    fn happens(&mut self, what: &str) {
        let _ = writeln!(self.text, "-- {what}");
        self.last.clear();
    }

    /// Appends one reconcile to the trace, unless it repeats the previous one.
    fn look<S: Debug>(&mut self, decision: &Decision<S>) {
        self.tick += 1;
        let mut line = format!(
            "{} {}: {}\n",
            decision.phase, decision.reason, decision.message
        );
        for step in &decision.steps {
            let _ = writeln!(line, "     step    {step:?}");
        }
        for blocked in &decision.blocked_by {
            let on = blocked
                .on
                .as_deref()
                .map_or_else(String::new, |on| format!(" ({on})"));
            let _ = writeln!(line, "     waits   {}{on}", blocked.reason);
        }
        for condition in decision.conditions.iter().chain(&decision.unfinished()) {
            let _ = writeln!(
                line,
                "     is      {}={} {}",
                condition.kind.as_str(),
                condition.status.as_str(),
                condition.reason
            );
        }
        if line != self.last {
            let _ = write!(self.text, "{:>3}  {line}", self.tick);
            self.last = line;
        }
    }

    /// Lets these events happen, and then everybody act in turn. Returns the operator's steps.
    fn cluster(
        &mut self,
        run: &mut Run<Cluster>,
        events: &[(&'static str, u32)],
        rounds: usize,
    ) -> Vec<Step> {
        for (name, n) in events {
            self.happens(&name.replace("{n} + 1", &(n + 1).to_string()));
        }
        run.script(events);
        let mut steps = Vec::new();
        for _ in 0..rounds {
            if run.is_gone {
                self.happens("the object is gone");
                break;
            }
            let decision = run.reconcile(None);
            self.look(&decision);
            steps.extend(decision.steps);
            run.react();
        }
        run.assert_safe(&self.text);
        steps
    }

    fn topic(&mut self, world: &mut TopicWorld, looks: usize) {
        for _ in 0..looks {
            if world.gone {
                self.happens("the object is gone");
                return;
            }
            let decision = world.operate(true, false, false);
            assert!(decision.is_ok(), "{decision:?}");
            if let Ok(decision) = decision {
                self.look(&decision);
                if topic::is_passing(&decision) {
                    let _ = writeln!(self.text, "     passes, and is not written");
                }
            }
        }
    }

    fn is_golden(&self, name: &str) {
        let path = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("tests/golden")
            .join(name);
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            assert!(
                std::fs::write(&path, &self.text).is_ok(),
                "{name} cannot be written"
            );
        }
        let golden = std::fs::read_to_string(&path).unwrap_or_default();
        assert!(
            !golden.is_empty(),
            "{name} is missing: run with UPDATE_GOLDEN=1"
        );
        assert!(golden == self.text, "{name} differs:\n{}", self.text);
        println!("{name}: lines: {}", golden.lines().count());
    }
}

fn serving(brokers: u32) -> Run<Cluster> {
    Run::after(&[replicas(brokers), SETTLE])
}

fn released() -> Run<Cluster> {
    Run::after(&[RELEASED, SETTLE])
}

#[track_caller]
fn assert_capacity(run: &Run<Cluster>, bytes: u64) {
    assert!(
        run.world
            .objects
            .claims()
            .all(|claim| claim.capacity == Some(bytes))
    );
}

#[test]
fn capacities_are_written_in_the_largest_exact_unit() {
    assert_eq!(quantity(10 << 30), "10Gi");
    assert_eq!(quantity(1536 << 20), "1536Mi");
    assert_eq!(quantity(1_000_000_000), "1000000000");
    assert_eq!(quantity(0), "0");
}

#[test]
fn three_brokers_are_provisioned() {
    let mut trace = Trace::default();
    trace.happens("a cluster of three is created");
    trace.cluster(&mut Run::after(&[]), &[], 12);
    trace.is_golden("cluster-provisioning.txt");
}

#[test]
fn three_brokers_are_upgraded_one_at_a_time() {
    let mut trace = Trace::default();
    let steps = trace.cluster(&mut serving(3), &[SETTING], 30);
    assert_eq!(
        steps.iter().filter(|it| it.name() == "RestartPod").count(),
        3
    );
    trace.is_golden("cluster-upgrade.txt");
}

#[test]
fn a_single_broker_is_upgraded() {
    let mut trace = Trace::default();
    trace.cluster(&mut released(), &[SETTING], 10);
    trace.is_golden("cluster-upgrade-single.txt");
}

#[test]
fn a_refused_pod_stops_no_broker() {
    let mut trace = Trace::default();
    let mut run = released();
    assert_eq!(
        trace.cluster(&mut run, &[("the pod outgrows its quota", 0)], 3),
        []
    );
    trace.happens("the spec is set back");
    run.world.spec.pod.exceeds_quota = false;
    assert_eq!(trace.cluster(&mut run, &[], 3), []);
    trace.is_golden("cluster-refused-pod.txt");
}

#[test]
fn rollout_of_a_broken_image_halts_and_is_reverted() {
    let mut trace = Trace::default();
    let mut run = serving(3);
    trace.cluster(&mut run, &[CRASH], 10);
    trace.cluster(&mut run, &[("the last change is reverted", 0)], 15);
    trace.is_golden("cluster-broken-image.txt");
}

#[test]
fn online_expansion_restarts_no_broker() {
    let mut trace = Trace::default();
    let mut run = serving(3);
    trace.cluster(&mut run, &[STORAGE], 10);
    assert_eq!(run.world.pods_created, 3, "no broker is restarted");
    assert_capacity(&run, 2 * GIB);
    trace.is_golden("cluster-storage-growth.txt");
}

#[test]
fn offline_expansion_stops_the_broker() {
    let mut trace = Trace::default();
    let mut run = released();
    trace.cluster(&mut run, &[STORAGE], 14);
    assert_capacity(&run, 2 * GIB);
    trace.is_golden("cluster-storage-growth-offline.txt");
}

#[test]
fn filling_volume_expands_automatically() {
    let mut trace = Trace::default();
    let mut run = released();
    trace.happens("the broker writes, storage.autoExpand: {atPercent: 80, max: 3Gi}");
    run.world.objects.auto_expand = Some(AutoExpand {
        at_percent: 80,
        max_bytes: 3 * GIB,
    });
    run.world.written = 2 * GIB;
    trace.cluster(&mut run, &[], 30);
    assert_capacity(&run, 3 * GIB);
    trace.is_golden("cluster-storage-auto-expand.txt");
}

#[test]
fn failed_expansion_is_reported_and_reverted() {
    let mut trace = Trace::default();
    let mut run = serving(3);
    trace.cluster(
        &mut run,
        &[("the storage cannot expand volumes", 0), STORAGE],
        6,
    );
    trace.cluster(&mut run, &[("storage.size is halved", 0)], 6);
    trace.is_golden("cluster-storage-stuck.txt");
}

#[test]
fn a_deletion_keeps_or_deletes_the_volumes() {
    for (event, policy, claims) in [
        ("the object is deleted", "retain", 2),
        ("the object is deleted with its volumes", "delete", 0),
    ] {
        let mut trace = Trace::default();
        let mut run = serving(2);
        trace.cluster(&mut run, &[(event, 0)], 10);
        assert!(run.is_gone && run.world.objects.claims().count() == claims);
        trace.is_golden(&format!("cluster-deletion-{policy}.txt"));
    }
}

#[test]
fn two_brokers_join_and_are_given_replicas() {
    let mut trace = Trace::default();
    let mut run = serving(3);
    trace.cluster(&mut run, &[replicas(5), ("rebalance is set", 0)], 30);
    assert!(run.world.members.voters.len() == 5 && run.world.objects.moves.is_empty());
    trace.is_golden("cluster-scale-out.txt");
}

#[test]
fn two_brokers_are_drained_and_removed() {
    let mut trace = Trace::default();
    let mut run = serving(5);
    trace.cluster(&mut run, &[replicas(3)], 50);
    assert!(run.world.members.voters.len() == 3 && run.world.objects.claims().count() == 3);
    trace.is_golden("cluster-scale-in.txt");
}

#[test]
fn refused_scale_in_changes_nothing() {
    let mut trace = Trace::default();
    assert_eq!(trace.cluster(&mut serving(3), &[replicas(1)], 5), []);
    trace.is_golden("cluster-scale-in-refused.txt");
}

#[test]
fn topic_lifecycle_matches_its_golden_file() {
    let (mut trace, mut world) = (Trace::default(), TopicWorld::new());
    trace.happens("a topic of three partitions is created");
    trace.topic(&mut world, 8);
    trace.happens("five partitions are asked for");
    world.o.requested.partitions = 5;
    trace.topic(&mut world, 4);
    trace.happens("another retention is asked for");
    world
        .o
        .requested
        .config
        .insert("retention.ms".to_owned(), "2".to_owned());
    trace.topic(&mut world, 4);
    trace.happens("the broker restarts and forgets its configuration");
    world
        .there
        .iter_mut()
        .for_each(|(_, config)| config.clear());
    trace.topic(&mut world, 4);
    trace.happens("four partitions are asked for");
    world.o.requested.partitions = 4;
    trace.topic(&mut world, 2);
    trace.happens("the object is deleted, deleteOnRemove: true");
    world.o.deletion = Some(topic::Deletion {
        requested_at: now(),
        delete_topic: true,
    });
    trace.topic(&mut world, 5);
    assert!(world.gone && world.there.is_none());
    trace.is_golden("topic.txt");
}

impl Trace {
    fn connect(&mut self, world: &mut ConnectWorld, rounds: usize) {
        for _ in 0..rounds {
            if world.gone {
                self.happens("the object is gone");
                return;
            }
            let decision = world.operate(false);
            assert!(decision.is_ok(), "{decision:?}");
            if let Ok(decision) = decision {
                self.look(&decision);
            }
            for worker in (0..3).chain([FIRST_JOB]) {
                for actor in [
                    Actor::Controller(worker),
                    Actor::ReplicaSet(worker),
                    Actor::Kubelet(worker),
                ] {
                    assert!(world.act(actor).is_ok());
                }
            }
        }
    }
}

#[test]
fn connect_lifecycle_matches_its_golden_file() {
    let (mut trace, mut world) = (Trace::default(), ConnectWorld::new(1, &["a", "b", "c"]));
    trace.happens("three sources on one worker");
    trace.connect(&mut world, 8);
    trace.happens("two workers are asked for");
    world.o.requested.replicas = 2;
    trace.connect(&mut world, 8);
    trace.happens("one of them is to end by itself, and does");
    world.ends.insert(connector("a"), 1);
    trace.connect(&mut world, 8);
    assert!(world.act(Actor::End(FIRST_JOB)).is_ok());
    trace.connect(&mut world, 2);
    trace.happens("one connector fails, and heals");
    world.failing.insert(connector("b"));
    trace.connect(&mut world, 2);
    world.failing.clear();
    trace.connect(&mut world, 1);
    trace.happens("the worker is asked for something that it lacks");
    let refusal = Cause {
        reason: Reason::ConnectorRefused,
        message: "tables: the worker has no columnMasks".to_owned(),
    };
    world.o.requested.connectors[2].refusal = Some(refusal);
    trace.connect(&mut world, 6);
    world.o.requested.connectors[2].refusal = None;
    trace.connect(&mut world, 6);
    trace.happens("one worker again");
    world.o.requested.replicas = 1;
    trace.connect(&mut world, 8);
    trace.happens("the cluster is upgraded");
    world.o.cluster = topic::Cluster::NotReady {
        uid: "here".to_owned(),
        phase: Phase::Upgrading,
    };
    trace.connect(&mut world, 2);
    world.o.cluster = ready_cluster();
    trace.connect(&mut world, 2);
    trace.happens("the object is deleted");
    world.o.deletion = Some(now());
    trace.connect(&mut world, 6);
    assert!(world.gone);
    trace.is_golden("connect.txt");
}

impl Trace {
    /// Reconciles and applies the steps until nothing is left to do.
    fn backup(&mut self, o: &mut backup::Observation) {
        for _ in 0..6 {
            let decision = backup::decide(o, now());
            self.look(&decision);
            o.recorded = Some(decision.phase);
            for step in &decision.steps {
                later(o, step);
            }
            if decision.requeue.is_none() {
                return;
            }
        }
    }
}

#[test]
fn backup_lifecycle_matches_its_golden_file() {
    let mut trace = Trace::default();
    trace.happens("a backup by schedule is created");
    let mut o = a_backup(|o| {
        (o.recorded, o.noted) = (None, None);
        o.objects = vec![(backup::Object::Job, cluster::Presence::Missing)];
    });
    trace.backup(&mut o);
    trace.happens("its first attempt fails");
    let mut pod = crate::common::pod(0, "", false);
    pod.last_exit = Some(cluster::LastExit {
        code: 1,
        reason: "Error".to_owned(),
        log: "access is denied".to_owned(),
        command: "kubectl logs p -p".to_owned(),
    });
    o.failed = Some(pod);
    trace.backup(&mut o);
    trace.happens("the second succeeds");
    (o.failed, o.unnoted) = (None, Some(saved(10, 0)));
    trace.backup(&mut o);
    trace.happens("the others are left to Kubernetes");
    o.objects = vec![(backup::Object::CronJob, cluster::Presence::Missing)];
    trace.backup(&mut o);
    trace.happens("the broker loses records, and the next backup lacks them");
    o.unnoted = Some(saved(9, 3));
    trace.backup(&mut o);
    trace.happens("the backup after that lacks no more");
    o.unnoted = Some(saved(12, 3));
    trace.backup(&mut o);
    trace.happens("none is made when it is due");
    o.due = Some(now() - chrono::Duration::hours(2));
    trace.backup(&mut o);
    trace.happens("the object is deleted, and others hold it");
    o.deletion = true;
    trace.backup(&mut o);
    trace.is_golden("backup.txt");
}
