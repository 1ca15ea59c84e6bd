//! Observes a connect. `rivven_fsm::connect::choice` says which spec and which settings are observed.

mod accepted;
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
pub(super) mod quota;
mod restart;
mod rollout;
mod scope;
mod secrets;
mod server_ids;
mod slots;
mod spec;
pub(super) mod tables;
mod topics;
mod transport;
mod unreadable;
mod validation;
mod view;
mod webhooks;
mod worker_tls;
mod workers;

use std::borrow::Cow;

use chrono::{DateTime, Utc};
use rivven_fsm::connect::choice::{Spec, check_and_choose};

use self::accepted::Accepted;
use self::answers::Answers;
use self::bundled::RequestedWorker;
use self::scope::Scope;
use self::spec::Draft;
use self::workers::cached_workers;
use crate::api::RivvenConnect;
use crate::k8s::key::ObjectKey;
use crate::observer::Observer;
pub use view::ConnectView;

pub(crate) async fn observe_connect(
    observer: &Observer,
    connect: &RivvenConnect,
    now: DateTime<Utc>,
) -> ConnectView {
    let key = ObjectKey::of(connect);
    let existing = &cached_workers(&observer.caches, key);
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
    let facts = &Box::pin(changes::facts(scope, connect, &requested)).await;
    let mut answers = Answers {
        scope,
        connect,
        facts,
        requested,
        accepted: None,
    };
    let choice = Box::pin(check_and_choose(facts, &mut answers)).await;

    answers.into_view(choice)
}

/// Returns the connect with the defaults that depend on what it already runs, which no schema can have.
fn with_defaults(scope: &Scope<'_>, connect: &RivvenConnect) -> Box<RivvenConnect> {
    let mut connect = Box::new(connect.clone());
    scope.accepted.complete_start_offsets(&mut connect.spec);
    scope.worker.complete_image(&mut connect.spec);
    scope.resolve_bundled(&mut connect.spec);
    connect
}
