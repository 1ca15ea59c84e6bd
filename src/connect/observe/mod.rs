//! Observes a connect: first its requested spec, and the last accepted one if that must stay in force.

mod accepted;
mod admission;
mod advice;
mod bundled;
mod certificate;
mod connectors;
mod desired;
mod drain;
mod groups;
mod issuer;
mod leftovers;
mod login;
mod matching;
mod objects;
mod rollout;
mod scope;
mod secrets;
mod server_ids;
mod slots;
mod spec;
mod stops;
pub(super) mod tables;
mod topics;
mod transport;
mod validation;
mod view;
mod webhooks;
mod worker_tls;
mod workers;

use chrono::{DateTime, Utc};
use kube::ResourceExt;
use rivven_fsm::connect::{Hold, Object, RequestedConnector};
use rivven_fsm::topic::Cluster;

use self::accepted::Accepted;
use self::scope::{Mode, Scope};
use self::spec::observe_spec;
use self::view::{sink_id, source_id};
use self::workers::cached_workers;
use crate::annotations::{self, Annotations};
use crate::api::{RivvenConnect, RivvenConnectSpec};
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::observer::Observer;
use crate::shared::cluster_ref::resolve_cluster;
pub use view::ConnectView;
pub use view::WorkerSecret;

pub(crate) async fn observe_connect(
    observer: &Observer,
    connect: &RivvenConnect,
    now: DateTime<Utc>,
) -> Result<ConnectView, ObserveError> {
    let key = ObjectKey::of(connect);
    let existing = &cached_workers(&observer.caches, key);
    let accepted = &Accepted::read(observer, connect, existing).await?;
    let must_stop = &stops::must_stop(observer, connect, accepted, existing).await;
    let scope = Scope {
        observer,
        now,
        mode: Mode::Requested,
        existing,
        accepted,
        must_stop,
    };
    let requested = Box::pin(observe_spec(&scope, connect)).await?;
    match &accepted.spec {
        Some(accepted) => Box::pin(unless_held(scope, connect, accepted, requested)).await,
        None => Ok(requested),
    }
}

/// Returns the `requested` view, or that of the `accepted` spec with the reason why it stays in force.
async fn unless_held(
    mut scope: Scope<'_>,
    connect: &RivvenConnect,
    accepted: &RivvenConnectSpec,
    requested: ConnectView,
) -> Result<ConnectView, ObserveError> {
    let (namespace, previous) = (ObjectKey::of(connect).namespace, &accepted.cluster_ref);
    // A deleted cluster has no records left to deliver.
    let moves = previous.target(namespace) != connect.spec.cluster_ref.target(namespace)
        && resolve_cluster(&scope.observer.caches, namespace, previous) != Cluster::Missing;
    let (observed, findings) = (&requested.observation, &requested.findings);
    let mut hold = Hold::of_spec(observed).or_else(|| {
        if moves {
            Hold::of_target(observed, &findings.edit, &findings.rollout)
        } else {
            Hold::of_tls(&findings.rollout).filter(|_| connect.spec.tls != accepted.tls)
        }
    });
    let generation = connect.metadata.generation.unwrap_or_default();
    let is_confirmed = connect.annotations().load(annotations::CONFIRM_MOVE) == Some(generation);
    scope.mode = match hold {
        Some(_) => Mode::Held,
        None if moves && !is_confirmed => Mode::Draining,
        None => return Ok(requested),
    };
    let mut view = Box::pin(observe_spec(&scope, &held(&scope, connect, accepted))).await?;
    if hold.is_none() {
        let obstacle = drain::obstacle(&scope, &view).await;
        let cost = if view.slots.is_empty() {
            ""
        } else {
            "; meanwhile their replication slots fill the database's disk"
        };
        hold = obstacle.map(|why| Hold::Draining {
            why: why + cost,
            generation,
        });
    }
    // Without a move, an accepted spec that is refused too adds nothing.
    if hold.is_none() || (!moves && Hold::of_spec(&view.observation).is_some()) {
        return Ok(requested);
    }
    view.findings.edit.hold = hold;
    add_requested(&mut view, requested, moves);
    Ok(view)
}

/// Returns the connect with its accepted spec, and with the stops that need no valid one.
fn held(
    scope: &Scope<'_>,
    connect: &RivvenConnect,
    accepted: &RivvenConnectSpec,
) -> Box<RivvenConnect> {
    let mut spec = accepted.clone();
    spec.paused = connect.spec.paused;
    if connect.spec.replicas == 0 || accepted.replicas == 0 {
        spec.replicas = connect.spec.replicas;
    }
    spec.sources
        .retain(|it| !scope.must_stop.contains(&source_id(it)));
    spec.sinks
        .retain(|it| !scope.must_stop.contains(&sink_id(it)));
    Box::new(RivvenConnect {
        spec,
        ..connect.clone()
    })
}

/// Adds to the view of the accepted spec the connectors that wait for the requested one, and its checks.
fn add_requested(view: &mut ConnectView, mut requested: ConnectView, moves: bool) {
    let connectors = &mut view.observation.requested.connectors;
    for connector in requested.observation.requested.connectors {
        if connectors.iter().all(|it| it.id != connector.id) {
            connectors.push(RequestedConnector {
                refusal: None,
                ..connector
            });
        }
    }
    let certificate = requested.findings.rollout.certificate;
    if certificate.as_ref().is_some_and(|it| it.problem.is_some()) {
        view.findings.rollout.certificate = certificate;
    }
    view.findings.edit.job = requested.findings.edit.job;
    view.validation_job = requested.validation_job;
    if moves {
        view.findings.rollout.job = requested.findings.rollout.job;
        view.desired
            .extend(requested.desired.remove_entry(&Object::CheckJob));
        view.live
            .extend(requested.live.remove_entry(&Object::CheckJob));
    }
}
