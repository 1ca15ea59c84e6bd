//! The cluster chart: what its values render, and an installation on a real API server.

use std::io::Write;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use rivven_e2e::operator::helm;
use rivven_e2e::{Place, variable};
use rivven_operator::api::{Phase, RivvenCluster, RivvenTopic};
use serde_json::{Value, json};

fn chart() -> Result<String> {
    Ok(format!("{}/charts/rivven", variable("RIVVEN_E2E_ROOT")?))
}

/// The cluster spec that these values render.
async fn spec(values: &Value) -> Result<Value> {
    spec_in("templates/cluster.yaml", values).await
}

async fn spec_in(template: &str, values: &Value) -> Result<Value> {
    let object: Value =
        serde_saphyr::from_str(&rendered(values, &["--show-only", template]).await?)?;
    Ok(object["spec"].clone())
}

async fn rendered(values: &Value, options: &[&str]) -> Result<String> {
    let mut file = tempfile::NamedTempFile::new()?;
    file.write_all(values.to_string().as_bytes())?;
    let file = file.path().to_str().context("a path")?;
    let chart = chart()?;
    let command = [
        "template",
        "rivven",
        &chart,
        "--kube-version",
        "1.28.0",
        "--values",
        file,
    ];
    helm(&[&command[..], options].concat()).await
}

/// Returns the path of each value in a schema, with the switch beside or above it. A spec, or a field of one, is
/// one value, because the chart passes it on as a whole.
fn values_in(
    prefix: &str,
    schema: &Value,
    outer_switch: Option<&str>,
) -> Vec<(String, Option<String>)> {
    let own_switch = schema["properties"]
        .get("enabled")
        .map(|_| format!("{prefix}enabled"));
    let mut all = Vec::new();
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        let path = format!("{prefix}{name}");
        let switch = own_switch
            .as_deref()
            .filter(|it| *it != path)
            .or(outer_switch);
        if field["properties"].is_object() && path != "cluster" {
            all.extend(values_in(&format!("{path}."), field, switch));
        } else {
            all.push((path, switch.map(str::to_owned)));
        }
    }
    all
}

/// Returns a value that the schema accepts, and that is not the default.
fn example(path: &str) -> Value {
    match path.rsplit('.').next().unwrap_or_default() {
        "enabled" | "adoptTopics" => json!(true),
        "affinity" => json!({ "nodeAffinity": {} }),
        "annotations" | "commonLabels" | "issuerRef" => json!({ "name": "a" }),
        "backups" => json!({ "a": { "destination": { "url": "s3://a/b" } } }),
        "cluster" => json!({ "replicas": 1 }),
        "connects" | "topics" | "users" => json!({ "a": {} }),
        "mechanism" => json!("scram"),
        "port" => json!(1),
        "pullPolicy" => json!("Always"),
        "resources" => json!({ "limits": { "memory": "1Gi" } }),
        "size" => json!("1Gi"),
        "topologySpreadConstraints" => {
            json!([{ "maxSkew": 1, "topologyKey": "a", "whenUnsatisfiable": "DoNotSchedule" }])
        }
        _ => json!("a"),
    }
}

fn with(mut values: Value, path: &str, value: Value) -> Value {
    *path.split('.').fold(&mut values, |at, key| &mut at[key]) = value;
    values
}

#[tokio::test]
async fn each_value_changes_an_object_or_is_named_also_beside_a_switch_that_is_off() -> Result<()> {
    let schema = std::fs::read_to_string(format!("{}/values.schema.json", chart()?))?;
    let objects = |text: &str| serde_saphyr::from_multiple::<Value>(text).map_err(Box::new);
    let mut schema: Value = serde_json::from_str(&schema)?;
    // These belong to the parent of a chart that is a dependency.
    let roots = schema["properties"].as_object_mut().context("values")?;
    roots.retain(|name, _| name != "global" && name != "enabled");
    let values = values_in("", &schema, None);
    let (mut silent, mut refused) = (Vec::new(), Vec::new());
    for (path, switch) in values {
        let off = switch.map(|it| with(json!({}), &it, json!(false)));
        for before in [json!({})].into_iter().chain(off) {
            let after = with(before.clone(), &path, example(&path));
            match rendered(&after, &[]).await {
                Ok(text) if text.contains(&format!("# {path} has no effect")) => {}
                Ok(text) if objects(&text)? != objects(&rendered(&before, &[]).await?)? => {}
                Ok(_) => silent.push(after.to_string()),
                Err(error) => {
                    ensure!(format!("{error:#}").contains(&path), "{error:#}");
                    refused.push(path.clone());
                }
            }
        }
    }
    ensure!(
        silent.is_empty(),
        "these values have no effect: {silent:#?}"
    );
    refused.sort();
    assert_eq!(refused, ["mtls.enabled", "service.port", "service.type"]);
    Ok(())
}

