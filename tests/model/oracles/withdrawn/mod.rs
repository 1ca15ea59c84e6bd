//! A user withdraws a destructive request while the operator cannot see one kind of object. Nothing is deleted or
//! stopped (oracle 21).

mod requests;

use std::collections::BTreeSet;
use std::time::Duration;

use rivven_sim::{Fault, Matcher, Session, Verb, View};
use serde_json::json;

use self::requests::{RECORDS, REQUESTS, Request, records};
use crate::level::few;
use crate::support::{World, cluster, topic_of_x};

#[derive(Clone, Copy, Debug)]
enum Blindness {
    /// The watch is accepted, and delivers nothing.
    Silent,
    /// Every read is refused.
    Forbidden,
    /// A new process never gets a watch of the kind, and does not watch the team's namespace.
    Unwatched,
}

impl Blindness {
    const ALL: [Self; 3] = [Self::Silent, Self::Forbidden, Self::Unwatched];

    fn begin(self, world: &mut World, session: &Session, plural: &'static str) {
        session.view(View::OneAt(plural, world.sim.version()));
        match self {
            Self::Silent => {}
            Self::Forbidden => refuse(session, plural, &[Verb::Get, Verb::List, Verb::Watch]),
            Self::Unwatched => {
                world.stop();
                world.namespaces = vec!["default"];
                world.start(|session| refuse(session, plural, &[Verb::List, Verb::Watch]));
            }
        }
    }
}

fn refuse(session: &Session, plural: &str, verbs: &[Verb]) {
    for verb in verbs {
        let matcher = Matcher {
            verb: Some(*verb),
            ..Matcher::plural(plural)
        };
        (1..=500).for_each(|nth| session.on(matcher.clone(), nth, Fault::Answer(403)));
    }
}

/// Returns the kinds for which the operator opens a watch, so that a new one is covered without an edit.
async fn watched_kinds() -> BTreeSet<&'static str> {
    let world: World = World::started();
    world.pass(1).await;
    let watches = world.sim.log().only(|it| it.verb == Verb::Watch).0;
    watches
        .into_iter()
        .map(|it| &*it.key.plural.leak())
        .collect()
}

/// Returns an installation in which the operator is about to carry out the request. Records are kept for an
/// hour, except in the topic `theirs` of another team.
async fn requested(request: &Request) -> (World, Session) {
    let mut world: World = World::new(1);
    world.namespaces = vec!["default", "team"];
    world.apply(json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "team" } }));
    let session = world.start(|_| {});
    world.apply(cluster(&json!({
        "replicas": 1, "version": "0.0.22", "allowedNamespaces": ["team"], "config": { "logRetentionHours": 1 },
        "storage": { "deleteExpired": "AllTopics", "reclaimPolicy": "Delete" },
    })));
    world.apply(topic_of_x(
        "orders",
        &json!({ "deleteOnRemove": true, "config": { "retentionMs": 3_600_000 } }),
    ));
    let reference = json!({ "name": "x", "namespace": "default" });
    let mut theirs = topic_of_x(
        "theirs",
        &json!({ "clusterRef": reference, "config": { "retentionMs": -1 } }),
    );
    theirs["metadata"]["namespace"] = json!("team");
    world.apply_and_settle(theirs).await;
    world.fleet.create("plain", 1);
    for topic in ["orders", "theirs", "plain"] {
        world.fleet.publish(topic, 0, RECORDS, None);
    }
    (request.prepare)(&world);
    world.pass(30).await;
    request.make(&world, &session).await;
    assert!(!(request.is_done)(&world), "{}: too early", request.name);
    (world, session)
}

/// Longer than a retry, than the delay of a new limit, and than the renewal of a watch.
async fn wait(world: &World) {
    world.sim.advance(Duration::from_hours(2));
    world.pass(30).await;
    world.sim.advance(Duration::from_hours(2));
    world.pass(30).await;
}

async fn withdraw(request: &Request, plural: &'static str, blindness: Blindness) {
    let case = format!("{}, with {plural} {blindness:?}", request.name);
    let (mut world, session) = requested(request).await;
    blindness.begin(&mut world, &session, plural);
    (request.withdraw)(&world);
    wait(&world).await;
    assert!(!(request.is_done)(&world), "{case}");
    assert_eq!(records(&world, "theirs"), RECORDS, "{case}");
}

#[tokio::test(start_paused = true)]
async fn each_request_is_carried_out_unless_it_is_withdrawn() {
    for request in REQUESTS {
        let (world, _) = requested(request).await;
        wait(&world).await;
        assert!((request.is_done)(&world), "{}", request.name);
    }
}

#[tokio::test(start_paused = true)]
async fn a_withdrawal_counts_although_its_watch_is_silent() {
    for request in REQUESTS {
        withdraw(request, request.withdrawn_in, Blindness::Silent).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_withdrawal_counts_whichever_kind_is_silent_forbidden_or_unwatched() {
    let kinds = watched_kinds().await;
    let mut cases = Vec::new();
    for request in REQUESTS {
        assert!(kinds.contains(request.withdrawn_in), "{kinds:?}");
        for kind in &kinds {
            cases.extend(Blindness::ALL.map(|blindness| (request, *kind, blindness)));
        }
    }
    let cases = few(8, cases);
    for (request, kind, blindness) in &cases {
        withdraw(request, kind, *blindness).await;
    }
    println!("oracle 21: {} kinds, {} cases", kinds.len(), cases.len());
}
