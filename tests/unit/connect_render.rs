//! The rendered objects of a RivvenConnect.

use std::collections::{BTreeMap, BTreeSet};

use crate::connect_config::{id, secret, source};
use rivven_fsm::connect::{Assignment, Connector, Object, Role};
use rivven_operator::api::RivvenConnectSpec;
use rivven_operator::connect::render;
use rivven_operator::connect::render::Input;
use rivven_operator::connect::render::tls::WorkerTls;
use rivven_operator::connect::render::translate;
use rivven_operator::connect::render::translate::{SecretData, Translated};
use serde_json::{Value, json};

fn rendered(spec: Value, runs: u32, secrets: &SecretData) -> Vec<Value> {
    let spec: RivvenConnectSpec = serde_json::from_value(spec).unwrap();
    let mut translated: BTreeMap<Connector, Translated> = BTreeMap::new();
    for source in &spec.sources {
        let data = source.config_secret_ref.as_ref().map(|_| secrets);
        translated.insert(
            id(Role::Source, &source.name),
            translate::source(source, &spec.image, data).unwrap(),
        );
    }
    for sink in &spec.sinks {
        let data = sink.config_secret_ref.as_ref().map(|_| secrets);
        translated.insert(
            id(Role::Sink, &sink.name),
            translate::sink(sink, &spec.image, &sink.topics, data).unwrap(),
        );
    }
    let run = translated
        .iter()
        .map(|(id, connector)| (id, connector.ends));
    let assignment = Assignment {
        replicas: runs,
        ..Assignment::default()
    };
    let placement = assignment.place(run, &BTreeMap::new(), false);
    let tls = spec.tls.enabled.then(|| WorkerTls {
        files: ["tls.crt", "tls.key", "ca.crt"].map(str::to_owned).into(),
        ..WorkerTls::default()
    });
    let files = render::files(
        &spec,
        "rivven-c.ns.svc.cluster.local:9292",
        tls.as_ref(),
        &placement.runs,
        &translated,
    );
    let hashes = files
        .iter()
        .filter(|(_, file)| !file.variables.is_empty())
        .map(|(index, file)| (*index, render::secret_hash(b"salt", &file.variables)))
        .collect();
    let objects = render::objects(&Input {
        name: "x",
        namespace: "ns",
        uid: "uid-1",
        spec: &spec,
        restarted_at: None,
        runs: &placement.runs,
        files: &files,
        secrets: &hashes,
        monitors: spec.settings.metrics.service_monitor,
        emptied: &BTreeSet::new(),
        recorded: &BTreeSet::new(),
    });
    for (object, value) in &objects {
        let text = value.to_string();
        assert!(!text.contains("hunter2"), "a secret is in {object:?}");
        assert!(*object != Object::ConfigMap || text.len() < 1 << 20);
    }
    objects.into_values().collect()
}

#[test]
fn datagen_to_stdout_with_defaults() {
    insta::assert_yaml_snapshot!(rendered(
        json!({
            "clusterRef": { "name": "c" },
            "version": "0.0.22",
            "sources": [{ "name": "gen", "connector": "datagen", "topic": "events", "datagen": { "eventsPerSecond": 10 } }],
            "sinks": [{ "name": "out", "connector": "stdout", "topics": ["events"], "consumerGroup": "g", "startOffset": "latest" }],
        }),
        1,
        &SecretData::new(),
    ));
}

#[test]
fn finite_source_is_a_job_with_a_stable_hash_of_its_spec() {
    let spec = json!({ "connector": "datagen", "datagen": { "maxEvents": 5 } });
    let all = rendered(
        json!({
            "clusterRef": { "name": "c" },
            "version": "0.0.22",
            "sources": [{ "name": "gen", "connector": "datagen", "topic": "events", "datagen": { "maxEvents": 5 } }],
        }),
        1,
        &SecretData::new(),
    );
    let job = all.iter().find(|object| object["kind"] == "Job").unwrap();
    assert!(all.iter().all(|object| object["kind"] != "Deployment"));
    assert_eq!(job["metadata"]["name"], "rivven-connect-x-w100");
    assert_eq!(
        job["spec"]["template"]["spec"]["restartPolicy"],
        "OnFailure"
    );
    // A completed source runs again if this hash changes. So it may depend only on what users write,
    // and must be the same in every release.
    assert_eq!(render::source_hash(&source(spec)), "4baeba6517710960");

    let ends = |spec: Value| {
        translate::source(&source(spec), "registry.example/connect", None)
            .unwrap()
            .ends
    };
    let login = json!({ "host": "h", "database": "d", "user": "u", "password": "p", "snapshot": { "mode": "initial_only" } });
    assert!(ends(json!({ "config": { "max_events": 5 } })));
    assert!(ends(
        json!({ "connector": "postgres-cdc", "config": login })
    ));
    assert!(!ends(json!({ "datagen": { "maxEvents": 0 } })) && !ends(json!({})));
}

