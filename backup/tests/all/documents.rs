//! `docs/rivven-backup.md`, done as it is written, but for the places.

use std::fmt::Write;
use std::path::Path;
use std::process::Output;

use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::Secret;
use rivven_backup::point::Groups;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tempfile::tempdir;
use tokio::process::Command;

use crate::broker::Released;
use crate::bucket::Bucket;
use crate::made::{archive, records};
use crate::released::start_on;

const MANUAL: &str = include_str!("../../../docs/rivven-backup.md");
const PROGRAM: &str = env!("CARGO_BIN_EXE_rivven-backup");

/// What stands in the manual in this language, block by block.
fn blocks(language: &str) -> Vec<String> {
    let mut blocks = Vec::new();
    let mut lines = MANUAL.lines();
    while let Some(line) = lines.next() {
        let Some((margin, _)) = line.split_once(&format!("```{language}")) else {
            continue;
        };
        let block = lines
            .by_ref()
            .take_while(|line| !line.trim_start().starts_with("```"));
        blocks.push(block.fold(String::new(), |mut text, line| {
            writeln!(text, "{}", line.strip_prefix(margin).unwrap_or(line)).unwrap();
            text
        }));
    }
    blocks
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
    assert_eq!(container["image"], "REGISTRY/rivven-operator:0.1.0");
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
    let folder = Path::new(PROGRAM).parent().unwrap().to_str().unwrap();
    let Output {
        status,
        stdout,
        stderr,
    } = Command::new("sh")
        .args(["-euc", &commands])
        .env_clear()
        .envs(bucket.variables())
        .env("PATH", format!("{folder}:/usr/bin:/bin"))
        .output()
        .await
        .unwrap();
    let said = String::from_utf8([stdout, stderr].concat()).unwrap();
    assert!(status.success(), "{commands}\n{said}");
    said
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

    let folder = tempdir().unwrap();
    let committed = Groups::from([(
        "billing".to_owned(),
        [("orders".to_owned(), [(0, 120)].into())].into(),
    )]);
    let topics = [("orders", vec![records(0..300), records(0..20)])];
    let made = archive(folder.path(), &topics, committed, 100).await;
    let broker = start_on(&made).await;
    let places = [("rivven-orders:9292", broker.address.as_str())];

    let nightly = object::<CronJob>("CronJob");
    let nightly = arguments(&nightly["spec"]["jobTemplate"]["spec"]["template"]);
    let said = shell(&nightly, &bucket, &places).await;
    assert!(said.contains("320 records, 320 of them new"), "{said}");
    let said = shell(&nightly, &bucket, &places).await;
    assert!(said.contains("320 records, 0 of them new"), "{said}");
    let mut blocks_of_yaml = blocks("yaml").into_iter();
    let other = blocks_of_yaml.find(|text| text.starts_with("command: "));
    let other = joined(&serde_saphyr::from_str::<Value>(&other.unwrap()).unwrap()["command"]);
    let said = shell(other.trim_start_matches('/'), &bucket, &places).await;
    assert!(said.contains("320 records, 320 of them new"), "{said}");

    let commands = blocks("bash");
    let mut commands = commands
        .iter()
        .filter(|text| text.starts_with("rivven-backup"));
    let said = shell(commands.next().unwrap(), &bucket, &places).await;
    assert!(said.contains("all as they were written"), "{said}");
    assert!(said.contains("2 restore points kept, 0 deleted"), "{said}");

    let data = tempdir().unwrap();
    let volume = [("/data", data.path().to_str().unwrap())];
    let said = shell(commands.next().unwrap(), &bucket, &volume).await;
    assert!(said.contains("holds 320 records"), "{said}");
    let second = Released::start(data).await;
    assert!(second.everything().await == broker.everything().await);

    let restore = commands.next().unwrap();
    let places = [("rivven-orders.default.svc:9292", second.address.as_str())];
    let said = shell(restore, &bucket, &places).await;
    assert!(said.contains("320 records would be written"), "{said}");
    shell(&restore.replace("--dry-run", ""), &bucket, &places).await;
    let there = second.everything().await;
    assert_eq!(there[&("orders-restored".to_owned(), 0)].1.len(), 300);
    assert_eq!(commands.next(), None, "all commands were run");
}

#[tokio::test]
async fn the_manual_follows_rebuilds_and_compares() {
    let (bucket, broker, data) = (
        Bucket::start().await,
        crate::cli::shop().await,
        tempdir().unwrap(),
    );
    let [follow, rebuild, compare] = blocks("sh").try_into().unwrap();
    let live = ("rivven-orders:9292", broker.address.as_str());
    let wait =
        "until rivven-backup verify --source s3://BUCKET/orders; do kill -0 $!; sleep 0.1; done";
    shell(
        &format!("{} & {wait}; kill $!; wait $!", follow.trim()),
        &bucket,
        &[live],
    )
    .await;
    shell(
        &rebuild,
        &bucket,
        &[("/data", data.path().to_str().unwrap())],
    )
    .await;
    let copy = Released::start(data).await;
    let said = shell(
        &compare,
        &bucket,
        &[live, ("rivven-copy:9292", &copy.address)],
    )
    .await;
    assert!(said.contains("5 records in 2 topics are equal"), "{said}");
}
