//! Names every public path and method of the commits `7ec88da` and `b174cbb`, so that removing one
//! breaks this file's build. Omits the items of `b174cbb` that the changelog lists.
#![allow(unused_imports, deprecated, reason = "naming them is the test")]

mod deprecated;
mod generic;
mod signatures;

use k8s_openapi::api::core::v1::Pod;
use rivven_operator::api::RivvenTopic;
use rivven_operator::process::lease::KubeLease;

/// Names the methods and constants of a type.
macro_rules! members {
    ($type:ty: $($member:ident)+) => {
        const _: fn() = || { $(let _ = <$type>::$member;)+ };
    };
}

mod fsm {
    use rivven_fsm::{
        Blocked, Cause, Condition, ConditionStatus, ConditionType, Decision, Edge, Guard,
        IllegalTransition, Kind, Phase, Planned, Reason, Refusal, TransitionTable,
    };
}
mod fsm_backup {
    use rivven_fsm::backup::{
        LATEST_START, Object, Observation, RequestedSpec, Step, Success, decide, step_failed,
    };
}
mod fsm_backup_decide {
    use rivven_fsm::backup::decide::{LATEST_START, decide, decide_with, step_failed};
}
mod fsm_backup_guards {
    use rivven_fsm::backup::guards::GUARDS;
}
mod fsm_backup_observation {
    use rivven_fsm::backup::observation::{Object, Observation, RequestedSpec, Success};
}
mod fsm_cluster {
    use rivven_fsm::cluster::{
        Admission, Answer, AutoExpand, Broker, Candidate, Capabilities, Certificate, Claim,
        Container, Deletion, Exposure, External, Figures, LastExit, Leadership, Membership,
        MissingPod, Move, Object, Observation, Outdated, Partition, Partitions, Plan, Pod,
        Prerequisite, Presence, ReclaimPolicy, Refused, RejectedRequest, RequestedSpec, Resize,
        Restore, Restored, StatefulSet, Step, Unschedulable, Usage, Wish, admit,
        claim_deleted_with_pod, decide, quantity, retry_after, step_failed,
    };
}
mod fsm_cluster_admission {
    use rivven_fsm::cluster::admission::{
        Admission, Candidate, GUARDS, admit, admit_with, version_key,
    };
}
mod fsm_cluster_attempts {
    use rivven_fsm::cluster::attempts::trouble;
}
mod fsm_cluster_broker {
    use rivven_fsm::cluster::broker::{Answer, Broker, External, Membership};
}
mod fsm_cluster_decide {
    use rivven_fsm::cluster::decide::{
        PARTS, PHASES, PREREQUISITE_RETRY, Part, PartRule, PhaseRule, Plans, Reasons, SILENT_RETRY,
        decide, retry_after, step_failed,
    };
}
mod fsm_cluster_diagnosis {
    use rivven_fsm::cluster::diagnosis::{
        Health, SCHEDULING_GRACE, diagnose, pod_fault, pod_trouble,
    };
}
mod fsm_cluster_facts {
    use rivven_fsm::cluster::facts::{
        Admission, Answer, AutoExpand, Broker, Capabilities, Certificate, Claim, Container,
        Deletion, Exposure, External, Figures, LastExit, Membership, MissingPod, Move, Object,
        Observation, Outdated, Partition, Partitions, Pod, Prerequisite, Presence, ReclaimPolicy,
        RejectedRequest, RequestedSpec, Resize, Restore, Restored, StatefulSet, Unschedulable,
        Usage, quantity,
    };
}
mod fsm_cluster_facts_attempts {
    use rivven_fsm::cluster::facts::attempts::trouble;
}
mod fsm_cluster_facts_broker {
    use rivven_fsm::cluster::facts::broker::{Answer, Broker, External, Membership};
}
mod fsm_cluster_facts_diagnosis {
    use rivven_fsm::cluster::facts::diagnosis::{Health, SCHEDULING_GRACE, diagnose, pod_fault};
}
mod fsm_cluster_facts_members {
    use rivven_fsm::cluster::facts::members::{
        Members, leader, members, unavailable_surplus_voter, voters,
    };
}
mod fsm_cluster_facts_objects {
    use rivven_fsm::cluster::facts::objects::{
        Certificate, Object, Outdated, Prerequisite, Presence, StatefulSet,
    };
}
mod fsm_cluster_facts_observation {
    use rivven_fsm::cluster::facts::observation::{Deletion, Observation};
}
mod fsm_cluster_facts_partitions {
    use rivven_fsm::cluster::facts::partitions::{ELSEWHERE, Move, Partition, Partitions, named};
}
mod fsm_cluster_facts_pod {
    use rivven_fsm::cluster::facts::pod::{
        Container, LastExit, MissingPod, Pod, READY_WITHIN, Unschedulable,
    };
}
mod fsm_cluster_facts_restore {
    use rivven_fsm::cluster::facts::restore::{Restore, Restored};
}
mod fsm_cluster_facts_spec {
    use rivven_fsm::cluster::facts::spec::{
        Admission, AutoExpand, Capabilities, Exposure, ReclaimPolicy, RequestedSpec,
    };
}
mod fsm_cluster_facts_volume {
    use rivven_fsm::cluster::facts::volume::{
        Claim, Figures, PERCENT_STEP, RejectedRequest, Resize, Usage, percent, quantity,
    };
}
mod fsm_cluster_formation {
    use rivven_fsm::cluster::formation::{FOUNDER, GUARDS, Membership, plan, plan_with};
}
mod fsm_cluster_members {
    use rivven_fsm::cluster::members::{
        Members, leader, members, unavailable_surplus_voter, voters,
    };
}
mod fsm_cluster_objects {
    use rivven_fsm::cluster::objects::{
        Certificate, Object, Outdated, Prerequisite, Presence, StatefulSet,
    };
}
mod fsm_cluster_observation {
    use rivven_fsm::cluster::observation::{
        Answer, Broker, Candidate, Capabilities, Certificate, Claim, Container, Deletion, External,
        LastExit, Move, Object, Observation, Pod, Prerequisite, Presence, ReclaimPolicy, Refused,
        Resize, StatefulSet, Unschedulable, Wish,
    };
}
mod fsm_cluster_partitions {
    use rivven_fsm::cluster::partitions::{
        ELSEWHERE, Leadership, Move, Partition, Partitions, named,
    };
}
mod fsm_cluster_plan {
    use rivven_fsm::cluster::plan::Plan;
}
mod fsm_cluster_plan_deletion {
    use rivven_fsm::cluster::plan::deletion::decide;
}
mod fsm_cluster_plan_formation {
    use rivven_fsm::cluster::plan::formation::{FOUNDER, GUARDS, plan, plan_with};
}
mod fsm_cluster_plan_objects {
    use rivven_fsm::cluster::plan::objects::{
        apply, is_stateful_set_replaced, leave_brokers_alone, names, plan, quiet_updates,
    };
}
mod fsm_cluster_plan_restore {
    use rivven_fsm::cluster::plan::restore::{BROKER, fault, first};
}
mod fsm_cluster_plan_rollout {
    use rivven_fsm::cluster::plan::rollout::{
        AppliesTo, GUARDS, NextRestart, RestartGuard, ahead, plan, plan_with, repairs,
    };
}
mod fsm_cluster_plan_scaling {
    use rivven_fsm::cluster::plan::scaling::{
        GUARDS, plan_in, plan_in_with, plan_out, plan_out_with,
    };
}
mod fsm_cluster_plan_storage {
    use rivven_fsm::cluster::plan::storage::{
        ahead, desired_request, plan, rests_until, retries, size, stops_brokers,
    };
}
mod fsm_cluster_pod {
    use rivven_fsm::cluster::pod::{
        Container, LastExit, MissingPod, Pod, READY_WITHIN, Unschedulable,
    };
}
mod fsm_cluster_replicas {
    use rivven_fsm::cluster::replicas::BATCH;
}
mod fsm_cluster_restore {
    use rivven_fsm::cluster::restore::{Restore, Restored};
}
mod fsm_cluster_rollout {
    use rivven_fsm::cluster::rollout::{BACK_WITHIN, GUARDS, ahead, plan, plan_with};
}
mod fsm_cluster_scale {
    use rivven_fsm::cluster::scale::{
        EMPTY_FOR, GUARDS, plan_in, plan_in_with, plan_out, plan_out_with,
    };
}
mod fsm_cluster_spec {
    use rivven_fsm::cluster::spec::{
        Admission, AutoExpand, Capabilities, Exposure, ReclaimPolicy, RequestedSpec,
    };
}
mod fsm_cluster_step {
    use rivven_fsm::cluster::step::{Leadership, Step};
}
mod fsm_cluster_storage {
    use rivven_fsm::cluster::storage::{
        ahead, desired_request, plan, quantity, rests_until, retries, size, stops_brokers, wanted,
    };
}
mod fsm_cluster_teardown {
    use rivven_fsm::cluster::teardown::decide;
}
mod fsm_cluster_volume {
    use rivven_fsm::cluster::volume::{
        Claim, Figures, PERCENT_STEP, RejectedRequest, Resize, Usage, percent, quantity,
    };
}
mod fsm_connect {
    use rivven_fsm::connect::{
        ASK_AGAIN, Answer, Asked, Connector, ConnectorState, Deployment, NewTopic, Object,
        Observation, Placement, RELEASE_AFTER, Report, RequestedConnector, RequestedSpec, Role,
        Runs, State, Step, TopicRules, Topics, Wanted, Wish, Worker, WorkerPod, decide, is_job,
        place, states, step_failed, worker_of,
    };
}
mod fsm_connect_connector {
    use rivven_fsm::connect::connector::{Connector, Role};
}
mod fsm_connect_decide {
    use rivven_fsm::connect::decide::{
        ASK_AGAIN, GUARDS, RELEASE_AFTER, Step, decide, decide_with, step_failed,
    };
}
mod fsm_connect_guards {
    use rivven_fsm::connect::guards::GUARDS;
}
mod fsm_connect_observation {
    use rivven_fsm::connect::observation::{
        Answer, Connector, Deployment, NewTopic, Object, Observation, Report, RequestedConnector,
        RequestedSpec, Role, Topics, Wanted, Wish, Worker, WorkerPod,
    };
}
mod fsm_connect_placement {
    use rivven_fsm::connect::placement::{
        FIRST_JOB, Placement, Runs, Waiting, is_job, place, worker_of,
    };
}
mod fsm_connect_state {
    use rivven_fsm::connect::state::{ConnectorState, State, states};
}
mod fsm_connect_topics {
    use rivven_fsm::connect::topics::{Asked, NewTopic, TopicRules};
}
mod fsm_decision {
    use rivven_fsm::decision::{
        Blocked, Condition, ConditionStatus, ConditionType, Decision, Planned,
    };
}
mod fsm_guard {
    use rivven_fsm::guard::{Guard, Refusal, joined, list, refusals};
}
mod fsm_phase {
    use rivven_fsm::phase::{
        BACKUP, CLUSTER, CONNECT, Edge, IllegalTransition, Kind, Phase, RESTORE, TOPIC,
        TransitionTable,
    };
}
mod fsm_reason {
    use rivven_fsm::reason::Cause;
}
mod fsm_restore {
    use rivven_fsm::restore::{Observation, Outcome, RequestedSpec, Step, decide, step_failed};
}
mod fsm_restore_decide {
    use rivven_fsm::restore::decide::{decide, decide_with, step_failed};
}
mod fsm_restore_guards {
    use rivven_fsm::restore::guards::GUARDS;
}
mod fsm_restore_observation {
    use rivven_fsm::restore::observation::{Observation, Outcome, RequestedSpec};
}
mod fsm_retention {
    use rivven_fsm::retention::{
        Aged, Config, Dated, Enforcement, Expired, Kept, Listed, Log, Millis, NO_LIMIT, Owner,
        Question, Rules, Schedule, Scope, Shortened, Unread, Weighed, kept,
    };
}
mod fsm_schedule {
    use rivven_fsm::schedule::{next, problem};
}
mod fsm_topic {
    use rivven_fsm::topic::{
        Acls, Cluster, Deletion, Heir, Observation, RELEASE_AFTER, Reported, RequestedSpec, Seen,
        Step, Wish, decide, is_passing, step_failed,
    };
}
mod fsm_topic_decide {
    use rivven_fsm::topic::decide::{
        GUARDS, RELEASE_AFTER, Step, decide, decide_with, is_passing, step_failed,
    };
}
mod fsm_topic_guards {
    use rivven_fsm::topic::guards::{GUARDS, OF_A_CHANGE};
}
mod fsm_topic_observation {
    use rivven_fsm::topic::observation::{
        Acls, Cluster, Deletion, Heir, Observation, Reported, RequestedSpec, Seen, Wish,
    };
}
mod fsm_topic_placement {
    use rivven_fsm::topic::placement::{assign, first_broker};
}
mod fsm_window {
    use rivven_fsm::window::{Window, frees_disk, opens_in};
}