#[test]
fn two_workers_with_secrets_tls_and_every_pod_field() {
    let login = secret(&[
        ("host", "db"),
        ("database", "shop"),
        ("user", "cdc"),
        ("password", "hunter2\""),
    ]);
    insta::assert_yaml_snapshot!(rendered(
        json!({
            "clusterRef": { "name": "c" },
            "version": "0.0.22",
            "replicas": 2,
            "sources": [
                { "name": "pg", "connector": "postgres-cdc", "topic": "cdc", "configSecretRef": "login" },
                { "name": "gen", "connector": "datagen", "topic": "events" },
                { "name": "poll", "connector": "http", "topic": "polled", "http": { "url": "http://x/" } },
            ],
            "settings": { "metrics": { "serviceMonitor": true, "port": 9099 }, "health": { "port": 8081 } },
            "tls": { "enabled": true, "certSecretName": "certs" },
            "imagePullSecrets": [{ "name": "pull" }],
            "resources": { "limits": { "memory": "256Mi" } },
            "tolerations": [{ "key": "k", "operator": "Exists" }],
            "nodeSelector": { "disk": "ssd" },
            "affinity": { "nodeAffinity": {} },
        }),
        2,
        &login,
    ));
}

#[test]
fn workers_support_the_same_pod_settings_as_brokers() {
    let spread =
        json!({ "maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "ScheduleAnyway" });
    let all = rendered(
        json!({
            "clusterRef": { "name": "c" },
            "version": "0.0.22",
            "imagePullPolicy": "Always",
            "sources": [
                { "name": "gen", "connector": "datagen", "topic": "events" },
                { "name": "once", "connector": "datagen", "topic": "events", "datagen": { "maxEvents": 5 } },
            ],
            "settings": {
                "metrics": { "serviceMonitor": true, "serviceMonitorLabels": { "release": "a" }, "scrapeInterval": "1m" },
            },
            "inheritedMetadata": { "labels": { "team": "orders" }, "annotations": { "owner": "a" } },
            "podLabels": { "sidecar.istio.io/inject": "false" },
            "podAnnotations": { "linkerd.io/inject": "disabled" },
            "serviceAccountName": "reader",
            "priorityClassName": "high",
            "topologySpreadConstraints": [spread],
            "env": [{ "name": "HTTPS_PROXY", "value": "http://proxy:3128" }],
            "securityContext": { "assignedByPlatform": true },
        }),
        1,
        &SecretData::new(),
    );
    let of = |kind: &str| all.iter().find(|object| object["kind"] == kind).unwrap();
    for object in &all {
        let metadata = &object["metadata"];
        assert_eq!(
            (
                &metadata["labels"]["team"],
                &metadata["annotations"]["owner"]
            ),
            (&json!("orders"), &json!("a"))
        );
    }
    let monitor = of("ServiceMonitor");
    assert_eq!(
        (
            &monitor["metadata"]["labels"]["release"],
            &monitor["spec"]["endpoints"][0]["interval"]
        ),
        (&json!("a"), &json!("1m"))
    );
    for worker in ["Deployment", "Job"] {
        let template = &of(worker)["spec"]["template"];
        let (metadata, pod) = (&template["metadata"], &template["spec"]);
        assert_eq!(
            (
                &metadata["labels"]["team"],
                &metadata["annotations"]["owner"]
            ),
            (&json!("orders"), &json!("a"))
        );
        assert_eq!(metadata["labels"]["sidecar.istio.io/inject"], "false");
        assert_eq!(metadata["annotations"]["linkerd.io/inject"], "disabled");
        assert_eq!(
            (&pod["serviceAccountName"], &pod["priorityClassName"]),
            (&json!("reader"), &json!("high"))
        );
        let counted = &pod["topologySpreadConstraints"][0]["labelSelector"]["matchLabels"];
        assert_eq!(
            *counted,
            json!(rivven_operator::names::connect_selector("x"))
        );
        let context =
            json!({ "runAsNonRoot": true, "seccompProfile": { "type": "RuntimeDefault" } });
        assert_eq!(
            (
                &pod["securityContext"],
                &pod["containers"][0]["imagePullPolicy"]
            ),
            (&context, &json!("Always"))
        );
        let proxy = json!({ "name": "HTTPS_PROXY", "value": "http://proxy:3128" });
        assert!(
            pod["containers"][0]["env"]
                .as_array()
                .unwrap()
                .contains(&proxy)
        );
    }
}
