//! The name and the rules of every step. Metrics, Events and `status.plan` publish the names.

use std::fmt::Write;

use rivven_fsm::reconcile::{JobStep, ReconcileStep, StepPolicy};
use rivven_fsm::status::Reason;
use rivven_fsm::{Kind, backup, cluster, connect, restore, topic, user};

use super::Trace;
use crate::common::now;

/// Returns the rules of these variants, whose fields have their defaults unless a value is given.
macro_rules! rules {
    ($step:ty: $($options:ident $(($value:expr))? $({ $($field:ident $(: $given:expr)?),+ })?),+ $(,)?) => {{
        type Step = $step;
        vec![$(Step::$options $(($value))? $({ $($field: rules!(@value $($given)?)),+ })?.policy()),+]
    }};
    (@value $given:expr) => { $given };
    (@value) => { Default::default() };
}

fn of_jobs<S: ReconcileStep>(step: fn(JobStep) -> S) -> Vec<StepPolicy> {
    let (name, uid) = (String::new, String::new);
    let steps = [
        JobStep::StopAttempt {
            pod: name(),
            uid: uid(),
        },
        JobStep::DeleteJob {
            job: name(),
            uid: uid(),
        },
        JobStep::SuspendJob {
            job: name(),
            uid: uid(),
        },
    ];
    steps.map(|it| step(it).policy()).into()
}

fn of_clusters() -> Vec<StepPolicy> {
    use cluster::Object::{ConfigMap, Ingress, RestoreJob, StatefulSet};
    let restored = cluster::Restored {
        point: String::new(),
        records: 0,
    };
    let all = rules!(cluster::Step:
        AddFinalizer, Apply(ConfigMap), Apply(Ingress), Apply(RestoreJob), Apply(StatefulSet),
        DeleteObject { object: ConfigMap, uid }, DeleteObject { object: Ingress, uid }, CreateVolume,
        ReleaseVolume { claim, uid, restored: restored }, AdoptVolume { claim, uid }, Bootstrap { founder },
        MarkFormed, ElectLeaders { leaders }, HaltRollout { broker, revision, reason: Reason::CrashLoop, message },
        ExpandVolume { claim, uid, bytes }, TryExpansion { claim, uid, bytes }, RecordGrowth { claim, uid, bytes },
        OrphanStatefulSet { uid }, Scale { uid, replicas: 0 }, Scale { uid, replicas: 1 }, AddLearner { ordinal },
        ChangeVoters { voters }, TransferController { to }, RecordMoves { moves },
        Reassign { topic, partition, replicas }, RecordEmpty { claim, uid, since }, RestartPod { ordinal, uid },
        DeletePod { ordinal, uid }, DeleteStatefulSet { uid }, KeepVolume { claim, uid }, DeleteVolume { claim, uid },
        RemoveFinalizer, CreateCanary { container, state }, RecordCanary(cluster::canary::State::default()),
        ResizePod { ordinal, uid }, RecordRebuild(cluster::rebuild::Stage::Off),
        RecordRebuild(cluster::rebuild::Stage::Protected), StartEmpty, RetainVolume { volume },
        RecordAborted { claim, uid, has_aborted: false }, RecordAborted { claim, uid, has_aborted: true },
        RecordLosses { losses }, LabelClaim { claim, uid }, RecordNamespaces { namespaces }, CreateCa,
        RecordCa { id }, RecordCaPublication { id }, IssueCertificate { issuer, trusted }, UpdateSecret { name },
        RecordCaReplacement, RefreshPod { ordinal, pending_since },
    );
    [all, of_jobs(cluster::Step::Job)].concat()
}

fn of_topics() -> Vec<StepPolicy> {
    let next = topic::NextOwner {
        name: String::new(),
        uid: String::new(),
    };
    rules!(topic::Step:
        Claim { cluster_uid }, Create { partitions, assignments, is_first_creation }, Empty { offsets }, AdoptRecords, Grow { partitions },
        Configure { entries }, DeleteTopic, HandOver { to: next }, RemoveFinalizer { reason: Reason::TopicKept },
    )
}

fn of_connects() -> Vec<StepPolicy> {
    use connect::Object::{ConfigMap, Service, Worker};
    let topic = connect::NewTopic {
        topic: String::new(),
        partitions: 1,
        replication: 1,
    };
    let all = rules!(connect::Step:
        AddFinalizer, CreateTopic { topic: topic, assignments }, Apply(Service), Apply(ConfigMap), Apply(Worker(0)),
        DeleteWorker { index, uid }, DeleteObject { object: Service, uid }, RemoveFinalizer,
        CommitStartOffsets { sinks },  RecordPacks, ValidateConnectors);
    [all, of_jobs(connect::Step::Job)].concat()
}

fn of_backups() -> Vec<StepPolicy> {
    use backup::Object::CronJob;
    let success = backup::Success {
        until: now(),
        at: now(),
        records: 0,
        bytes: 0,
        gaps: 0,
        new_gaps: 0,
    };
    let all = rules!(backup::Step: RecordResult(success), Apply(CronJob), Delete { object: CronJob, uid },  AuthorizePod { pod, uid }, ReplaceJob { job, uid }, SuspendBackup);
    [all, of_jobs(backup::Step::Job)].concat()
}

fn of_restores() -> Vec<StepPolicy> {
    let outcome = crate::common::restores::restored("", false);
    let all = rules!(restore::Step: RecordResult(outcome), Apply, Delete { uid });
    [all, of_jobs(restore::Step::Job)].concat()
}

fn of_users() -> Vec<StepPolicy> {
    rules!(user::Step:
        AddFinalizer, Apply, StagePassword, PromotePassword, ExpirePassword, RemoveFinalizer, RevokePasswords,
    )
}

fn describe(rules: StepPolicy) -> String {
    let flags = [
        (rules.runs_first, "first"),
        (rules.is_background, "background"),
        (rules.runs_without_status, "without status"),
        (rules.runs_after_failure, "after a failure"),
        (rules.runs_after_rejection, "after a rejection"),
        (rules.needs_live_read, "live read"),
        (rules.detects_stale_object, "detects a stale object"),
        (rules.precedes_status, "before the status"),
        (rules.removes_finalizer, "removes the finalizer"),
        (rules.reports_success && rules.has_event, "Event"),
    ];
    let set: Vec<_> = flags.iter().filter(|it| it.0).map(|it| it.1).collect();
    let failure = rules.failure.as_str();
    format!("{:<20} {failure:<14} {}", rules.name, set.join(", "))
}

#[test]
fn the_names_and_rules_of_steps_match_their_golden_file() {
    let mut trace = Trace::default();
    for (kind, steps) in [
        (Kind::Cluster, of_clusters()),
        (Kind::Topic, of_topics()),
        (Kind::Connect, of_connects()),
        (Kind::Backup, of_backups()),
        (Kind::Restore, of_restores()),
        (Kind::User, of_users()),
    ] {
        trace.happens(kind.as_str());
        for rules in steps {
            let _ = writeln!(trace.text, "{}", describe(rules).trim_end());
        }
    }
    trace.is_golden("steps.txt");
}
