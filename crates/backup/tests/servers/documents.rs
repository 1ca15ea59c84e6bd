//! `docs/reference/rivven-backup.md`, done as it is written, but for the places.

use std::path::Path;

use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::Secret;
use rivven_test_support::manual;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tempfile::tempdir;

use crate::broker::Released;
use crate::bucket::Bucket;
use crate::made::{groups, records};

const MANUAL: &str = include_str!("../../../../docs/reference/rivven-backup.md");

/// What stands in the manual in this language, block by block.
fn blocks(language: &str) -> Vec<String> {
    manual::blocks(MANUAL, language)
}

/// The object of this kind, all of whose fields Kubernetes knows.
fn object<K: DeserializeOwned + Serialize>(kind: &str) -> Value {
    let blocks = blocks("yaml");
    let objects = blocks.iter().flat_map(|block| block.split("---\n"));
    let mut objects = objects.map(|text| serde_saphyr::from_str::<Value>(text).unwrap());
    let object = objects.find(|object| object["kind"] == kind).unwrap();
    let known: K = serde_json::from_value(object.clone()).unwrap();
    assert_eq!(serde_json::to_value(known).unwrap(), object);
    object
}

/// What the container in a pod template runs.
fn arguments(template: &Value) -> String {
    let container = &template["spec"]["containers"][0];
    assert_eq!(container["image"], "REGISTRY/rivven-operator:0.3.0");
    assert_eq!(container["command"][0], "/rivven-backup");
    "rivven-backup ".to_owned() + &joined(&container["args"])
}

fn joined(words: &Value) -> String {
    let words = words.as_array().unwrap().iter();
    let words: Vec<_> = words.map(|word| word.as_str().unwrap()).collect();
    words.join(" ")
}

/// Runs commands in a shell that has the variables of the Secret.
async fn shell(commands: &str, bucket: &Bucket, places: &[(&str, &str)]) -> String {
    let commands = places
        .iter()
        .fold(commands.replace("BUCKET", "backups"), |text, (from, to)| {
            text.replace(from, to)
        });
    let outcome = crate::cli::shell(&commands, Path::new("."), bucket.variables()).await;
    outcome.unwrap_or_else(|printed| panic!("{commands}\n{printed}"))
}

#[tokio::test]
async fn the_manual_works_as_it_is_written() {
    let secret = object::<Secret>("Secret");
    let bucket = Bucket::start().await;
    for name in secret["stringData"].as_object().unwrap().keys() {
        assert!(
            bucket.variables().iter().any(|(known, _)| known == name),
            "{name}"
        );
    }

    let topics = [("orders", vec![records(0..300), records(0..20)])];
    let broker = Released::with_groups(&topics, groups(&[("billing", "orders", 0, 120)])).await;
    let places = [("rivven-orders:9292", broker.address.as_str())];

    let nightly = object::<CronJob>("CronJob");
    let nightly = arguments(&nightly["spec"]["jobTemplate"]["spec"]["template"]);
    let printed = shell(&nightly, &bucket, &places).await;
    assert!(
        printed.contains("320 records, 320 of them new"),
        "{printed}"
    );
    let printed = shell(&nightly, &bucket, &places).await;
    assert!(printed.contains("320 records, 0 of them new"), "{printed}");
    let mut blocks_of_yaml = blocks("yaml").into_iter();
    let other = blocks_of_yaml.find(|text| text.starts_with("command: "));
    let other = joined(&serde_saphyr::from_str::<Value>(&other.unwrap()).unwrap()["command"]);
    let printed = shell(other.trim_start_matches('/'), &bucket, &places).await;
    assert!(
        printed.contains("320 records, 320 of them new"),
        "{printed}"
    );

    let commands = blocks("bash");
    let mut commands = commands
        .iter()
        .filter(|text| text.starts_with("rivven-backup"));
    let printed = shell(commands.next().unwrap(), &bucket, &places).await;
    assert!(printed.contains("all as they were written"), "{printed}");
    assert!(
        printed.contains("2 restore points kept, 0 deleted"),
        "{printed}"
    );

    let data = tempdir().unwrap();
    let volume = [("/data", data.path().to_str().unwrap())];
    let printed = shell(commands.next().unwrap(), &bucket, &volume).await;
    assert!(printed.contains("holds 320 records"), "{printed}");
    let second = Released::start(data).await;
    assert!(second.everything().await == broker.everything().await);

    let restore = commands.next().unwrap();
    let places = [("rivven-orders.default.svc:9292", second.address.as_str())];
    let printed = shell(restore, &bucket, &places).await;
    assert!(
        printed.contains("320 records would be written"),
        "{printed}"
    );
    shell(&restore.replace("--dry-run", ""), &bucket, &places).await;
    let there = second.everything().await;
    assert_eq!(there[&("restored.orders".to_owned(), 0)].1.len(), 300);
    assert_eq!(commands.next(), None, "all commands were run");
}

#[tokio::test]
async fn the_manual_follows_rebuilds_and_compares() {
    let (bucket, broker) = (Bucket::start().await, crate::cli::shop().await);
    let data = tempdir().unwrap();
    let [follow, rebuild, compare] = blocks("sh").try_into().unwrap();
    let live = ("rivven-orders:9292", broker.address.as_str());
    let wait =
        "until rivven-backup verify --source s3://BUCKET/orders; do kill -0 $!; sleep 0.1; done";
    let follow = format!("{} & {wait}; kill $!; wait $!", follow.trim());
    shell(&follow, &bucket, &[live]).await;
    let volume = [("/data", data.path().to_str().unwrap())];
    shell(&rebuild, &bucket, &volume).await;
    let copy = Released::start(data).await;
    let places = [live, ("rivven-copy:9292", &copy.address)];
    let printed = shell(&compare, &bucket, &places).await;
    assert!(
        printed.contains("5 records in 2 topics are equal"),
        "{printed}"
    );
}
