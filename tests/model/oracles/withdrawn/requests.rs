//! The destructive requests of a user, each with the edit that withdraws it.

use std::time::Duration;

use rivven_sim::{Behaviour, Fault, Matcher, Session, Verb};
use serde_json::{Value, json};

use crate::support::{CLAIMS, CLUSTERS, TOPICS, World, backup, change, connect, topic_of_x};

pub const RECORDS: u64 = 20;
const CLAIM: &str = "data-rivven-x-0";
const POD: &str = "rivven-x-0";

pub struct Request {
    pub name: &'static str,
    /// Adds what the request is about to the installation.
    pub prepare: fn(&World),
    ask: fn(&World),
    delay: Delay,
    pub withdraw: fn(&World),
    /// The kind that the withdrawal changes.
    pub withdrawn_in: &'static str,
    pub is_done: fn(&World) -> bool,
}

/// What gives the user the time to withdraw. A retry writes no status, which would detect a stale object.
enum Delay {
    /// The records have yet to expire.
    Retention,
    /// The first such requests to the API server fail: their verb, kind and subresource.
    FailedRequests(Verb, &'static str, &'static str),
}

impl Request {
    /// Returns between two attempts of the operator.
    pub async fn make(&self, world: &World, session: &Session) {
        const FAILURES: u64 = 4;
        let Delay::FailedRequests(verb, plural, subresource) = self.delay else {
            return;
        };
        let matcher = Matcher {
            verb: Some(verb),
            subresource: Some(subresource.to_owned()),
            ..Matcher::plural(plural)
        };
        (1..=FAILURES).for_each(|nth| session.on(matcher.clone(), nth, Fault::Answer(500)));
        (self.ask)(world);
        for _ in 0..300 {
            tokio::time::sleep(Duration::from_millis(200)).await;
            if world.log().only(|it| it.code == 500).0.len() as u64 == FAILURES {
                return;
            }
            world.sim.step();
        }
        panic!(
            "{}: no step has failed: {:#?}",
            self.name,
            world.log().writes().lines()
        );
    }
}

pub fn records(world: &World, topic: &str) -> u64 {
    let exists = world.fleet.topics().contains_key(topic);
    if exists {
        world.fleet.read(topic, 0).0.len() as u64
    } else {
        0
    }
}

/// Returns whether an object whose name begins like this was ever deleted.
fn was_deleted(world: &World, plural: &str, name: &str) -> bool {
    world.sim.history().iter().any(|change| {
        let is_deleted = |object: &Value| object["metadata"]["deletionTimestamp"].is_string();
        change.key.plural == plural
            && change.key.name.starts_with(name)
            && change.after.as_deref().is_none_or(is_deleted)
    })
}

const EXPIRY: Request = Request {
    name: "a longer retention",
    prepare: |_| {},
    ask: |_| {},
    delay: Delay::Retention,
    withdraw: |world| {
        world.change(
            "RivvenTopic",
            "orders",
            &json!({ "config": { "retentionMs": -1 } }),
        );
    },
    withdrawn_in: "rivventopics",
    is_done: |world| records(world, "orders") < RECORDS,
};

const RESTART: Request = Request {
    name: "a restart that is no longer requested",
    prepare: |_| {},
    ask: |world| world.annotate("pods", POD, "rivven.io/restart", Some("true")),
    delay: Delay::FailedRequests(Verb::Create, "pods", "eviction"),
    withdraw: |world| world.annotate("pods", POD, "rivven.io/restart", None),
    withdrawn_in: "pods",
    is_done: |world| was_deleted(world, "pods", POD),
};

const TOPIC_DELETION: Request = Request {
    name: "a topic that is kept after all",
    prepare: EXPIRY.withdraw,
    ask: |world| world.delete(TOPICS, "orders"),
    delay: Delay::FailedRequests(Verb::Get, "rivventopics", ""),
    withdraw: |world| {
        world.change("RivvenTopic", "orders", &json!({ "deleteOnRemove": false }));
    },
    withdrawn_in: "rivventopics",
    is_done: |world| !world.fleet.topics().contains_key("orders"),
};

fn pause(world: &World) {
    change(world, &json!({ "paused": true }));
}

fn expose(world: &World) {
    change(world, &json!({ "externalAccess": { "type": "NodePort" } }));
}

