//! Whole lifecycles as readable traces, compared with `tests/golden/`. `UPDATE_GOLDEN=1` rewrites those
//! files.

mod restarts;
mod steps;

use std::fmt::{Debug, Write};
use std::path::Path;

use crate::common::decide::Foreground;
use crate::common::values::{exit, not_ready, ready_cluster};
use crate::sequences::backup::Backup;
use crate::sequences::cluster::state::GIB;
use crate::sequences::cluster::{CRASH, Cluster, RELEASED, SETTING, STORAGE, replicas};
use crate::sequences::connect::with_sources;
use crate::sequences::restore::Restore;
use crate::sequences::run::Run;
use crate::sequences::topic::Topic;
use crate::sequences::user::User;
use crate::sequences::workers::connector;
use crate::sequences::world::{SETTLE, World};
use rivven_fsm::Phase;
use rivven_fsm::cluster::AutoExpand;
use rivven_fsm::connect::FIRST_JOB;
use rivven_fsm::facts::quantity;
use rivven_fsm::reconcile::{Decision, ReconcileStep};
use rivven_fsm::status::{Cause, Reason};

#[derive(Default)]
struct Trace {
    text: String,
    tick: usize,
    last: String,
    /// Whether the trace also has `status.plan`, and the time until the next reconcile.
    shows_plan: bool,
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
            decision.status().phase(),
            decision.status().reason(),
            decision.status().message()
        );
        for step in decision.steps() {
            let _ = writeln!(line, "     step    {step:?}");
        }
        for blocked in decision.status().blocked_by() {
            let on = blocked
                .on()
                .map_or_else(String::new, |on| format!(" ({on})"));
            let _ = writeln!(line, "     waits   {}{on}", blocked.reason());
        }
        if self.shows_plan {
            for planned in decision.status().plan() {
                let _ = writeln!(line, "     plans   {} ({})", planned.step, planned.on);
            }
            if let Some(wait) = decision.requeue() {
                let _ = writeln!(
                    line,
                    "     wakes   within {} min",
                    wait.as_secs().div_ceil(60)
                );
            }
        }
        for condition in decision.status().conditions() {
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
    fn play<W: World>(
        &mut self,
        run: &mut Run<W>,
        events: &[(&'static str, u32)],
        rounds: usize,
    ) -> Vec<W::Step> {
        for (name, n) in events {
            self.happens(
                &name
                    .replace("{n} + 1", &(n + 1).to_string())
                    .replace("{n}", &n.to_string()),
            );
        }
        run.script(events);
        run.checks.forecast = self.shows_plan;
        let mut steps = Vec::new();
        for _ in 0..rounds {
            if run.is_gone {
                self.happens("the object is gone");
                break;
            }
            let decision = run.reconcile(None);
            self.look(&decision);
            if decision.is_transient() {
                let _ = writeln!(self.text, "     passes, and is not written");
            }
            steps.extend(decision.foreground().cloned());
            run.react();
        }
        run.assert_safe(&self.text);
        steps
    }

    #[allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]
    fn is_golden(&self, name: &str) {
        let path = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("tests/golden")
            .join(name);
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            std::fs::write(&path, &self.text).unwrap();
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
    trace.play(&mut Run::<Cluster>::after(&[]), &[], 12);
    trace.is_golden("cluster-provisioning.txt");
}

#[test]
fn three_brokers_are_upgraded_one_at_a_time() {
    let mut trace = Trace::default();
    let steps = trace.play(&mut serving(3), &[SETTING], 30);
    assert_eq!(
        steps.iter().filter(|it| it.name() == "RestartPod").count(),
        3
    );
    trace.is_golden("cluster-upgrade.txt");
}

#[test]
fn a_single_broker_is_upgraded() {
    let mut trace = Trace::default();
    trace.play(&mut released(), &[SETTING], 10);
    trace.is_golden("cluster-upgrade-single.txt");
}

#[test]
fn a_refused_pod_stops_no_broker() {
    let mut trace = Trace::default();
    let mut run = released();
    assert_eq!(
        trace.play(&mut run, &[("the pod outgrows its quota", 0)], 3),
        []
    );
    trace.happens("the spec is set back");
    run.world.spec.pod.exceeds_quota = false;
    assert_eq!(trace.play(&mut run, &[], 3), []);
    trace.is_golden("cluster-refused-pod.txt");
}

#[test]
fn rollout_of_a_broken_image_halts_and_is_reverted() {
    let mut trace = Trace::default();
    let mut run = serving(3);
    trace.play(&mut run, &[CRASH], 10);
    trace.play(&mut run, &[("the last change is reverted", 0)], 15);
    trace.is_golden("cluster-broken-image.txt");
}

#[test]
fn online_expansion_restarts_no_broker() {
    let mut trace = Trace::default();
    let mut run = serving(3);
    trace.play(&mut run, &[STORAGE], 10);
    assert_eq!(run.world.pods_created, 3, "no broker is restarted");
    assert_capacity(&run, 2 * GIB);
    trace.is_golden("cluster-storage-growth.txt");
}

#[test]
fn the_released_broker_serves_while_its_volume_grows() {
    let mut trace = Trace::default();
    let mut run = released();
    trace.play(&mut run, &[STORAGE], 10);
    assert_eq!(run.world.pods_created, 1, "the broker is not restarted");
    assert_capacity(&run, 2 * GIB);
    trace.is_golden("cluster-storage-growth-single.txt");
}

#[test]
fn offline_expansion_stops_the_broker() {
    let mut trace = Trace::default();
    let mut run = Run::after(&[RELEASED, SETTLE, ("proxyDisabled is toggled", 0), SETTLE]);
    trace.play(&mut run, &[STORAGE], 14);
    assert_capacity(&run, 2 * GIB);
    trace.is_golden("cluster-storage-growth-offline.txt");
}

#[test]
fn filling_volume_expands_automatically() {
    let mut trace = Trace::default();
    let mut run = released();
    trace.happens("the broker writes, storage.autoExpand: {atPercent: 80, max: 3Gi}");
    run.world.objects.spec.auto_expand = Some(AutoExpand {
        at_percent: 80,
        max_bytes: 3 * GIB,
    });
    run.world.written = 2 * GIB;
    trace.play(&mut run, &[], 30);
    assert_capacity(&run, 3 * GIB);
    trace.is_golden("cluster-storage-auto-expand.txt");
}

#[test]
fn failed_expansion_is_reported_and_reverted() {
    let mut trace = Trace::default();
    let mut run = serving(3);
    trace.play(
        &mut run,
        &[("the storage cannot expand volumes", 0), STORAGE],
        6,
    );
    trace.play(&mut run, &[("storage.size is halved", 0)], 6);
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
        trace.play(&mut run, &[(event, 0)], 10);
        assert!(run.is_gone && run.world.objects.claims().count() == claims);
        trace.is_golden(&format!("cluster-deletion-{policy}.txt"));
    }
}

#[test]
fn two_brokers_join_and_are_given_replicas() {
    let mut trace = Trace::default();
    let mut run = serving(3);
    trace.play(&mut run, &[replicas(5), ("rebalance is set", 0)], 30);
    assert!(run.world.members.voters.len() == 5 && run.world.objects.membership.moves.is_empty());
    trace.is_golden("cluster-scale-out.txt");
}

#[test]
fn two_brokers_are_drained_and_removed() {
    let mut trace = Trace::default();
    let mut run = serving(5);
    trace.play(&mut run, &[replicas(3)], 50);
    assert!(run.world.members.voters.len() == 3 && run.world.objects.claims().count() == 3);
    trace.is_golden("cluster-scale-in.txt");
}

#[test]
fn refused_scale_in_changes_nothing() {
    let mut trace = Trace::default();
    assert_eq!(trace.play(&mut serving(3), &[replicas(1)], 5), []);
    trace.is_golden("cluster-scale-in-refused.txt");
}

#[test]
fn topic_lifecycle_matches_its_golden_file() {
    let mut trace = Trace::default();
    let mut run = Run::<Topic>::after(&[]);
    trace.happens("a topic of three partitions is created");
    trace.play(&mut run, &[], 8);
    trace.happens("five partitions are asked for");
    run.world.observed.requested.partitions = 5;
    trace.play(&mut run, &[], 4);
    trace.play(&mut run, &[("a setting becomes {n}", 2)], 4);
    trace.play(&mut run, &[("the broker forgets the settings", 0)], 4);
    trace.happens("four partitions are asked for");
    run.world.observed.requested.partitions = 4;
    trace.play(&mut run, &[], 2);
    trace.happens("the object is deleted, deleteOnRemove: true");
    run.script(&[("the object is deleted", 1)]);
    trace.play(&mut run, &[], 5);
    assert!(run.is_gone && run.world.stored.is_none());
    trace.is_golden("topic.txt");
}

#[test]
fn connect_lifecycle_matches_its_golden_file() {
    let mut trace = Trace::default();
    let mut run = with_sources(1, &["a", "b", "c"]);
    trace.happens("three sources on one worker");
    trace.play(&mut run, &[], 8);
    trace.play(&mut run, &[("replicas is set to {n}", 2)], 8);
    trace.happens("one of them is to end by itself, and does");
    run.world.workers.ends.insert(connector("a"), 1);
    trace.play(&mut run, &[], 8);
    run.world.workers.complete(FIRST_JOB);
    trace.play(&mut run, &[], 2);
    trace.happens("one connector fails, and heals");
    run.world.workers.failing.insert(connector("b"));
    trace.play(&mut run, &[], 2);
    run.world.workers.failing.clear();
    trace.play(&mut run, &[], 1);
    trace.happens("the worker is asked for something that it lacks");
    let refusal = Cause::new(
        Reason::ConnectorRefused,
        "tables: the worker has no columnMasks",
    );
    run.world.workers.o.spec.requested.connectors[2].refusal = Some(refusal);
    trace.play(&mut run, &[], 6);
    run.world.workers.o.spec.requested.connectors[2].refusal = None;
    trace.play(&mut run, &[], 6);
    trace.play(&mut run, &[("replicas is set to {n}", 1)], 8);
    trace.happens("the cluster is upgraded");
    run.world.workers.o.spec.cluster = not_ready(Phase::Upgrading);
    trace.play(&mut run, &[], 2);
    run.world.workers.o.spec.cluster = ready_cluster(1);
    trace.play(&mut run, &[], 2);
    trace.play(&mut run, &[("the object is deleted", 0)], 6);
    assert!(run.is_gone);
    trace.is_golden("connect.txt");
}

#[test]
fn backup_lifecycle_matches_its_golden_file() {
    let mut trace = Trace::default();
    trace.happens("a backup by schedule is created");
    let mut run = Run::<Backup>::after(&[]);
    trace.play(&mut run, &[], 1);
    trace.look(&run.reconcile(None));
    run.world.observed.runs.running.as_mut().unwrap().last_exit =
        Some(exit(1, "Error", "access is denied"));
    trace.play(&mut run, &[("the attempt fails", 0)], 1);
    trace.happens("the second succeeds, and the others are left to Kubernetes");
    trace.play(&mut run, &[], 4);
    trace.happens(
        "the broker loses records: the next backup lacks them, and the one after it no more",
    );
    run.world.lost_records = 3;
    trace.play(&mut run, &[("a run is due", 0)], 2);
    // The loss is still reported once it is recorded.
    (0..2).for_each(|_| trace.look(&run.reconcile(None)));
    trace.play(&mut run, &[], 4);
    trace.play(&mut run, &[("a run is skipped", 0)], 1);
    trace.play(&mut run, &[("the object is deleted", 0)], 1);
    trace.is_golden("backup.txt");
}

#[test]
fn restore_lifecycle_matches_its_golden_file() {
    let mut trace = Trace::default();
    let mut run = Run::<Restore>::after(&[]);
    trace.play(&mut run, &[("dryRun is set", 0)], 6);
    let edit = ("point {n} is to be written", 1);
    trace.play(&mut run, &[edit, ("a Secret is deleted", 0)], 2);
    trace.happens("the Secret is created again");
    run.world.repair();
    trace.play(&mut run, &[], 2);
    trace.play(&mut run, &[("the attempt fails", 0)], 1);
    trace.play(&mut run, &[("a sidecar holds a Job of kind {n}", 0)], 6);
    trace.play(&mut run, &[("point {n} is to be written", 2)], 2);
    trace.play(&mut run, &[("the object is deleted", 0)], 1);
    trace.is_golden("restore.txt");
}

#[test]
fn user_lifecycle_matches_its_golden_file() {
    let mut trace = Trace::default();
    let mut run = Run::<User>::after(&[]);
    trace.happens("a user is created");
    trace.play(&mut run, &[], 5);
    for event in [
        "a rotation is requested",
        "a password leaks",
        "the Secret is deleted",
        "the object is deleted",
    ] {
        trace.play(&mut run, &[(event, 0)], 5);
    }
    assert!(run.is_gone);
    trace.is_golden("user.txt");
}
