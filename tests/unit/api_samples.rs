//! Each sample parses into its type without losing a field.

use std::collections::BTreeMap;
use std::path::Path;

use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use rivven_operator::api::{
    RivvenBackup, RivvenCluster, RivvenConnect, RivvenRestore, RivvenTopic, RivvenUser, quantity,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::documents::manifests;

/// Returns the YAML documents of every sample, each with its file name.
fn samples() -> Vec<(String, Value)> {
    let mut all = Vec::new();
    for entry in
        std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/samples")).unwrap()
    {
        let path = entry.unwrap().path();
        if path
            .extension()
            .is_some_and(|extension| extension == "yaml")
        {
            let documents: Vec<Value> =
                serde_saphyr::from_multiple(&std::fs::read_to_string(&path).unwrap()).unwrap();
            let file = path.file_name().unwrap().to_str().unwrap().to_owned();
            all.extend(
                documents
                    .into_iter()
                    // The long suite `cluster` gives these to cert-manager.
                    .filter(|document| document["apiVersion"] != "cert-manager.io/v1")
                    .map(|document| (file.clone(), document)),
            );
        }
    }
    all.sort_by(|a, b| a.0.cmp(&b.0));
    all
}

/// Parses the object into its type, and serializes it again.
fn through_the_type(object: &Value) -> Result<Value, String> {
    match object["kind"].as_str() {
        Some("RivvenBackup") => again::<RivvenBackup>(object),
        Some("RivvenCluster") => again::<RivvenCluster>(object),
        Some("RivvenConnect") => again::<RivvenConnect>(object),
        Some("RivvenRestore") => again::<RivvenRestore>(object),
        Some("RivvenUser") => again::<RivvenUser>(object),
        Some("RivvenTopic") => again::<RivvenTopic>(object),
        Some("HorizontalPodAutoscaler") => again::<HorizontalPodAutoscaler>(object),
        Some("PersistentVolumeClaim") => again::<PersistentVolumeClaim>(object),
        kind => Err(format!("no such kind: {kind:?}")),
    }
}

fn again<T: DeserializeOwned + Serialize>(object: &Value) -> Result<Value, String> {
    serde_json::from_str::<T>(&object.to_string())
        .and_then(serde_json::to_value)
        .map_err(|error| error.to_string())
}

/// Returns the paths at which `whole` lacks a value of `part`, or has a different one.
fn lost(part: &Value, whole: &Value, at: &str) -> Vec<String> {
    match (part, whole) {
        (Value::Object(part), Value::Object(whole)) => part
            .iter()
            .flat_map(|(key, value)| {
                let at = format!("{at}.{key}");
                // A type may omit a field that is false.
                match whole.get(key) {
                    Some(other) => lost(value, other, &at),
                    None if *value == Value::Bool(false) => Vec::new(),
                    None => vec![format!("{at} is gone")],
                }
            })
            .collect(),
        (Value::Array(part), Value::Array(whole)) if part.len() == whole.len() => part
            .iter()
            .zip(whole)
            .enumerate()
            .flat_map(|(index, (part, whole))| lost(part, whole, &format!("{at}[{index}]")))
            .collect(),
        _ if part == whole => Vec::new(),
        // A quota keeps the number of bytes that a quantity stands for.
        (Value::String(quantity), Value::Number(number))
            if quantity::bytes(quantity) == number.as_u64() =>
        {
            Vec::new()
        }
        _ => vec![format!("{at} was {part} and is {whole}")],
    }
}

#[test]
fn every_sample_round_trips_through_its_type() {
    let mut kinds: BTreeMap<String, usize> = BTreeMap::new();
    for (file, object) in samples() {
        let again = through_the_type(&object).unwrap_or_else(|problem| panic!("{file}: {problem}"));
        assert_eq!(lost(&object, &again, ""), Vec::<String>::new(), "{file}");
        // A second round trip changes nothing.
        assert_eq!(through_the_type(&again).unwrap(), again, "{file}");
        *kinds
            .entry(object["kind"].as_str().unwrap().to_owned())
            .or_default() += 1;
    }
    println!("samples: {kinds:?}");
    assert!(
        kinds["RivvenCluster"] >= 3 && kinds["RivvenConnect"] >= 3 && kinds["RivvenTopic"] >= 2,
        "{kinds:?}"
    );
}

#[test]
fn the_round_trip_check_detects_missing_and_changed_fields() {
    let part = serde_json::json!({ "a": { "b": [1, { "c": 2 }] }, "d": 1 });
    let whole = serde_json::json!({ "a": { "b": [1, { "e": 2 }] }, "d": 2 });
    assert_eq!(
        lost(&part, &whole, ""),
        [".a.b[1].c is gone", ".d was 1 and is 2"]
    );
}

#[test]
fn the_samples_parse_to_the_expected_values() {
    let find = |name: &str| {
        samples()
            .into_iter()
            .find(|(file, _)| file == name)
            .unwrap()
            .1
    };
    let cluster: RivvenCluster = serde_json::from_value(find("readme-cluster.yaml")).unwrap();
    let requested = cluster.spec.requested("production");
    assert_eq!(
        (requested.replicas, requested.tls, requested.storage_bytes),
        (3, true, 100 << 30)
    );
    assert_eq!(
        (requested.problems, requested.unsupported),
        (Vec::new(), Vec::new())
    );
    assert_eq!(
        cluster.spec.tls.cert_secret_name.as_deref(),
        Some("rivven-tls")
    );

    let alone: RivvenCluster = serde_json::from_value(find("production.yaml")).unwrap();
    let requested = alone.spec.requested("events");
    assert_eq!(
        (requested.problems, requested.unsupported),
        (Vec::new(), Vec::new())
    );

    let connect: RivvenConnect = serde_json::from_value(find("kubernetes-connect.yaml")).unwrap();
    let cdc = connect.spec.sources[0].postgres_cdc.as_ref().unwrap();
    assert_eq!(cdc.tables[1].column_masks["email"], "***@***.***");
    assert_eq!(
        connect.spec.sinks[0].s3.as_ref().unwrap().bucket,
        "data-lake"
    );

    let custom: RivvenConnect = serde_json::from_value(find("custom-connector.yaml")).unwrap();
    assert_eq!(custom.spec.sources[0].config["nested"]["option"], true);

    let topic: RivvenTopic = serde_json::from_value(find("kubernetes-topic.yaml")).unwrap();
    let requested = topic.requested();
    assert_eq!(
        (
            requested.topic.as_str(),
            requested.partitions,
            requested.replication
        ),
        ("orders-events", 12, 3)
    );
    assert!(!topic.spec.acls.is_empty());
    assert_eq!(
        (
            requested.config["min.insync.replicas"].as_str(),
            requested.problems
        ),
        ("2", Vec::new())
    );
}

#[test]
fn the_autoscaled_sample_leaves_the_worker_count_to_the_autoscaler() {
    let sample: Vec<Value> = samples()
        .into_iter()
        .filter(|(file, _)| file == "autoscaled-connect.yaml")
        .map(|(_, object)| object)
        .collect();
    let [connect, autoscaler, ..] = &sample[..] else {
        panic!("{sample:?}")
    };
    let target = &autoscaler["spec"]["scaleTargetRef"];
    assert_eq!(
        (&target["apiVersion"], &target["kind"], &target["name"]),
        (
            &connect["apiVersion"],
            &connect["kind"],
            &connect["metadata"]["name"]
        )
    );
    assert_eq!(connect["spec"].get("replicas"), None);
    assert_eq!(
        autoscaler["spec"]["maxReplicas"],
        connect["spec"]["sources"].as_array().unwrap().len()
    );
}

#[test]
fn documented_examples_parse_without_losing_fields() {
    let mut shown = manifests::below(Path::new("docs"));
    shown.retain(|(_, object)| object["apiVersion"] == "rivven.io/v1alpha1");
    let mut kinds = std::collections::BTreeSet::new();
    for (page, object) in &shown {
        let page = page.display();
        let whole =
            through_the_type(object).unwrap_or_else(|why| panic!("{page}: {why}\n{object:#}"));
        let lost = lost(&object["spec"], &whole["spec"], "spec");
        assert!(lost.is_empty(), "{page}: {lost:?}");
        kinds.insert(object["kind"].to_string());
    }
    println!("shown by documents: {} objects of {kinds:?}", shown.len());
    assert_eq!(kinds.len(), rivven_fsm::Kind::ALL.len(), "{kinds:?}");
}