members!(rivven_fsm::Blocked: cause);
members!(rivven_fsm::ConditionStatus: as_str);
members!(rivven_fsm::Decision<()>: waiting malformed failed_at condition unfinished look_again_in);
members!(rivven_fsm::Guard<()>: check);
members!(rivven_fsm::Kind: ALL as_str table);
members!(rivven_fsm::Phase: ALL as_str waiting has_served);
members!(rivven_fsm::TransitionTable: allows next_hop);
members!(rivven_fsm::backup::Object: kind);
members!(rivven_fsm::backup::Observation: last);
members!(rivven_fsm::backup::Step: name);
members!(rivven_fsm::cluster::Candidate: first);
members!(rivven_fsm::cluster::Broker: unseen is_unavailable is_available is_available_on serves
    has_answered leads_controller membership is_restarting);
members!(rivven_fsm::cluster::Membership: has);
members!(rivven_fsm::cluster::Object: ALL is_external_access kind);
members!(rivven_fsm::cluster::Prerequisite: lacking);
members!(rivven_fsm::cluster::Presence: obstacle);
members!(rivven_fsm::cluster::Observation: broker desired_brokers is_available claim claims
    known_partitions holds_no_replica has_served is_stopped_to_grow halt);
members!(rivven_fsm::cluster::Move: is_of);
members!(rivven_fsm::cluster::Partition: can_spare_one is_behind can_drop);
members!(rivven_fsm::cluster::Partitions: problem unknown out_of_sync out_of_service_without);
members!(rivven_fsm::cluster::Pod: is_up is_overdue is_stuck_terminating is_starting
    is_backing_off);