fn follow(world: &World) {
    world.fleet.report("follower", json!({ "error": "503" }));
    world.apply(backup(
        &json!({ "schedule": "0 3 1 7 *", "continuous": {} }),
    ));
}

fn run_source(world: &World) {
    world.apply(connect(&json!({ "replicas": 1, "sources": [{ "name": "a", "connector": "datagen", "topic": "t" }] })));
}

pub const REQUESTS: &[Request] = &[
    EXPIRY,
    Request {
        name: "a pause before records expire",
        withdraw: pause,
        withdrawn_in: "rivvenclusters",
        ..EXPIRY
    },
    Request {
        name: "retention that is turned off",
        withdraw: |world| change(world, &json!({ "storage": { "deleteExpired": "Never" } })),
        withdrawn_in: "rivvenclusters",
        ..EXPIRY
    },
    Request {
        name: "a new backup that has saved nothing",
        withdraw: follow,
        withdrawn_in: "rivvenbackups",
        ..EXPIRY
    },
    Request {
        name: "a new RivvenTopic for a topic that had none",
        withdraw: |world| {
            world.apply(topic_of_x(
                "plain",
                &json!({ "config": { "retentionMs": -1 } }),
            ));
        },
        is_done: |world| records(world, "plain") < RECORDS,
        ..EXPIRY
    },
    RESTART,
    Request {
        name: "a pause before a restart",
        withdraw: pause,
        withdrawn_in: "rivvenclusters",
        ..RESTART
    },
    Request {
        name: "a restart that would release a deleted claim",
        withdraw: |world| world.delete(CLAIMS, CLAIM),
        withdrawn_in: CLAIMS,
        ..RESTART
    },
    Request {
        name: "a stop that is taken back",
        ask: |world| change(world, &json!({ "stopped": true })),
        delay: Delay::FailedRequests(Verb::Patch, "statefulsets", ""),
        withdraw: |world| change(world, &json!({ "stopped": false })),
        withdrawn_in: "rivvenclusters",
        ..RESTART
    },
    Request {
        name: "a claim that is retained after all",
        prepare: |world| {
            world.delete(TOPICS, "orders");
            world
                .sim
                .delete(TOPICS, "team", "theirs", &json!({}))
                .unwrap();
        },
        ask: |world| world.delete(CLUSTERS, "x"),
        delay: Delay::FailedRequests(Verb::Delete, CLAIMS, ""),
        withdraw: |world| change(world, &json!({ "storage": { "reclaimPolicy": "Retain" } })),
        withdrawn_in: "rivvenclusters",
        is_done: |world| was_deleted(world, CLAIMS, CLAIM),
    },
    TOPIC_DELETION,
    Request {
        name: "a topic that another object takes over",
        withdraw: |world| world.apply(topic_of_x("successor", &json!({ "topicName": "orders" }))),
        ..TOPIC_DELETION
    },
    Request {
        name: "external access that is put back",
        prepare: expose,
        ask: |world| change(world, &json!({ "externalAccess": null })),
        delay: Delay::FailedRequests(Verb::Delete, "services", ""),
        withdraw: expose,
        withdrawn_in: "rivvenclusters",
        is_done: |world| was_deleted(world, "services", "rivven-x-0-ext"),
    },
    Request {
        name: "a schedule of backups that is put back",
        prepare: |world| {
            let saved = json!({ "point": "20200101T020000Z", "records": 5, "bytes": 7, "gaps": 0 });
            world.behave(move |pod| {
                (pod["spec"]["containers"][0]["args"][0] == "create")
                    .then(|| Behaviour::EndsWith(0, saved.to_string()))
            });
            follow(world);
        },
        ask: |world| {
            world.change(
                "RivvenBackup",
                "b",
                &json!({ "schedule": null, "continuous": null }),
            );
        },
        delay: Delay::FailedRequests(Verb::Delete, "cronjobs", ""),
        withdraw: follow,
        withdrawn_in: "rivvenbackups",
        is_done: |world| was_deleted(world, "cronjobs", "rivven-backup-b"),
    },
    Request {
        name: "workers that are no longer to stop",
        prepare: run_source,
        ask: |world| world.change("RivvenConnect", "p", &json!({ "replicas": 0 })),
        delay: Delay::FailedRequests(Verb::Delete, "deployments", ""),
        withdraw: run_source,
        withdrawn_in: "rivvenconnects",
        is_done: |world| was_deleted(world, "deployments", "rivven-connect-p"),
    },
];
