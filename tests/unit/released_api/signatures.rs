//! Pins the signature of each function and table that `compat` forwards, because `cargo xtask api` does not
//! notice a changed type.
#![allow(clippy::type_complexity, reason = "the types are the test")]

use std::time::Duration;

use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1 as meta;
use rivven_fsm::cluster::canary::Canary;
use rivven_fsm::cluster::plan::{deletion, formation, rollout, scaling};
use rivven_fsm::cluster::{
    Admission, Candidate, Observation, Operations, Plan, admission, forecast,
};
use rivven_fsm::later::{self, Additions};
use rivven_fsm::warning::Warning;
use rivven_fsm::{
    Cause, Condition, ConditionStatus, ConditionType, Decision, Guard, Kind, Phase, Reason,
    StepRules, access, backup, cluster, connect, guard, restore, retention, topic, user,
};
use rivven_operator::api;
use rivven_operator::execute::{Executor, report, status};
use rivven_operator::process::metrics::Metrics;

type Time = chrono::DateTime<chrono::Utc>;
type Key<'a> = (&'a str, &'a str);
type Any = Decision<()>;
type OfCluster = Decision<cluster::Step>;
type OfBackup = Decision<backup::Step>;

macro_rules! pin {
    ($($item:expr => $type:ty;)+) => { $(const _: $type = $item;)+ };
}