members!(rivven_fsm::cluster::Admission: refusals);
members!(rivven_fsm::cluster::Usage: known);
members!(rivven_fsm::cluster::Plan: blocked_by is_in_progress cause);
members!(rivven_fsm::cluster::Step: releases name is_external_access takes_effect_at_once stops
    is_disruptive);
members!(rivven_fsm::connect::Connector: parse);
members!(rivven_fsm::connect::Role: as_str);
members!(rivven_fsm::connect::Object: kind);
members!(rivven_fsm::connect::Worker: current is_up exists);
members!(rivven_fsm::connect::Observation: worker presence has_served);
members!(rivven_fsm::connect::State: as_str);
members!(rivven_fsm::connect::Step: delete releases places outlives_refused_topic name);
members!(rivven_fsm::connect::TopicRules: need check read);
members!(rivven_fsm::restore::Observation: done);
members!(rivven_fsm::restore::Step: name);
members!(rivven_fsm::retention::Aged: until);
members!(rivven_fsm::retention::Kept: ALL);
members!(rivven_fsm::retention::Rules: fewest_bytes);
members!(rivven_fsm::retention::Schedule: is_due begin to_weigh see unread weigh give_up questions
    learn answered forget over wait);
members!(rivven_fsm::retention::Shortened: announcement);
members!(rivven_fsm::topic::Cluster: standing);
members!(rivven_fsm::topic::Observation: is_marked exists has_served);
members!(rivven_fsm::topic::Step: releases name is_told_by_the_phase asks_broker);
members!(rivven_fsm::window::Window: problem);
members!(rivven_fsm::cluster::decide::Part: as_str);
members!(rivven_fsm::cluster::decide::Plans: of is_in_progress cause need_person steps blocked_by
    look_again);
