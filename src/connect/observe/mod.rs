//! Observes a connect. `rivven_fsm::connect::choice` says which spec and which settings are observed.

pub(crate) mod accepted;
mod admission;
mod advice;
mod answers;
mod bundled;
mod certificate;
mod changes;
mod connection;
mod connectors;
mod desired;
mod drain;
mod groups;
mod issuer;
mod leftovers;
mod login;
mod matching;
mod objects;
mod quota;
mod restart;
pub(crate) mod rollout;
mod scope;
mod secrets;
mod server_ids;
mod slots;
mod spec;
mod table_sinks;
mod tables;
mod topics;
mod transport;
mod unreadable;
mod validation;
mod view;
mod warnings;
mod webhooks;
mod worker_tls;
mod workers;

use std::borrow::Cow;
use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use kube::ResourceExt;
use rivven_fsm::connect::choice::{Choice, Spec, check_and_choose};
use rivven_fsm::connect::{Connector, LastError, Observation};
use rivven_fsm::facts::Jobs;
use rivven_fsm::reconcile::Meta;

use self::accepted::Accepted;
use self::answers::Answers;
use self::bundled::RequestedWorker;
use self::scope::Scope;
use self::spec::{Draft, SpecView};
use self::view::sink_id;
use self::workers::Existing;
use crate::api::RivvenConnect;
use crate::broker::Brokers;
use crate::k8s::caches::Caches;
use crate::k8s::jobs::{jobs_of, observe_jobs};
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::has_finalizer;
use crate::k8s::pod;
use crate::names;
use crate::observer::Observer;
use crate::reconcile::{Context, Reconciler};
use crate::shared::access::logins;
use crate::shared::brokers::newest_broker;
use crate::shared::packs;
pub(super) use view::ConnectView;

pub(super) async fn observe(ctx: &Context, connect: &RivvenConnect, meta: Meta) -> ConnectView {
    let (observer, key) = (&ctx.observer, ObjectKey::of(connect));
    let (choice, chosen) = Box::pin(choose(observer, connect, meta.now)).await;
    let (caches, in_force) = (&observer.caches, &*chosen.rendered.in_force);
    let lags = sink_lags(&observer.brokers, &chosen).await;
    let login = logins::confirmation(ctx, connect, in_force.cluster()).await;
    let last_errors = chosen.reports.stats.iter().map(|(id, stats)| {
        let error = LastError {
            at: stats.last_error_at.map(|at| ctx.now() - at.elapsed()),
            has_other_cause: stats.changes_missing,
        };
        (id.clone(), error)
    });
    let observation = Observation {
        meta,
        created: connect.metadata.creation_timestamp.as_ref().map(pod::time),
        deletion: connect.metadata.deletion_timestamp.as_ref().map(pod::time),
        finalizer: has_finalizer(connect),
        paused: connect.spec.paused,
        login,
        jobs: worker_jobs(caches, key),
        newest_broker: newest_broker(caches, in_force.target()),
        last_errors: last_errors.collect(),
        has_unrecorded_packs: packs::missing_record(caches, in_force).is_some(),
        may_read_slot: !chosen.reports.slots.is_empty(),
        warnings: warnings::observe(observer, connect, &chosen),
        edit: choice.into_edit(chosen.validation.job),
        spec: chosen.observed,
    };
    ConnectView {
        observation,
        addresses: webhooks::addresses(in_force, &observer.settings.domain),
        rendered: chosen.rendered,
        admin: chosen.admin,
        reports: chosen.reports,
        validation_job: chosen.validation.desired,
        lags,
    }
}

/// Returns what is in force, and the view of that spec.
async fn choose(
    observer: &Observer,
    connect: &RivvenConnect,
    now: DateTime<Utc>,
) -> (Choice, Box<SpecView>) {
    let key = ObjectKey::of(connect);
    let existing = &Existing::cached(&observer.caches, key);
    let mut accepted = Accepted::cached(&observer.caches, connect, existing);
    let failure = accepted.read_secrets(&observer.reader, key).await.err();
    accepted.unreadable = failure.as_ref().map(unreadable::describe);
    let worker = &RequestedWorker::of(observer, connect, existing, &accepted);
    let scope = Scope {
        observer,
        now,
        existing,
        accepted: &accepted,
        worker,
    };
    let connect = &*with_defaults(&scope, connect);

    let requested = Box::pin(Draft::begin(scope, Cow::Borrowed(connect), Spec::Requested)).await;
    let inputs = &Box::pin(changes::inputs(scope, connect, &requested)).await;
    let mut answers = Answers {
        scope,
        connect,
        inputs,
        draft: requested,
        requested: None,
        accepted: None,
    };
    let choice = Box::pin(check_and_choose(inputs, &mut answers)).await;
    let chosen = answers.into_view(&choice);
    (choice, chosen)
}

/// Returns the connect with the defaults that depend on what it already runs, which no schema can have.
fn with_defaults(scope: &Scope<'_>, connect: &RivvenConnect) -> Box<RivvenConnect> {
    let mut connect = Box::new(connect.clone());
    scope.accepted.complete_start_offsets(&mut connect.spec);
    scope.worker.complete_image(&mut connect.spec);
    scope.resolve_bundled(&mut connect.spec);
    connect
}

fn worker_jobs(caches: &Caches, connect: ObjectKey<'_>) -> Jobs {
    let mut jobs = jobs_of(caches, connect.namespace, connect.uid);
    jobs.retain(|it| it.labels().contains_key(names::WORKER));
    // Without its Job, a source that has completed would run again.
    observe_jobs(caches, &jobs, |_| true)
}

/// Returns the consumer lag of each running sink.
async fn sink_lags(brokers: &Brokers, view: &SpecView) -> BTreeMap<Connector, u64> {
    let mut lags = BTreeMap::new();
    let Some((address, container_id)) = &view.admin.broker else {
        return lags;
    };
    let running = view.observed.running_connectors();
    for sink in &view.rendered.in_force.spec.sinks {
        let id = sink_id(sink);
        if running.contains(&id)
            && let Some(topics) = view.rendered.reads.get(&id)
            && let Some(lag) = brokers
                .lag(address, container_id, &sink.consumer_group, topics)
                .await
        {
            lags.insert(id, lag);
        }
    }
    lags
}
