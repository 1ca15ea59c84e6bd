//! Generated specs: the API server and the operator agree on them, and Kubernetes accepts the
//! rendered objects.

#[path = "../../../../../testkit/specs/mod.rs"]
pub(crate) mod generate;

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use rivven_operator::api::{RivvenCluster, RivvenConnect, RivvenTopic};
use rivven_operator::broker::capabilities;
use rivven_operator::cluster::render;
use serde_json::{Value, json};

use super::{Place, object};

/// Generates values from a proptest strategy, the same values in every run.
fn values(strategy: &BoxedStrategy<Value>, count: usize) -> Vec<Value> {
    let mut runner = TestRunner::new_with_rng(
        Config::default(),
        TestRng::deterministic_rng(RngAlgorithm::ChaCha),
    );
    (0..count)
        .map(|_| strategy.new_tree(&mut runner).unwrap().current())
        .collect()
}

/// Fields that only the operator can validate.
const TOLD_BY_OPERATOR: [&str; 16] = [
    "storage.size",
    "metrics.port",
    "metrics.serviceMonitorLabels",
    "inheritedMetadata",
    "podLabels",
    "podAnnotations",
    "externalAccess.annotations",
    "ingress.annotations",
    "nodeSelector",
    "env",
    "resources",
    "tolerations",
    "topologySpreadConstraints",
    // The topic's name defaults to the object's name.
    "topicName",
    "annotation",
    "metadata.name",
];

#[tokio::test]
async fn api_server_and_operator_agree_on_generated_topics() {
    let place = Place::new("topics").await;
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    let mut failed = Vec::new();
    let specs = generate::topic_object()
        .prop_map(|topic| topic["spec"].clone())
        .boxed();
    for mut spec in values(&generate::few(specs, 3), 300) {
        if spec.is_object() {
            spec["clusterRef"] = json!({ "name": "a" });
        }
        let sent = object("RivvenTopic", &spec);
        let problems = serde_json::from_value::<RivvenTopic>(sent.clone())
            .map(|topic| topic.requested().problems);
        match (place.create(&sent).await, problems) {
            (Err(_), _) => *counts.entry("refused by the API server").or_default() += 1,
            (Ok(stored), _) => match serde_json::from_value::<RivvenTopic>(stored) {
                Err(error) => failed.push(format!("accepted and not readable: {error}: {spec}")),
                Ok(topic) if topic.requested().problems.is_empty() => {
                    *counts.entry("accepted by both").or_default() += 1;
                }
                // The operator makes this check, which was added after the first release. A schema rule
                // would block every write to a stored topic with such a name, including its deletion.
                Ok(topic) if topic.requested().problems[0].ends_with("two dots in a row") => {
                    *counts.entry("refused by the operator").or_default() += 1;
                }
                Ok(topic) => {
                    failed.push(format!(
                        "the API server could have told: {:?}: {spec}",
                        topic.requested().problems
                    ));
                }
            },
        }
    }
    println!("generated topics: {counts:?}");
    assert!(
        failed.is_empty(),
        "{} failed:\n{}",
        failed.len(),
        failed.join("\n")
    );
    assert!(
        counts["accepted by both"] >= 20 && counts["refused by the API server"] >= 20,
        "{counts:?}"
    );
    place.end().await;
}

#[tokio::test]
async fn the_operator_can_read_every_generated_connect_that_the_api_server_accepts() {
    let place = Place::new("connects").await;
    let (mut accepted, mut refused) = (0, 0);
    for mut spec in values(&generate::few(generate::connect_spec(), 2), 300) {
        if spec.is_object() {
            spec["clusterRef"] = json!({ "name": "a" });
        }
        match place.create(&object("RivvenConnect", &spec)).await {
            Err(_) => refused += 1,
            Ok(stored) => {
                accepted += 1;
                let read = serde_json::from_value::<RivvenConnect>(stored);
                assert!(
                    read.is_ok(),
                    "accepted and not readable: {:?}: {spec}",
                    read.err()
                );
            }
        }
    }
    println!("generated connects: {accepted} accepted, {refused} refused");
    assert!(accepted >= 20 && refused >= 20);
    place.end().await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn api_server_and_operator_agree_on_generated_clusters() {
        let place = Place::new("clusters").await;
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        let mut failed = Vec::new();
        for spec in values(&generate::few(generate::cluster_spec(), 3), 600) {
            let sent = object("RivvenCluster", &spec);
            let read = serde_json::from_value::<RivvenCluster>(sent.clone());
            match place.create(&sent).await {
                Err(_) => *counts.entry("refused by the API server").or_default() += 1,
                Ok(stored) => {
                    let Ok(cluster) = serde_json::from_value::<RivvenCluster>(stored.clone())
                    else {
                        failed.push(format!("accepted and not readable: {spec}"));
                        continue;
                    };
                    // Apart from nulls, the API server's defaults must not change what the operator reads.
                    if let Some(read) = read.ok().filter(|read| read.spec != cluster.spec) {
                        failed.push(format!(
                            "{spec} is read as {:?} and stored as {:?}",
                            read.spec, cluster.spec
                        ));
                    }
                    let requested = cluster.spec.requested("a");
                    for problem in &requested.problems {
                        if !TOLD_BY_OPERATOR
                            .iter()
                            .any(|field| problem.starts_with(field))
                        {
                            failed
                                .push(format!("the API server could have told: {problem}: {spec}"));
                        }
                    }
                    if !requested.problems.is_empty() {
                        *counts.entry("refused by the operator").or_default() += 1;
                        continue;
                    }
                    *counts.entry("accepted by both").or_default() += 1;
                    // If both accept the spec, Kubernetes must accept every rendered object.
                    let input = render::Input {
                        name: "a",
                        namespace: &place.namespace,
                        uid: "0b7e2a52-0000-0000-0000-000000000000",
                        spec: &cluster.spec,
                        has_new_defaults: false,
                        capabilities: capabilities(&cluster.spec.version),
                        domain: "cluster.local",
                        restarted_at: None,
                        certificate: None,
                        rules: &BTreeMap::new(),
                    };
                    // The Prometheus operator is not installed in the test cluster.
                    let all = render::cluster(&input)
                        .into_iter()
                        .filter(|(kind, _)| kind.kind() != "ServiceMonitor");
                    for (kind, object) in all {
                        match place.create(&object).await {
                            Ok(_) => *counts.entry("objects accepted").or_default() += 1,
                            Err(refusal) => failed.push(format!("{kind:?} of {spec}: {refusal}")),
                        }
                    }
                }
            }
        }
        println!("generated clusters: {counts:?}");
        assert!(
            failed.is_empty(),
            "{} failed:\n{}",
            failed.len(),
            failed.join("\n")
        );
        assert!(
            counts["accepted by both"] >= 20 && counts["refused by the API server"] >= 20,
            "{counts:?}"
        );
        place.end().await;
    }
}