#[tokio::test]
async fn the_chart_can_express_the_recommended_sample_and_explains_an_invalid_key() -> Result<()> {
    let sample = std::fs::read_to_string(format!(
        "{}/../../deploy/samples/recommended.yaml",
        chart()?
    ))?;
    let sample: Vec<Value> = serde_saphyr::from_multiple(&sample)?;
    let mut values = json!({ "nameOverride": "main", "commonLabels": { "team": "7" }, "topics": { "2024": {} } });
    for object in &sample {
        let (name, mut spec) = (
            object["metadata"]["name"].as_str().context("a name")?,
            object["spec"].clone(),
        );
        let kind = object["kind"]
            .as_str()
            .context("a kind")?
            .replace("Rivven", "")
            .to_lowercase();
        match spec.as_object_mut().and_then(|it| it.remove("clusterRef")) {
            Some(_) => values[format!("{kind}s")][name] = spec,
            None => values[kind] = spec,
        }
    }
    let objects: Vec<Value> =
        serde_saphyr::from_multiple(&rendered(&values, &["--skip-tests"]).await?)?;
    let essence = |it: &Value| json!([it["kind"], it["metadata"]["name"], it["spec"]]);
    for wanted in sample.iter().map(essence) {
        ensure!(
            objects.iter().any(|it| essence(it) == wanted),
            "not rendered: {wanted}"
        );
    }
    for metadata in objects.iter().map(|it| &it["metadata"]) {
        ensure!(
            metadata["name"].is_string() && metadata["labels"]["team"] == "7",
            "{metadata}"
        );
    }
    let invalid = rendered(&json!({ "topics": { "order_events": {} } }), &[]).await;
    ensure!(invalid.is_err_and(|it| format!("{it:#}").contains("set topicName")));
    Ok(())
}

#[tokio::test]
async fn a_second_operator_is_refused_unless_it_watches_its_own_namespaces() -> Result<()> {
    let place = Place::new("second-operator").await?;
    let chart = rivven_e2e::operator::chart()?;
    let install = [
        "install",
        "second",
        &chart,
        "--dry-run=server",
        "--take-ownership",
        "--disable-openapi-validation",
        "--set=crds.enabled=false",
    ];
    let refusal = helm(&install).await.err().context("it was accepted")?;
    ensure!(
        [
            "already has a Rivven operator",
            "first narrow the existing release"
        ]
        .iter()
        .all(|text| refusal.to_string().contains(text)),
        "{refusal}"
    );
    helm(&[&install[..], &["--set=watchNamespaces={default}"]].concat()).await?;
    place.done().await
}

#[tokio::test]
async fn the_test_pod_has_the_user_and_pull_secrets_of_its_cluster() -> Result<()> {
    let secrets = json!([{ "name": "registry" }]);
    for (ids, user, group) in [
        (json!({}), Some(65532), Some(65532)),
        (
            json!({ "runAsUser": 1_000_680_000, "fsGroup": 7 }),
            Some(1_000_680_000),
            Some(7),
        ),
        (json!({ "assignedByPlatform": true }), None, None),
    ] {
        let values = json!({ "cluster": { "securityContext": ids, "imagePullSecrets": secrets } });
        let pod = spec_in("templates/tests/record.yaml", &values).await?;
        let context = &pod["securityContext"];
        assert_eq!(
            [&context["runAsUser"], &context["runAsGroup"]],
            [&json!(user), &json!(group)]
        );
        assert_eq!(pod["imagePullSecrets"], secrets);
    }
    Ok(())
}