members!(rivven_fsm::cluster::decide::Reasons: listed);
members!(rivven_fsm::cluster::members::Members: has);
members!(rivven_fsm::cluster::plan::rollout::RestartGuard: check);
members!(rivven_fsm::cluster::plan::rollout::NextRestart: of others);

mod operator_api {
    use rivven_operator::api::{
        Allowed, AuthMechanism, BlockedBy, BrokerStatus, ClusterRef, DeleteExpired,
        ExternalAccessSpec, IngressSpec, InheritedMetadata, Phase, PlannedStep, ReclaimPolicy,
        RivvenBackup, RivvenBackupSpec, RivvenBackupStatus, RivvenCluster, RivvenClusterSpec,
        RivvenClusterStatus, RivvenConnect, RivvenConnectSpec, RivvenConnectStatus, RivvenRestore,
        RivvenRestoreSpec, RivvenRestoreStatus, RivvenTopic, RivvenTopicSpec, RivvenTopicStatus,
        SecurityContextSpec, TlsSpec, VolumeStatus, crd_file, crd_yaml, crds,
    };
}
mod operator_api_backup {
    use rivven_operator::api::backup::{
        Destination, LocalClusterRef, RestoreFrom, Retention, RivvenBackupSpec, RivvenBackupStatus,
        TopicChoice,
    };
}
mod operator_api_cluster {
    use rivven_operator::api::cluster::{
        AutoExpand, BrokerConfig, DeleteExpired, ExternalAccessSpec, ExternalAccessType,
        IngressSpec, IpFamilyPolicy, MaintenanceWindow, NetworkPolicySpec, PullPolicy,
        ReclaimPolicy, RivvenClusterSpec, SecurityContextSpec, StorageSpec,
    };
}
mod operator_api_common {
    use rivven_operator::api::common::{
        BlockedBy, ClusterRef, MetricsSpec, Phase, PullPolicy, reference, release,
    };
}
mod operator_api_connect {
    use rivven_operator::api::connect::{
        ConnectSettings, ConnectTopicSettings, ConnectorStatus, ConnectorType, HealthSettings,
        RetrySettings, RivvenConnectSpec, RivvenConnectStatus, WorkerMetrics,
    };
}
mod operator_api_connectors {
    use rivven_operator::api::connectors::{
        Datagen, ElasticsearchSink, HttpSink, HttpSource, MysqlCdc, PostgresCdc, RateLimit, S3Sink,
        SinkConnector, SnapshotMode, SourceConnector, SourceTopic, StartOffset, StdoutSink, Table,
    };
}
mod operator_api_metadata {
    use rivven_operator::api::metadata::InheritedMetadata;
}
mod operator_api_pods {
    use rivven_operator::api::pods::SecurityContextSpec;
}
mod operator_api_quantity {
    use rivven_operator::api::quantity::{bytes, nanos};
}
mod operator_api_restore {
    use rivven_operator::api::restore::{RivvenRestoreSpec, RivvenRestoreStatus};
}
mod operator_api_security {
    use rivven_operator::api::security::{AuthMechanism, AuthSpec, IssuerRef, RbacSpec, TlsSpec};
}
mod operator_api_status {
    use rivven_operator::api::status::{
        BrokerStatus, PlannedStep, RivvenClusterStatus, VolumeStatus,
    };
}
mod operator_api_topic {
    use rivven_operator::api::topic::{
        AclOperation, CleanupPolicy, CompressionType, RivvenTopicSpec, RivvenTopicStatus, TopicAcl,
        TopicConfig,
    };
}
mod operator_broker {
    use rivven_operator::broker::{
        Access, BrokerAddress, Brokers, CallObserver, Certificate, Error, Freshness, Inquiry,
        Listing, Login, Member, Tls, Token, TopicState, as_reported, capabilities, capabilities_of,
        exchange, without_secrets,
    };
}
mod operator_broker_capabilities {
    use rivven_operator::broker::capabilities::{
        ANNOTATION, as_reported, capabilities, capabilities_of, without_restore,
    };
}
mod operator_broker_tls {
    use rivven_operator::broker::tls::{Certificate, Tls, disbelief};
}
mod operator_broker_topic_config {
    use rivven_operator::broker::topic_config::{MIN_INSYNC_REPLICAS, check, check_name};
}
mod operator_controllers {
    use rivven_operator::controllers::{Context, ReconcileError, Scope, run};
}
mod operator_errors {
    use rivven_operator::errors::{cause, in_words};
}
mod operator_execute {
    use rivven_operator::execute::{Executor, MANAGER, MayWrite, StepError};
}
mod operator_execute_report {
    use rivven_operator::execute::report::{backup, cluster, connect, restore, topic};
}
mod operator_execute_status {
    use rivven_operator::execute::status::{conditions, kubernetes_time};
}
mod operator_names {
    use rivven_operator::names::{
        ACCEPTED_SPEC, ACLS_KEY, ADOPT_TOPIC, ADOPT_VOLUMES, ADOPTABLE_TOPICS, ANNOTATIONS,
        API_PORT, ASKED, ASKED_AT, AUTHORITIES_KEY, BACKUP, CERTIFICATE_HASH, CERTIFICATE_KEY,
        CLIENT_PORT, CLIENTS, CLUSTER, CLUSTER_PORT, CLUSTER_UID, CONNECT, CONNECTORS, CONTAINER,
        EMPTY_SINCE, EVERY_NAMESPACE, FINALIZER, FORCE_VERSION, FORMED, GROWS_TO, HALTED,
        ISTIO_TUNNEL_PORT, LABELS, LAST_BACKUP, LAST_RESTORE, MANAGED_BY, MOVES, NAMESPACE,
        OPERATOR, PASSWORD_KEY, PLACEMENT, POD_METADATA, PREFIX, PROGRESS_PORT, PROVEN_SPEC,
        REMEMBERED, REPLACED, REPLAYED, RESTART, RESTARTED_AT, RESTORE, RESTORING, RULES, SALT_KEY,
        SECRETS, SINCE, SOURCE, TEMPLATE, TOKEN_KEY, TOPIC_MADE_AT, TOPIC_MARK, UNWATCHED,
        USERNAME_KEY, USERS, USERS_KEY, WORKER, api_url, auth_secret, backup, backup_labels,
        certificate, certificate_secret, claim, client_service, config_map, connect,
        connect_config, connect_labels, connect_selector, dialled, disruption_budget,
        external_ordinal, external_service, headless_service, host, ingress, is_of_cluster,
        is_of_connect, is_worker, labels, network_policy, ordinal, ordinal_at, pod, publish,
        publish_labels, restore, restore_labels, selector, service_monitor, stateful_set,
        users_file, worker,
    };
}
mod operator_observe {
    use rivven_operator::observe::{
        BackupView, Cache, Caches, ClusterSight, ClusterView, ConnectSight, ConnectView, Halt,
        Kubelets, ObserveError, Observer, Reading, RecordedStatus, Refusals, RestoreView,
        TopicSight, TopicView, WorkerSecret, serves,
    };
}
mod operator_observe_acls {
    use rivven_operator::observe::acls::{GATHERED_FOR, is_accepted};
}
mod operator_observe_caches {
    use rivven_operator::observe::caches::{Cache, Caches, Progress, TopicNames};
}
mod operator_observe_caches_lean {
    use rivven_operator::observe::caches::lean::Lean;
}
mod operator_observe_caches_progress {
    use rivven_operator::observe::caches::progress::{Blind, Progress, Scope, place};
}
mod operator_observe_caches_shallow {
    use rivven_operator::observe::caches::shallow::{Each, Shallow};
}
mod operator_observe_compare {
    use rivven_operator::observe::compare::{
        APART, DESIRED_HASH, hash, is_behind, is_current, was_changed_by_others, was_written,
    };
}
mod operator_observe_kubelets {
    use rivven_operator::observe::kubelets::{EVERY, Kubelets, PORT};
}
mod operator_observe_memory {
    use rivven_operator::observe::memory::of;
}
mod operator_observe_moves {
    use rivven_operator::observe::moves::{parse, text};
}
mod operator_observe_ours {
    use rivven_operator::observe::ours::{APART, merged, remains, stamped};
}
mod operator_observe_packed {
    use rivven_operator::observe::packed::Packed;
}
mod operator_observe_pod {
    use rivven_operator::observe::pod::{
        APPLICATION, RESTARTED, REVISION, address, claim, facts, incarnation, stateful_set, time,
    };
}
mod operator_observe_retention {
    use rivven_operator::observe::retention::RetentionTarget;
}
mod operator_process_cli {
    use rivven_operator::process::cli::{
        BrokerAccess, Cli, Command, ExchangeArgs, LogFormat, Namespaces, ProbeArgs, RunArgs,
    };
}
mod operator_process_client {
    use rivven_operator::process::client::{SILENCE, connect};
}
mod operator_process_clusters {
    use rivven_operator::process::clusters::{ClusterFacts, PartitionCounts};
}
mod operator_process_health {
    use rivven_operator::process::health::{Health, Heartbeat};
}
mod operator_process_leader {
    use rivven_operator::process::leader::{Elector, End, Leadership, Rights, Timing, identity};
}
mod operator_process_lease {
    use rivven_operator::process::lease::{KubeLease, LeaseError, LeaseStore};
}
mod operator_process_logging {
    use rivven_operator::process::logging::init;
}
mod operator_process_metrics {
    use rivven_operator::process::metrics::{
        CONTENT_TYPE, Description, METRICS, Metrics, reference,
    };
}
mod operator_process_probe {
    use rivven_operator::process::probe::{ProbeError, probe};
}
mod operator_process_server {
    use rivven_operator::process::server::{bind, serve_health, serve_metrics};
}
mod operator_process_shutdown {
    use rivven_operator::process::shutdown::{DRAIN, GRACE, Stop, Stopper, enforce, pair};
}
mod operator_process_topics {
    use rivven_operator::process::topics::TopicFacts;
}
mod operator_process_untouched {
    use rivven_operator::process::untouched::untouched;
}
mod operator_render {
    use rivven_operator::render::{
        Generation, Input, Material, NOTES, admit_operator_of, cluster, cluster_of, operator_of,
        template,
    };
}
mod operator_render_acls {
    use rivven_operator::render::acls::{Rules, TOO_MANY, entries, file, found, found_beside};
}
mod operator_render_backup {
    use rivven_operator::render::backup::{Input, cron_job, job};
}
mod operator_render_connect {
    use rivven_operator::render::connect::{
        File, Input, files, noted, objects, secret_hash, source_hash,
    };
}
mod operator_render_connect_text {
    use rivven_operator::render::connect::text::{Node, escaped, file};
}
mod operator_render_connect_translate {
    use rivven_operator::render::connect::translate::{
        RELEASED_IMAGE, SecretData, Translated, check_source, lacking, sink, source, variable,
    };
}
mod operator_render_publish {
    use rivven_operator::render::publish::{job, what};
}
mod operator_render_restore {
    use rivven_operator::render::restore::{job, purpose, volume};
}

