//! Risky specs that earlier releases accepted still run, with a condition and a Warning Event.

use serde_json::json;

use crate::support::connects::CONNECTS;
use crate::support::{BACKUPS, EACH, backup, changed, condition, connect, one_of_each, status};

#[tokio::test(start_paused = true)]
async fn credentials_in_a_spec_are_reported_without_their_values() {
    let world = one_of_each().await;
    let config = json!({ "db": { "Password": "hunter2" }, "urls": ["amqp://a:hunter2@mq"], "token_file": "/t", "sort_key": "id", "tls": { "client_key": "hunter2" }, "pem": "-----BEGIN PRIVATE KEY-----" });
    world.apply(connect(&json!({ "sources": [{ "name": "a", "connector": "datagen", "topic": "t", "config": config }] })));
    world.settle().await.unwrap();
    let status = world.status(CONNECTS, "p");
    let message = condition(&status, "CredentialsProtected")["message"].to_string();
    assert!(
        message.contains("sources[a].config.db.Password") && message.contains("config.urls"),
        "{message}"
    );
    assert!(message.contains("config.tls.client_key") && message.contains("config.pem"));
    assert!(!message.contains("sort_key"));
    assert!(!message.contains("token_file") && !status.to_string().contains("hunter2"));
    assert_eq!(status["phase"], "Ready");
    assert_eq!(world.warnings("CredentialsInSpec"), 1);
}

#[tokio::test(start_paused = true)]
async fn an_archive_on_a_broker_volume_is_reported() {
    let world = one_of_each().await;
    world.apply(backup(
        &json!({ "destination": { "url": "file:///a", "claimName": "data-rivven-x-0" } }),
    ));
    world.settle().await.unwrap();
    let status = world.status(BACKUPS, "b");
    assert_eq!(
        condition(&status, "ArchiveSeparate")["reason"],
        "ArchiveOnBrokerVolume"
    );
}

#[tokio::test(start_paused = true)]
async fn source_ranges_follow_the_spec_and_foreign_ones_are_kept() {
    const FIELD: &str = "loadBalancerSourceRanges";
    let world = one_of_each().await;
    let after = async |access| {
        changed(&world, json!({ "externalAccess": access })).await;
        world.get("services", "rivven-x-0-ext")["spec"][FIELD].clone()
    };
    let ranges = json!(["203.0.113.0/24"]);
    assert_eq!(
        after(json!({ "type": "LoadBalancer", FIELD: ranges })).await,
        ranges
    );
    assert_eq!(after(json!({ FIELD: ["203.0.113.7"] })).await, ranges);
    assert_eq!(status(&world)["reason"], "InvalidSpec");
    let sloppy = ["203.0.113.7/24", "::ffff:192.0.2.0/120", "2001:DB8::1/32"];
    let canonical = json!(["203.0.113.0/24", "192.0.2.0/24", "2001:db8::/32"]);
    assert_eq!(after(json!({ FIELD: sloppy })).await, canonical);
    after(json!({ FIELD: ["010.0.0.0/8"] })).await;
    assert_eq!(status(&world)["reason"], "InvalidSpec");
    assert!(after(json!({ FIELD: null })).await.is_null());
    world.edit("services", "rivven-x-0-ext", |service| {
        service["spec"][FIELD] = ranges.clone();
    });
    assert_eq!(after(json!({ "annotations": { "a": "b" } })).await, ranges);
}

#[tokio::test(start_paused = true)]
async fn sinks_that_lose_records_on_the_released_worker_cause_a_warning() {
    let world = one_of_each().await;
    let sink = |(name, connector, start)| {
        json!({
            "name": name, "connector": connector, "startOffset": start, "topics": ["t"], "consumerGroup": name,
            "config": { "bucket": "b", "url": "http://receiver" },
        })
    };
    let sinks = [
        ("a", "s3", "earliest"),
        ("b", "gcs", "earliest"),
        ("c", "azure-blob", "earliest"),
        ("d", "http", "earliest"),
        ("e", "stdout", "latest"),
        ("f", "stdout", "earliest"),
    ]
    .map(sink);
    world.apply(connect(
        &json!({ "image": "ghcr.io/hupe1980/rivven-connect:0.0.22", "sinks": sinks }),
    ));
    world.settle().await.unwrap();
    let reported = || condition(&world.status(CONNECTS, "p"), "SinksReliable");
    let message = reported()["message"].to_string();
    println!("{message}");
    for named in ["sinks[a, b, c]: ", "sinks[d]: "] {
        assert!(message.contains(named), "{message}");
    }
    assert!(!message.contains("sinks[e"), "{message}");
    assert_eq!(world.warnings("SinkLosesRecords"), 1);
    assert_eq!(world.phase(CONNECTS, "p"), "Ready");
    world.apply(connect(
        &json!({ "image": "example.org/own-worker", "sinks": sinks }),
    ));
    world.settle().await.unwrap();
    assert!(reported().is_null());
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn disallowed_inherited_annotations_are_reported_on_every_resource_kind() {
        let mut world = one_of_each().await;
        let inherits = |resource: &str| {
            let crd = rivven_operator::api::crds()
                .into_iter()
                .find(|crd| crd.metadata.name.as_deref() == Some(resource));
            json!(crd).to_string().contains(r#""inheritedMetadata":"#)
        };
        let kinds: Vec<_> = EACH
            .into_iter()
            .filter(|(resource, _)| inherits(resource))
            .collect();
        assert_eq!(kinds.len(), 4);
        for (resource, name) in &kinds {
            world.edit(resource, name, |object| {
                object["spec"]["inheritedMetadata"] =
                    json!({ "annotations": { "cloud/role": "admin" } });
            });
        }
        world.settle().await.unwrap();
        world.stop();
        world.allowed.annotations.clear();
        world.start(|_| {});
        world.settle().await.unwrap();
        for (resource, name) in kinds {
            // The cluster keeps running with the spec in its StatefulSet's annotation.
            let kind = if resource == CONNECTS {
                "SpecAccepted"
            } else {
                "SpecAllowed"
            };
            let reported = condition(&world.status(resource, name), kind);
            assert_eq!(reported["reason"], "NotAllowedByInstallation", "{resource}");
            assert!(reported["message"].to_string().contains("cloud/role"));
        }
        assert_eq!(world.phase(BACKUPS, "b"), "Ready");
    }
}