macro_rules! every_kind {
    ($($kind:ident)+) => {$(pin! {
        $kind::decide => fn(&$kind::Observation, Time) -> Decision<$kind::Step>;
        $kind::Input::decide => fn(&$kind::Input<'static>) -> Decision<$kind::Step>;
        StepRules::failed => fn(&$kind::Step, &Decision<$kind::Step>, &str) -> Decision<$kind::Step>;
        StepRules::retry_after => fn(&$kind::Step, &Decision<$kind::Step>, Duration) -> Duration;
        StepRules::is_transient => fn(&Decision<$kind::Step>) -> bool;
    })+};
}

macro_rules! with_guards {
    ($($kind:ident)+) => {$(pin! {
        $kind::guards::GUARDS => &[Guard<$kind::Observation>];
        $kind::decide::decide_with => fn(&[Guard<$kind::Observation>], &$kind::Observation, Time) -> Decision<$kind::Step>;
        $kind::step_failed => fn(&Decision<$kind::Step>, &$kind::Step, &str) -> Decision<$kind::Step>;
    })+};
}

every_kind! { backup cluster connect restore topic user }
with_guards! { backup connect restore topic }

pin! {
    backup::Findings::additions => fn(&backup::Findings, &backup::Observation) -> Additions;
    cluster::Findings::additions => fn(&cluster::Findings, &Observation) -> Additions;
    connect::Findings::additions => fn(&connect::Findings, &connect::Observation) -> Additions;
    restore::Findings::additions => fn(&restore::Findings, &restore::Observation) -> Additions;
    Additions::reason => fn(&Additions, &Any) -> &'static str;
    Additions::message => fn(&Additions, &Any, Option<&str>) -> String;
    |it| (it.conditions, it.steps) => fn(Additions) -> (Vec<later::Condition>, Vec<later::Step>);
    later::Reason::ALL => &[later::Reason];
    later::ConditionType::calm => fn(later::ConditionType) -> Option<ConditionStatus>;
    ConditionType::calm => fn(ConditionType) -> Option<ConditionStatus>;
    |it| (it.kind, it.reason) => fn(Condition) -> (ConditionType, Reason);

    cluster::decide_next => fn(&Observation, &Operations, Time) -> OfCluster;
    cluster::decide_with_canary => fn(&Observation, &Canary, Time) -> OfCluster;
    cluster::decide_with_operations => fn(&Observation, &Operations, &Canary, Time) -> OfCluster;
    cluster::step_failed => fn(&OfCluster, &cluster::Step, &str) -> OfCluster;
    cluster::retry_after => fn(&OfCluster, &cluster::Step, Duration) -> Duration;
    deletion::decide => fn(&Observation, cluster::Deletion) -> OfCluster;
    forecast::run => fn(Observation, Operations, Time) -> forecast::Outcome;
    |it| it.end => fn(forecast::Outcome) -> OfCluster;
    connect::rollout::progress => fn(&connect::Observation, Time, bool, Time) -> connect::rollout::Progress;
    connect::rollout::decide => fn(&connect::Observation, &connect::rollout::Rollout, Time) -> Decision<connect::Step>;
    topic::is_passing => fn(&Decision<topic::Step>) -> bool;

    Guard::check => fn(&Guard<()>, &()) -> Option<Cause>;
    guard::refusals => fn(&[Guard<()>], &()) -> Vec<Cause>;
    topic::guards::OF_A_CHANGE => [Reason; 4];
    admission::GUARDS => &[Guard<Candidate>];
    admission::admit_with => fn(&[Guard<Candidate>], &Candidate) -> Admission;
    formation::GUARDS => &[Guard<Observation>];
    formation::plan_with => fn(&[Guard<Observation>], &Observation) -> Plan;
    scaling::GUARDS => &[Guard<Observation>];
    scaling::plan_in_with => fn(&[Guard<Observation>], &Observation, Time) -> Plan;
    scaling::plan_out_with => fn(&[Guard<Observation>], &Observation) -> Plan;
    rollout::GUARDS => &[rollout::RestartGuard];
    rollout::plan_with => fn(&[rollout::RestartGuard], &Observation) -> Plan;
    rollout::RestartGuard::check => fn(&rollout::RestartGuard, &rollout::NextRestart<'_>) -> Option<Cause>;
    rollout::GUARD_TABLE => &[rollout::Guard];
    rollout::Guard::check => fn(&rollout::Guard, &rollout::NextRestart<'_>) -> Option<rivven_fsm::status::Finding>;
    rollout::NextRestart::of => fn(&'static Observation) -> Option<rollout::NextRestart<'static>>;
    rollout::plan => fn(&Observation) -> Plan;
    rollout::repairs => fn(&Observation) -> bool;
    cluster::storage::plan => fn(&Observation) -> Plan;
    cluster::storage::retries => fn(&Observation) -> Vec<cluster::Step>;
    cluster::storage::stops_brokers => fn(&Observation) -> bool;
    cluster::storage::rests_until => fn(&Observation) -> Option<Time>;
    cluster::decide::Plans::of => fn(&Observation, Time) -> cluster::decide::Plans;
    Plan::blocked_by => fn(&[Guard<Observation>], &Observation) -> Option<Plan>;

    Warning::report => fn(Warning, Any, &[String]) -> Any;
    Warning::report_prominently => fn(Warning, Any, Option<&str>) -> Any;
    Warning::report_as_reason => fn(Warning, Any, &str, &[String]) -> Any;
    access::report_cluster => fn(Any, bool, &[String]) -> Any;
    access::report_withheld => fn(Any, Option<&Cause>) -> Any;
    access::TopicRules::report => fn(&access::TopicRules, Any) -> Any;
    access::Confirmation::hold => fn(access::Confirmation, Any) -> Any;
    retention::report_kept => fn(Any, u64, Key<'_>) -> Any;
    retention::report_holds => fn(Any, Option<&Cause>) -> Any;
    retention::report_risks => fn(Any, Option<&Cause>) -> Any;
    retention::Enforcement::tell => fn(&retention::Enforcement, Any) -> Any;
    retention::Losses::report => fn(&retention::Losses, Any) -> Any;
    connect::StaleTables::report => fn(&connect::StaleTables, Any) -> Any;
    connect::SharedGroups::report => fn(&connect::SharedGroups, Any) -> Any;
    backup::report_losses => fn(OfBackup, &backup::Observation, Key<'_>, &[String]) -> OfBackup;
    backup::Missed::report => fn(&backup::Missed, OfBackup, &backup::Observation, Key<'_>) -> OfBackup;
    backup::Findings::report => fn(&backup::Findings, OfBackup, &backup::Observation, Time) -> OfBackup;

    status::conditions => fn(&Any, &[meta::Condition], Option<i64>, &meta::Time) -> Vec<meta::Condition>;
    report::backup => fn(&api::RivvenBackup, &backup::Observation, (Option<Time>, Option<u8>), &OfBackup, Time) -> api::RivvenBackupStatus;
    report::cluster => fn(&api::RivvenCluster, &Observation, &OfCluster, Time) -> api::RivvenClusterStatus;
    report::connect => fn(&api::RivvenConnect, &connect::Observation, &Decision<connect::Step>, Time) -> api::RivvenConnectStatus;
    report::restore => fn(&api::RivvenRestore, &restore::Observation, Option<u8>, &Decision<restore::Step>, Time) -> api::RivvenRestoreStatus;
    report::topic => fn(&api::RivvenTopic, &topic::Observation, &Decision<topic::Step>, Time) -> api::RivvenTopicStatus;
    Metrics::object => fn(&Metrics, Kind, &str, &str, &Any);
}

#[allow(dead_code, reason = "compiling it is the test")]
async fn events(executor: &Executor, pod: &Pod, group: &ObjectReference, decision: &Any) {
    executor
        .transition_event::<Pod, ()>(pod, Some(group), Some(Phase::Ready), decision)
        .await;
    executor
        .warning_event::<Pod>(pod, "", Reason::Paused, String::new())
        .await;
}