members!(rivven_operator::api::Allowed: has refused_of_cluster refused_of_connect);
members!(rivven_operator::api::RivvenBackupSpec: problems);
members!(rivven_operator::api::RivvenClusterSpec: requested release windows auto_expand exposure
    is_monitored users rules);
members!(rivven_operator::api::ClusterRef: target);
members!(rivven_operator::api::RivvenConnectSpec: problems unsupported);
members!(rivven_operator::api::InheritedMetadata: is_empty);
members!(rivven_operator::api::RivvenRestoreSpec: problems);
members!(rivven_operator::api::TlsSpec: secret);
members!(rivven_operator::api::RivvenTopic: topic_name requested);
members!(rivven_operator::broker::Brokers: new listing assume lag shown_lags worker progress
    bootstrap add_learner change_voters transfer_controller reassign elect_leader ask refusal aged
    delete_records left_over made_at logs weigh topics describe_topic create_topic
    create_replicated_topic grow_topic alter_topic delete_topic);
members!(rivven_operator::broker::Error: throttled category is_not_found is_already_exists
    is_not_leader is_refusal is_unauthorized is_logged_out took_no_effect breaks_session);
members!(rivven_operator::broker::Listing: now contains names state);
members!(rivven_operator::broker::Certificate: read problem);
members!(rivven_operator::broker::Token: new);
members!(rivven_operator::controllers::Context: new);
members!(rivven_operator::execute::Executor: backup_step cluster_step connect_step new noting
    restore_step delete_expired topic_step);
