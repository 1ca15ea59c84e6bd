//! Invalid specs and names: each is rejected with a message that names the field.

use serde_json::{Value, json};

use super::{Place, object, objections};

/// Which component rejects an invalid spec, and the text that names the field.
enum Stopped {
    ByServer(&'static str),
    ByOperator(&'static str),
    /// The API server rejects the spec, and names the test case's field path.
    Schema,
    /// The operator rejects the spec, and names the test case's field path.
    Operator,
}
use Stopped::{ByOperator, ByServer, Operator, Schema};

/// Sets the field at a dotted path.
fn with(mut spec: Value, path: &str, value: Value) -> Value {
    let mut at = &mut spec;
    for name in path.split('.') {
        at = match name.parse::<usize>() {
            Ok(index) => &mut at[index],
            Err(_) => &mut at[name],
        };
    }
    *at = value;
    spec
}

#[allow(clippy::too_many_lines, reason = "a table")]
fn wrong_clusters() -> Vec<(&'static str, Value, Stopped)> {
    vec![
        ("replicas", json!(0), Schema),
        ("replicas", json!(100), Schema),
        ("replicas", json!(-1), Schema),
        ("replicas", json!("3"), Schema),
        ("replicas", json!(1.5), Schema),
        ("replicas", json!(3), ByOperator("set replicas to 1")),
        ("replica", json!(3), Schema),
        ("version", json!(""), Schema),
        ("version", json!("a b"), Schema),
        ("version", json!("x".repeat(129)), Schema),
        ("version", json!(1), Schema),
        ("image", json!(""), Schema),
        ("image", json!("has space"), Schema),
        ("imagePullPolicy", json!("always"), Schema),
        ("storage.size", json!("10GB"), Schema),
        ("storage.size", json!("-1Gi"), Schema),
        ("storage.size", json!(10), Schema),
        ("storage.size", json!("0Gi"), Operator),
        ("storage.size", json!("8Ei"), Operator),
        ("storage.storageClassName", json!("Fast_SSD"), Schema),
        ("storage.reclaimPolicy", json!("Recycle"), Schema),
        ("config.defaultPartitions", json!(0), Schema),
        ("config.defaultPartitions", json!(1001), Schema),
        (
            "config.defaultReplicationFactor",
            json!(2),
            ByServer("config.defaultReplicationFactor must not be greater than replicas"),
        ),
        (
            "config.minInsyncReplicas",
            json!(2),
            ByServer("config.minInsyncReplicas must not be greater"),
        ),
        ("config.logRetentionHours", json!(0), Schema),
        ("config.logRetentionBytes", json!(-2), Schema),
        ("config.logSegmentBytes", json!(1023), Schema),
        ("config.logSegmentBytes", json!(1e30), Schema),
        ("config.maxRequestBytes", json!(10_485_761), Schema),
        ("config.idleTimeoutSeconds", json!(0), Schema),
        (
            "config.maxConnectionsPerIp",
            json!(5_000_000_000_u64),
            Schema,
        ),
        (
            "tls",
            json!({ "enabled": true, "dnsNames": ["https://rivven.example.com"] }),
            ByServer("spec.tls.dnsNames"),
        ),
        (
            "tls",
            json!({ "enabled": true, "onlyDnsNames": true }),
            ByOperator("tls.onlyDnsNames: needs tls.issuerRef"),
        ),
        (
            "tls",
            json!({ "enabled": true, "certSecretName": "" }),
            ByServer("spec.tls.certSecretName"),
        ),
        (
            "tls",
            json!({ "certSecretName": "x", "issuerRef": { "name": "x" } }),
            ByServer("exclude each other"),
        ),
        (
            "auth",
            json!({ "enabled": true, "mechanism": "scram", "mode": "Warn" }),
            ByServer("Audit"),
        ),
        (
            "auth",
            json!({ "enabled": true, "mechanism": "token" }),
            ByServer("tokenSecretName"),
        ),
        (
            "auth",
            json!({ "enabled": true, "mechanism": "password" }),
            ByServer("spec.auth.mechanism"),
        ),
        (
            "auth",
            json!({ "enabled": true, "mechanism": "mtls" }),
            ByServer("auth.mechanism mtls needs tls.enabled"),
        ),
        (
            "auth",
            json!({ "enabled": true, "mechanism": "token", "tokenSecretName": "x" }),
            ByOperator("cannot carry a token"),
        ),
        (
            "auth",
            json!({ "rbac": { "enabled": true } }),
            ByServer("auth.rbac needs auth.enabled"),
        ),
        (
            "auth",
            json!({ "rbac": { "enabled": true } }),
            ByServer("auth.rbac needs auth.enabled"),
        ),
        ("metrics.port", json!(0), Schema),
        ("metrics.port", json!(65536), Schema),
        ("metrics.port", json!(9091), Operator),
        ("metrics.scrapeInterval", json!("often"), Schema),
        (
            "metrics.serviceMonitorLabels",
            json!({ "a b": "c" }),
            ByOperator("metrics.serviceMonitorLabels: \"a b\""),
        ),
        ("ipFamilyPolicy", json!("RequireDualStack"), Schema),
        (
            "inheritedMetadata",
            json!({ "labels": { "app.kubernetes.io/instance": "b" } }),
            ByServer("inheritedMetadata.labels must not contain the operator's selector labels"),
        ),
        (
            "inheritedMetadata",
            json!({ "annotations": { "rivven.io/restart": "true" } }),
            ByServer("inheritedMetadata.annotations must not have"),
        ),
        ("terminationGracePeriodSeconds", json!(29), Schema),
        ("terminationGracePeriodSeconds", json!(3601), Schema),
        ("securityContext.runAsUser", json!(0), Schema),
        ("securityContext.fsGroup", json!(2_147_483_648_u64), Schema),
        ("serviceAccountName", json!("A b"), Schema),
        ("priorityClassName", json!(""), Schema),
        (
            "podLabels",
            json!({ "a b": "c" }),
            ByOperator("podLabels: \"a b\""),
        ),
        (
            "podLabels",
            json!({ "a": "-" }),
            ByOperator("podLabels: \"-\""),
        ),
        (
            "podLabels",
            json!({ "rivven.io/cluster": "b" }),
            ByOperator("podLabels: rivven.io/cluster"),
        ),
        ("podAnnotations", json!({ "": "c" }), Operator),
        (
            "podAnnotations",
            json!({ "rivven.io/restart": "true" }),
            ByOperator("podAnnotations: rivven.io/restart"),
        ),
        ("nodeSelector", json!({ "a/b/c": "d" }), Operator),
        (
            "resources",
            json!({ "requests": { "cpu": "much" } }),
            ByOperator("resources.requests.cpu"),
        ),
        (
            "resources",
            json!({ "requests": { "cpu": "2" }, "limits": { "cpu": "1" } }),
            ByOperator("resources.requests.cpu"),
        ),
        (
            "resources",
            json!({ "requests": { "gpu": "1" } }),
            ByOperator("resources.requests: \"gpu\""),
        ),
        (
            "resources",
            json!({ "requests": { "a.b/gpu": "1" } }),
            ByOperator("resources.requests.a.b/gpu"),
        ),
        (
            "env",
            json!([{ "name": "RIVVEN_MODE", "value": "x" }]),
            ByOperator("RIVVEN_MODE"),
        ),
        (
            "env",
            json!([{ "name": "A", "value": "x" }, { "name": "A", "value": "y" }]),
            ByServer("spec.env[1]"),
        ),
        (
            "env",
            json!([{ "name": "A=B" }]),
            ByOperator("env: \"A=B\""),
        ),
        (
            "env",
            json!([{ "value": "x" }]),
            ByServer("spec.env[0].name"),
        ),
        (
            "maintenanceWindows",
            json!([{ "schedule": "0 2 * * *", "durationMinutes": 4 }]),
            ByServer("durationMinutes"),
        ),
        (
            "maintenanceWindows",
            json!([{ "schedule": "0 25 * * *", "durationMinutes": 60 }]),
            ByOperator("maintenanceWindows[0]"),
        ),
        (
            "externalAccess",
            json!({ "type": "NodePort", "annotations": { "rivven.io/a": "b" } }),
            ByOperator("externalAccess.annotations: rivven.io/a"),
        ),
        (
            "externalAccess",
            json!({ "type": "ClusterIP" }),
            ByServer("spec.externalAccess.type"),
        ),
        (
            "ingress",
            json!({ "host": "x_y.example" }),
            ByServer("spec.ingress.host"),
        ),
        (
            "ingress",
            json!({ "host": "10.0.0.1" }),
            ByServer("ingress.host must be a name"),
        ),
        (
            "ingress",
            json!({ "host": "x.example", "annotations": { "a b": "c" } }),
            ByOperator("ingress.annotations"),
        ),
        (
            "networkPolicy.ingressFrom",
            json!([""]),
            ByServer("spec.networkPolicy.ingressFrom[0]"),
        ),
        ("ingress", json!({}), ByServer("spec.ingress.host")),
        (
            "allowedNamespaces",
            json!(["a", ""]),
            ByServer("spec.allowedNamespaces[1]"),
        ),
        (
            "allowedNamespaces",
            json!(["a.*"]),
            ByServer("spec.allowedNamespaces[0]"),
        ),
        (
            "networkPolicy.monitoringFrom",
            json!(["x".repeat(64)]),
            ByServer("spec.networkPolicy.monitoringFrom[0]"),
        ),
        (
            "tolerations",
            json!([{ "operator": "Equal" }]),
            ByOperator("tolerations[0]"),
        ),
        (
            "tolerations",
            json!([{ "key": "a", "operator": "Has" }]),
            ByOperator("tolerations[0]"),
        ),
        (
            "topologySpreadConstraints",
            json!([{ "maxSkew": 0, "topologyKey": "a", "whenUnsatisfiable": "DoNotSchedule" }]),
            ByOperator("topologySpreadConstraints[0]"),
        ),
        (
            "topologySpreadConstraints",
            json!([{ "maxSkew": 2_147_483_648_u64, "topologyKey": "a", "whenUnsatisfiable": "DoNotSchedule" }]),
            ByServer("spec.topologySpreadConstraints[0].maxSkew"),
        ),
        (
            "tolerations",
            json!(vec![json!({ "operator": "Exists" }); 33]),
            Schema,
        ),
    ]
}

fn wrong_topics() -> Vec<(&'static str, Value, Stopped)> {
    vec![
        ("clusterRef", Value::Null, Schema),
        ("clusterRef.name", json!(""), Schema),
        ("clusterRef.name", json!("x".repeat(64)), Schema),
        ("partitions", json!(0), Schema),
        ("partitions", json!(1001), Schema),
        ("partitions", json!("3"), Schema),
        ("replicationFactor", json!(0), Schema),
        ("replicationFactor", json!(100), Schema),
        ("topicName", json!(""), Schema),
        ("topicName", json!("_x"), Schema),
        ("topicName", json!("a/b"), Schema),
        ("topicName", json!("ä"), Schema),
        ("topicName", json!("x".repeat(256)), Schema),
        ("topicName", json!("wal"), Schema),
        (
            "topicName",
            json!("offsets"),
            ByServer("choose another topicName"),
        ),
        ("config.retentionMs", json!(-2), Schema),
        (
            "config.retentionMs",
            json!(9_007_199_254_740_992_i64),
            Schema,
        ),
        ("config.retentionBytes", json!("1Gi"), Schema),
        ("config.segmentBytes", json!(1023), Schema),
        ("config.cleanupPolicy", json!("keep"), Schema),
        ("config.compressionType", json!("brotli"), Schema),
        (
            "config.minInsyncReplicas",
            json!(2),
            ByServer("config.minInsyncReplicas must not be greater"),
        ),
        ("config.minInsyncReplicas", json!(0), Schema),
        ("config.maxMessageBytes", json!(0), Schema),
        (
            "acls",
            json!([{ "principal": "user:a", "operations": [] }]),
            ByServer("spec.acls[0].operations"),
        ),
        (
            "acls",
            json!([{ "principal": "user:a", "operations": ["Fly"] }]),
            ByServer("spec.acls[0].operations[0]"),
        ),
        (
            "acls",
            json!([{ "principal": "user:a", "operations": ["Read"] }, { "principal": "user:a", "operations": ["Write"] }]),
            ByServer("spec.acls[1]"),
        ),
        ("deleteOnRemove", json!("yes"), Schema),
    ]
}

fn wrong_connects() -> Vec<(&'static str, Value, Stopped)> {
    let source = |more: Value| {
        let mut source = json!({ "name": "s", "connector": "datagen", "topic": "t" });
        source
            .as_object_mut()
            .unwrap()
            .extend(more.as_object().unwrap().clone());
        source
    };
    let sink = |more: Value| {
        let mut sink =
            json!({ "name": "s", "connector": "stdout", "topics": ["t"], "consumerGroup": "g" });
        sink.as_object_mut()
            .unwrap()
            .extend(more.as_object().unwrap().clone());
        sink
    };
    vec![
        ("clusterRef", Value::Null, Schema),
        ("replicas", json!(100), Schema),
        (
            "sources",
            json!([source(json!({})), source(json!({}))]),
            ByServer("spec.sources[1]"),
        ),
        (
            "sources",
            json!([source(json!({ "name": "" }))]),
            ByServer("spec.sources[0].name"),
        ),
        (
            "sources",
            json!([source(json!({ "name": "-s" }))]),
            ByServer("spec.sources[0].name"),
        ),
        (
            "sources",
            json!([source(json!({ "topic": null }))]),
            ByServer("spec.sources[0].topic"),
        ),
        (
            "sources",
            json!([source(json!({ "postgresCdc": {} }))]),
            ByServer("postgresCdc requires connector postgres-cdc"),
        ),
        (
            "sources",
            json!([source(json!({ "datagen": {}, "http": { "url": "x" } }))]),
            ByServer("only one typed configuration"),
        ),
        (
            "sources",
            json!([source(
                json!({ "datagen": { "eventsPerSecond": 4_294_967_296_i64 } })
            )]),
            ByServer("eventsPerSecond"),
        ),
        (
            "sources",
            json!([source(json!({ "topicConfig": { "partitions": 0 } }))]),
            ByServer("spec.sources[0].topicConfig.partitions"),
        ),
        (
            "sources",
            json!([source(json!({ "config": "x" }))]),
            ByServer("spec.sources[0].config"),
        ),
        (
            "sinks",
            json!([sink(json!({})), sink(json!({}))]),
            ByServer("spec.sinks[1]"),
        ),
        (
            "sinks",
            json!([sink(json!({ "topics": [] }))]),
            ByServer("spec.sinks[0].topics"),
        ),
        (
            "sinks",
            json!([sink(json!({ "consumerGroup": "" }))]),
            ByServer("spec.sinks[0].consumerGroup"),
        ),
        (
            "sinks",
            json!([sink(json!({ "startOffset": "Latest" }))]),
            ByServer("spec.sinks[0].startOffset"),
        ),
        (
            "sinks",
            json!([sink(json!({ "rateLimit": { "eventsPerSecond": -1 } }))]),
            ByServer("rateLimit.eventsPerSecond"),
        ),
        (
            "sinks",
            json!([sink(json!({ "s3": { "bucket": "abc" } }))]),
            ByServer("s3 requires connector s3"),
        ),
        (
            "sinks",
            json!([sink(json!({ "connector": "s3", "s3": { "bucket": "ab" } }))]),
            ByServer("s3.bucket"),
        ),
        (
            "settings.retry",
            json!({ "initialBackoffMs": 10, "maxBackoffMs": 9 }),
            ByServer("retry.initialBackoffMs"),
        ),
        ("settings.health.port", json!(0), Schema),
        (
            "tls.dnsNames",
            json!(["rivven.example.com"]),
            ByOperator("only a cluster has them"),
        ),
    ]
}

fn wrong_backups() -> Vec<(&'static str, Value, Stopped)> {
    let form = "s3://BUCKET/PATH, gs://BUCKET/PATH, az://CONTAINER/PATH";
    let credentials = "neither credentials nor options";
    vec![
        (
            "schedule",
            json!("every night"),
            ByOperator("not a cron expression"),
        ),
        ("schedule", json!("0 0 3 * * *"), ByOperator("five fields")),
        ("schedule", json!("0 3 31 2 *"), ByOperator("never fires")),
        ("timeZone", json!("Berlin"), ByOperator("Europe/Berlin")),
        ("timeZone", json!(""), Schema),
        ("destination.url", json!("ftp://archive/x"), ByServer(form)),
        ("destination.url", json!("/archive"), ByServer(form)),
        ("destination.url", json!("s3://"), ByServer(form)),
        (
            "destination.url",
            json!("s3://key:word@archive/x"),
            ByServer(credentials),
        ),
        (
            "destination.url",
            json!("s3://archive/x?key=word"),
            ByServer(credentials),
        ),
        (
            "destination.url",
            json!("file:///x"),
            ByServer("is required with file:///PATH"),
        ),
        (
            "destination.claimName",
            json!("c"),
            ByServer("is required with file:///PATH"),
        ),
        ("retention.keepLast", json!(0), Schema),
        (
            "topics",
            json!({ "include": ["a,b"] }),
            ByServer("spec.topics.include"),
        ),
        ("clusterRef.namespace", json!("other"), Schema),
    ]
}

#[tokio::test]
async fn invalid_specs_are_rejected_with_the_field_name() {
    let place = Place::new("wrong").await;
    let reference = json!({ "clusterRef": { "name": "a" } });
    let tables = [
        (
            "RivvenCluster",
            json!({ "replicas": 1, "version": "0.0.22" }),
            wrong_clusters(),
        ),
        (
            "RivvenBackup",
            json!({ "clusterRef": { "name": "a" }, "schedule": "0 3 * * *", "destination": { "url": "s3://archive/a" } }),
            wrong_backups(),
        ),
        (
            "RivvenTopic",
            json!({ "clusterRef": { "name": "a" }, "replicationFactor": 1 }),
            wrong_topics(),
        ),
        ("RivvenConnect", reference, wrong_connects()),
    ];
    let (mut by_server, mut by_operator, mut failed) = (0, 0, Vec::new());
    for (kind, base, table) in tables {
        let stored = place
            .create(&object(kind, &base))
            .await
            .expect("the spec that the table changes is right");
        assert_eq!(objections(&stored), Vec::<String>::new());
        for (path, value, stopped) in table {
            let verdict = place
                .create(&object(kind, &with(base.clone(), path, value.clone())))
                .await;
            let what = format!("{kind} {path}={value}");
            let (is_by_server, words) = match stopped {
                ByServer(words) => (true, words.to_owned()),
                ByOperator(words) => (false, words.to_owned()),
                Schema => (true, format!("spec.{path}")),
                Operator => (false, path.to_owned()),
            };
            match (is_by_server, verdict) {
                (true, Err(refusal)) if refusal.contains(&words) => by_server += 1,
                (true, Err(refusal)) => {
                    failed.push(format!("{what}: {words:?} is not in {refusal:?}"));
                }
                (true, Ok(stored)) => {
                    failed.push(format!(
                        "{what}: accepted; the operator says {:?}",
                        objections(&stored)
                    ));
                }
                (false, Ok(stored)) => {
                    let objections = objections(&stored);
                    if objections
                        .iter()
                        .any(|objection| objection.contains(&words))
                    {
                        by_operator += 1;
                    } else {
                        failed.push(format!("{what}: {words:?} is not in {objections:?}"));
                    }
                }
                (false, Err(refusal)) => {
                    failed.push(format!("{what}: refused by the API server: {refusal}"));
                }
            }
        }
    }
    println!("wrong specs stopped by the API server: {by_server}, by the operator: {by_operator}");
    assert_eq!(failed, Vec::<String>::new());
    place.end().await;
}

#[tokio::test]
async fn invalid_names_are_rejected() {
    let place = Place::new("names").await;
    for (kind, name, stopped) in [
        ("RivvenCluster", "x".repeat(46), "at most 45 characters"),
        ("RivvenCluster", "a.b".to_owned(), "no dot"),
        ("RivvenCluster", "A".to_owned(), "metadata.name"),
        ("RivvenConnect", "x".repeat(43), "at most 42 characters"),
        ("RivvenConnect", "a.b".to_owned(), "no dot"),
    ] {
        let mut object = object(kind, &json!({ "clusterRef": { "name": "a" } }));
        if kind == "RivvenCluster" {
            object["spec"] = json!({});
        }
        object["metadata"]["name"] = json!(name);
        let refusal = place.create(&object).await.expect_err(&name);
        assert!(refusal.contains(stopped), "{name}: {refusal}");
    }
    // The object's name becomes the topic's name, and the broker allows fewer names than Kubernetes.
    let mut topic = object("RivvenTopic", &json!({ "clusterRef": { "name": "a" } }));
    topic["metadata"]["name"] = json!("wal");
    let stored = place.create(&topic).await.unwrap();
    assert!(
        objections(&stored)[0].starts_with("topicName: "),
        "{:?}",
        objections(&stored)
    );
    place.end().await;
}