#[tokio::test]
async fn every_documented_chart_value_reaches_the_spec() -> Result<()> {
    let anti = json!({ "podAntiAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": [
        { "labelSelector": { "matchLabels": { "app.kubernetes.io/name": "rivven" } }, "topologyKey": "kubernetes.io/hostname" },
    ] } });
    let limits = json!({ "requests": { "cpu": "1", "memory": "2Gi" }, "limits": { "cpu": "4", "memory": "8Gi" } });
    let spread = json!([{ "maxSkew": 1, "topologyKey": "topology.kubernetes.io/zone", "whenUnsatisfiable": "DoNotSchedule" }]);
    let issuer = json!({ "name": "letsencrypt-prod", "kind": "ClusterIssuer" });
    for (values, wanted) in [
        (
            json!({
                "cluster": { "replicas": 3 },
                "image": { "repository": "ghcr.io/hupe1980/rivven", "tag": "latest", "pullPolicy": "IfNotPresent" },
                "storage": { "size": "100Gi", "storageClass": "" },
                "resources": limits,
                "service": { "type": "ClusterIP", "port": 9292 },
            }),
            json!({
                "replicas": 3,
                "image": "ghcr.io/hupe1980/rivven", "version": "latest", "imagePullPolicy": "IfNotPresent",
                "storage": { "size": "100Gi", "storageClassName": "" },
                "resources": limits,
            }),
        ),
        (
            json!({
                "cluster": { "replicas": 5 },
                "affinity": anti,
                "topologySpreadConstraints": spread,
                "persistence": { "storageClass": "premium-ssd", "size": "500Gi" },
            }),
            json!({
                "replicas": 5, "affinity": anti, "topologySpreadConstraints": spread,
                "storage": { "storageClassName": "premium-ssd", "size": "500Gi" },
            }),
        ),
        (
            json!({
                "tls": { "enabled": true, "certManager": { "enabled": true, "issuerRef": issuer } },
                "mtls": { "enabled": true, "clientCA": { "secretName": "rivven-client-ca" } },
            }),
            json!({ "tls": { "enabled": true, "issuerRef": issuer, "clientCaSecretName": "rivven-client-ca" } }),
        ),
        (
            json!({
                "tls": { "enabled": true, "existingSecret": "rivven-tls", "certManager": { "enabled": false, "issuerRef": issuer } },
                "mtls": { "enabled": false, "clientCA": { "secretName": "rivven-client-ca" } },
            }),
            json!({ "tls": { "enabled": true, "certSecretName": "rivven-tls" } }),
        ),
        (
            json!({ "auth": {
                "enabled": true, "mechanism": "scram", "scram": { "existingSecret": "rivven-users" },
                "rbac": { "enabled": true, "configMapName": "rivven-rbac" },
            } }),
            json!({ "auth": {
                "enabled": true, "mechanism": "scram", "scramSecretName": "rivven-users",
                "rbac": { "enabled": true, "configMapName": "rivven-rbac" },
            } }),
        ),
        // Large numbers stay integers.
        (
            json!({ "cluster": { "config": { "logSegmentBytes": 1_073_741_824 } } }),
            json!({ "config": { "logSegmentBytes": 1_073_741_824 } }),
        ),
    ] {
        let spec = spec(&values).await?;
        ensure!(spec == wanted, "{values}\nbecomes {spec}\nand not {wanted}");
    }
    for (values, word) in [
        (json!({ "cluster": { "replica": 3 } }), "replica"),
        (json!({ "storage": { "class": "x" } }), "class"),
        (
            json!({ "storage": { "size": "1Gi" }, "cluster": { "storage": { "size": "2Gi" } } }),
            "cluster.storage.size",
        ),
        (
            json!({ "service": { "type": "LoadBalancer" } }),
            "cluster.externalAccess",
        ),
        (
            json!({ "topics": { "orders": { "partitions": "many" } } }),
            "partitions",
        ),
    ] {
        let refused = spec(&values)
            .await
            .err()
            .with_context(|| format!("{values} is accepted"))?;
        ensure!(
            format!("{refused:#}").contains(word),
            "{values}: {refused:#}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn both_charts_render_as_a_dependency_and_without_an_administrator() -> Result<()> {
    let auth = json!({ "enabled": true, "mechanism": "scram" });
    let values =
        json!({ "enabled": true, "cluster": { "replicas": 1, "version": "0.0.22", "auth": auth } });
    let all = rendered(&values, &["--api-versions=rivven.io/v1alpha1/RivvenUser"]).await?;
    ensure!(
        all.contains("RivvenCluster") && !all.contains("helm-test"),
        "{all}"
    );
    let operator = format!("{}-operator", chart()?);
    helm(&[
        "template",
        &operator,
        "--kube-version=1.34.0",
        "--set=enabled=true",
    ])
    .await?;
    Ok(())
}

#[tokio::test]
async fn a_helm_release_creates_a_cluster_and_topics_that_accept_a_record() -> Result<()> {
    let place = Place::new("chart").await?;
    let (chart, namespace) = (chart()?, place.namespace.clone());
    let mut install = vec!["install", "shop", &chart, "--namespace", &namespace];
    for value in [
        "cluster.replicas=1",
        "cluster.version=0.0.22",
        "storage.size=320Mi",
        "topics.orders.partitions=2",
        "auth.enabled=true",
        "auth.mechanism=scram",
        "auth.rbac.enabled=true",
        "users.tester=null",
        "test.image.tag=dev",
    ] {
        install.extend(["--set", value]);
    }
    let notes = helm(&install).await?;
    ensure!(
        notes.contains(&format!("rivven-shop.{namespace}.svc:9292")),
        "it tells how to connect: {notes}"
    );
    ensure!(
        notes.contains("the volume of the single broker"),
        "and what is not fit for production: {notes}"
    );
    ensure!(notes.contains("users.tester is null"), "{notes}");
    place.cluster_is("shop", Phase::Ready).await?;
    let orders = place.topic_is("orders", Phase::Ready).await?;
    ensure!(
        orders.status.and_then(|status| status.partitions) == Some(2),
        "as its values say"
    );
    let tested = helm(&["test", "shop", "--namespace", &namespace, "--timeout", "3m"]).await?;
    ensure!(tested.contains("Succeeded"), "{tested}");
    helm(&["uninstall", "shop", "--namespace", &namespace]).await?;
    place.done().await
}

#[tokio::test]
async fn the_notes_advise_an_edit_that_works_with_the_values_of_rivvens_guide() -> Result<()> {
    let chart = chart()?;
    let of_guide =
        "--set=cluster.replicas=3,image.repository=ghcr.io/hupe1980/rivven,image.tag=latest";
    for values in [of_guide, "--set=cluster.replicas=3"] {
        let mut install = vec!["install", "rivven", &chart, "--dry-run", values];
        let notes = helm(&install).await?;
        ensure!(notes.contains("docs/start/from-rivven.md"), "{notes}");
        let advice = notes.lines().find_map(|it| it.split_once("broker needs: "));
        install.extend(advice.context(notes.clone())?.1.split(' '));
        let corrected = helm(&install).await?;
        ensure!(
            corrected.contains("replicas: 1") && !corrected.contains("broker needs: "),
            "{corrected}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn a_reinstall_fails_during_the_deletion_and_can_then_adopt_what_is_left() -> Result<()> {
    let place = Place::new("reinstall").await?;
    let chart = chart()?;
    let namespace = format!("--namespace={}", place.namespace);
    let values = "--set=cluster.replicas=1,cluster.version=0.0.22,storage.size=320Mi,topics.orders.partitions=2";
    let mut install = vec!["install", "shop", &chart, &namespace, values];
    let uninstall = ["uninstall", "shop", &namespace];
    helm(&install).await?;
    place.topic_is("orders", Phase::Ready).await?;

    // This keeps the deletion from ending before Helm looks.
    let finalizers = |all: &[&str]| json!({ "metadata": { "finalizers": all } });
    place
        .patch::<Pod>("rivven-shop-0", finalizers(&["example.com/hold"]))
        .await?;
    helm(&uninstall).await?;
    let early = helm(&install).await;
    place.patch::<Pod>("rivven-shop-0", finalizers(&[])).await?;
    let refusal = early
        .err()
        .context("Helm took over a terminating cluster")?;
    ensure!(
        format!("{refusal:#}").contains("is still being deleted"),
        "{refusal:#}"
    );

    place.gone::<RivvenCluster>("shop").await?;
    place.gone::<RivvenTopic>("orders").await?;
    install.extend([
        "--set=adoptTopics=true",
        r"--set-string=annotations.rivven\.io/adopt-volumes=true",
    ]);
    helm(&install).await?;
    place.topic_is("orders", Phase::Ready).await?;
    helm(&uninstall).await?;
    place.done().await
}

#[tokio::test]
async fn the_crds_of_the_chart_name_no_release_and_are_kept_as_the_values_say() -> Result<()> {
    let chart = format!("{}-operator", chart()?);
    for (value, kept) in [("--set=crds.keep=true", 6), ("--set=crds.keep=false", 0)] {
        let only = "--show-only=templates/crds.yaml";
        let crds = helm(&[
            "template",
            "other",
            &chart,
            "--kube-version=1.28.0",
            only,
            value,
        ])
        .await?;
        ensure!(!crds.contains("meta.helm.sh"));
        assert_eq!(crds.matches("helm.sh/resource-policy: keep").count(), kept);
    }
    Ok(())
}