members!(rivven_operator::execute::StepError: is_refusal is_fault);
members!(rivven_operator::observe::Observer: backup cluster looks_again_in connect forget_secrets
    new trusting allowing living_in backing_up_by asking caches refusals brokers restore retention
    listed logs weighed aged enforcement note_retention forget_retention topic);
members!(rivven_operator::observe::Cache<Pod>: add get);
members!(rivven_operator::observe::Caches: synced);
members!(rivven_operator::observe::Refusals: note note_held forget note_topic note_written
    are_written_seen forget_written);
members!(rivven_operator::render::Generation: FIRST KILL_SAFE APART NEWEST all later is_first);
members!(rivven_operator::observe::caches::TopicNames: seen gone others about of);
members!(rivven_operator::observe::packed::Packed<RivvenTopic>: unpack outline at_least_outline);
members!(rivven_operator::process::cli::RunArgs: resync);
members!(rivven_operator::process::cli::Namespaces: is_all names contains);
members!(rivven_operator::process::clusters::ClusterFacts: of);
members!(rivven_operator::process::clusters::PartitionCounts: of);
members!(rivven_operator::process::health::Health: new stuck set_ready is_ready set_blind blind);
members!(rivven_operator::process::health::Heartbeat: beat finish);
members!(rivven_operator::process::leader::Leadership: always rights may_write wait_until_leader
    lost changed show);
members!(rivven_operator::process::leader::Elector<KubeLease>: new with_heartbeat);
members!(rivven_operator::process::lease::KubeLease: new);
members!(rivven_operator::process::metrics::Metrics: new reconciled failed forget backup cluster
    topic transition illegal_transition step broker_call set_leader encode);
members!(rivven_operator::process::shutdown::Stop: on_signals is_requested requested);
members!(rivven_operator::process::shutdown::Stopper: stop);
members!(rivven_operator::process::topics::TopicFacts: of);
members!(rivven_operator::render::connect::File: key);
members!(rivven_operator::observe::caches::progress::Progress: changes wake is_ready blind);
members!(rivven_operator::observe::caches::shallow::Shallow: metadata);
members!(rivven_operator::observe::caches::shallow::Each<()>: of);
members!(rivven_operator::render::connect::text::Node: at put overlay);
