//! Snapshots of the rendered objects. They reveal any change of the pod template, which would restart the
//! brokers of every user who upgrades the operator.

use std::collections::BTreeMap;

use rivven_operator::annotations;
use rivven_operator::api::RivvenClusterSpec;
use rivven_operator::broker::capabilities;
use rivven_operator::cluster::render::{Input, Material, admit_operator_of, cluster, operator_of};
use rivven_operator::names;
use serde_json::json;

fn rendered(spec: serde_json::Value) -> Result<Vec<serde_json::Value>, serde_json::Error> {
    rendered_with(spec, None)
}

fn rendered_with(
    spec: serde_json::Value,
    certificate: Option<&Material>,
) -> Result<Vec<serde_json::Value>, serde_json::Error> {
    let spec: RivvenClusterSpec = serde_json::from_value(spec)?;
    let capabilities = capabilities(&spec.version);
    let input = Input {
        name: "x",
        namespace: "ns",
        uid: "uid-1",
        spec: &spec,
        has_new_defaults: false,
        capabilities,
        domain: "cluster.local",
        restarted_at: None,
        certificate,
        rules: &BTreeMap::from([
            ("rules".to_owned(), "hash-of-the-rules".to_owned()),
            (names::users_file("users"), "hash-of-the-users".to_owned()),
        ]),
    };
    Ok(cluster(&input).into_values().collect())
}

#[test]
fn a_released_broker_with_defaults() {
    insta::assert_yaml_snapshot!(rendered(json!({ "replicas": 1, "version": "0.0.22" })).unwrap());
}

#[test]
fn every_placement_and_resource_field_reaches_the_pod() {
    insta::assert_yaml_snapshot!(rendered(json!({
        "replicas": 1,
        "version": "0.0.22",
        "image": "registry.example/rivven",
        "imagePullPolicy": "Always",
        "imagePullSecrets": [{ "name": "pull" }],
        "storage": { "size": "5Gi", "storageClassName": "fast" },
        "resources": { "requests": { "cpu": "1" }, "limits": { "memory": "2Gi" } },
        "config": { "defaultPartitions": 7, "logSegmentBytes": 1_048_576, "logLevel": "debug" },
        "metrics": { "enabled": false },
        "tolerations": [{ "key": "k", "operator": "Exists" }],
        "nodeSelector": { "disk": "ssd" },
        "topologySpreadConstraints": [{ "maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule" }],
        "affinity": { "nodeAffinity": {} },
        "priorityClassName": "high",
        "podAnnotations": { "a": "1" },
        "podLabels": { "team": "orders", "app.kubernetes.io/name": "forged" },
        "serviceAccountName": "sa",
        "env": [{ "name": "TZ", "value": "UTC" }],
        "terminationGracePeriodSeconds": 90,
        "securityContext": { "runAsUser": 1000, "fsGroup": 1000 },
        "networkPolicy": { "enabled": true, "monitoringFrom": ["monitoring"], "ingressFrom": ["ingress"] },
    }))
    .unwrap());
}

#[test]
fn three_brokers_that_are_one_cluster() {
    insta::assert_yaml_snapshot!(
        rendered(json!({
            "replicas": 3,
            "version": "0.1.0",
            "config": { "defaultReplicationFactor": 3, "minInsyncReplicas": 2 },
        }))
        .unwrap()
    );
}

#[test]
fn brokers_that_serve_tls_by_a_certificate_that_is_issued() {
    let certificate = Material {
        server_name: None,
        hash: "0123".to_owned(),
        authorities: "AUTHORITIES\n".to_owned(),
        shown: "CERTIFICATE\n".to_owned(),
    };
    let issuer = json!({ "name": "internal", "kind": "ClusterIssuer" });
    let tls = json!({ "enabled": true, "issuerRef": issuer, "clientCaSecretName": "clients" });
    insta::assert_yaml_snapshot!(
        rendered_with(
            json!({ "replicas": 3, "version": "0.1.0", "tls": tls }),
            Some(&certificate)
        )
        .unwrap()
    );
}

#[test]
fn clients_from_outside() {
    let all = rendered(json!({
        "replicas": 2,
        "version": "0.1.0",
        "externalAccess": { "type": "LoadBalancer", "withoutLogin": true, "annotations": { "lb.example/internal": "true" } },
        "ingress": {
            "host": "x.example",
            "className": "nginx",
            "tlsSecretName": "x-tls",
            "annotations": { "cert-manager.io/cluster-issuer": "letsencrypt" },
        },
    }))
    .unwrap();
    insta::assert_yaml_snapshot!(all[7..]);
}

#[test]
fn mutual_tls_authentication_and_rbac_rules_reach_the_broker() {
    let all = rendered(json!({
        "replicas": 1,
        "version": "0.1.0",
        "tls": { "enabled": true, "certSecretName": "tls", "clientCaSecretName": "ca" },
        "auth": { "enabled": true, "mechanism": "mtls", "rbac": { "enabled": true, "configMapName": "rules" } },
    }))
    .unwrap();
    let file: serde_json::Value =
        serde_json::from_str(all[1]["data"]["rivven.yaml"].as_str().unwrap()).unwrap();
    let rbac = json!({ "enabled": true, "path": "/etc/rivven-rbac" });
    assert_eq!(
        file["auth"],
        json!({ "enabled": true, "mechanism": "mtls", "rbac": rbac })
    );
    let template = &all[6]["spec"]["template"];
    assert_eq!(
        template["metadata"]["annotations"][annotations::RULES.key],
        "hash-of-the-rules"
    );
    let has = |list: &serde_json::Value, entry: &serde_json::Value| {
        list.as_array().unwrap().contains(entry)
    };
    assert!(has(
        &template["spec"]["volumes"],
        &json!({ "name": "rbac", "configMap": { "name": "rules" } })
    ));
    let container = &template["spec"]["containers"][0];
    let mount = json!({ "name": "rbac", "mountPath": "/etc/rivven-rbac", "readOnly": true });
    assert!(has(&container["volumeMounts"], &mount));
    let no_login = json!({ "name": "RIVVEN_NO_REQUIRE_AUTH", "value": "true" });
    assert!(
        has(&container["env"], &no_login),
        "a certificate is no login to brokers"
    );
}

#[test]
fn scram_mounts_only_the_users_file_and_requires_a_login() {
    let auth = json!({ "enabled": true, "mechanism": "scram", "scramSecretName": "users" });
    let all = rendered(json!({ "replicas": 1, "version": "0.1.0", "auth": auth })).unwrap();
    let file: serde_json::Value =
        serde_json::from_str(all[1]["data"]["rivven.yaml"].as_str().unwrap()).unwrap();
    let users = "/etc/rivven-users/users.yaml";
    assert_eq!(
        file["auth"],
        json!({ "enabled": true, "mechanism": "scram-sha-256", "users_file": users })
    );
    let template = &all[6]["spec"]["template"];
    assert_eq!(
        template["metadata"]["annotations"][annotations::USERS.key],
        "hash-of-the-users"
    );
    let volumes = template["spec"]["volumes"].as_array().unwrap();
    let users = &volumes
        .iter()
        .find(|volume| volume["name"] == "users")
        .unwrap()["secret"];
    let only = json!([{ "key": "users.yaml", "path": "users.yaml" }]);
    assert_eq!(
        (&users["secretName"], &users["items"]),
        (&json!("users"), &only),
        "not the operator's own login"
    );
    let variables = template["spec"]["containers"][0]["env"].as_array().unwrap();
    assert!(
        variables
            .iter()
            .all(|variable| variable["name"] != "RIVVEN_NO_REQUIRE_AUTH"),
        "a login is demanded"
    );
}

#[test]
fn every_object_has_the_inherited_metadata() {
    let inherited = json!({ "labels": { "team": "orders" }, "annotations": { "example.com/owner": "a", "z": "1" } });
    let all = rendered(json!({
        "replicas": 1,
        "version": "0.1.0",
        "inheritedMetadata": inherited,
        "tls": { "enabled": true, "issuerRef": { "name": "internal" } },
        "externalAccess": { "type": "LoadBalancer", "annotations": { "lb.example/pool": "a", "z": "2" } },
        "ingress": { "host": "x.example" },
        "metrics": { "serviceMonitor": true, "serviceMonitorLabels": { "release": "prometheus" } },
    }))
    .unwrap();
    assert_eq!(all.len(), 11, "one of each kind");
    let set = all
        .iter()
        .find(|object| object["kind"] == "StatefulSet")
        .unwrap();
    let parts = [
        &set["spec"]["template"],
        &set["spec"]["volumeClaimTemplates"][0],
    ];
    for object in all.iter().chain(parts) {
        let metadata = &object["metadata"];
        assert_eq!(metadata["labels"]["team"], "orders", "{object:#}");
        assert_eq!(
            metadata["annotations"]["example.com/owner"], "a",
            "{object:#}"
        );
    }
    // The keys are recorded, so that the operator can remove them when they leave the spec.
    let noted = |kind: &str, name: &str| {
        let is = |object: &&serde_json::Value| {
            object["kind"] == kind && object["metadata"]["name"] == name
        };
        let annotations = &all.iter().find(is).unwrap()["metadata"]["annotations"];
        [annotations::LABELS.key, annotations::ANNOTATIONS.key]
            .map(|note| annotations[note].as_str().unwrap().to_owned())
    };
    assert_eq!(
        noted("Service", "rivven-x"),
        ["team", "example.com/owner,z"]
    );
    assert_eq!(
        noted("Service", "rivven-x-0-ext"),
        ["team", "example.com/owner,lb.example/pool,z"]
    );
    assert_eq!(
        noted("ServiceMonitor", "rivven-x"),
        ["release,team", "example.com/owner,z"]
    );
}

#[test]
fn prometheus_finds_each_broker_once() {
    let monitor = |spec| {
        rendered(spec)
            .unwrap()
            .into_iter()
            .find(|object| object["kind"] == "ServiceMonitor")
    };
    let metrics = json!({ "serviceMonitor": true, "serviceMonitorLabels": { "release": "prometheus" }, "scrapeInterval": "1m" });
    let tls = json!({ "enabled": true, "certSecretName": "tls" });
    insta::assert_yaml_snapshot!(
        monitor(json!({ "version": "0.1.0", "metrics": metrics, "tls": tls })).unwrap()
    );
    assert_eq!(
        monitor(json!({ "metrics": { "enabled": false, "serviceMonitor": true } })),
        None
    );
}

fn pod(spec: serde_json::Value) -> serde_json::Value {
    let all = rendered(spec).unwrap();
    all.iter()
        .find(|object| object["kind"] == "StatefulSet")
        .unwrap()["spec"]["template"]["spec"]
        .clone()
}

#[test]
fn brokers_have_pod_anti_affinity_unless_the_spec_sets_its_own() {
    let apart = &pod(json!({}))["affinity"]["podAntiAffinity"];
    let nodes =
        json!({ "nodeAffinity": { "preferredDuringSchedulingIgnoredDuringExecution": [] } });
    assert_eq!(
        pod(json!({ "affinity": nodes }))["affinity"]["podAntiAffinity"],
        *apart
    );
    let own = json!({ "podAntiAffinity": {} });
    assert_eq!(pod(json!({ "affinity": own }))["affinity"], own);
    let spread = |selector: serde_json::Value| {
        let mut constraint =
            json!({ "maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule" });
        constraint["labelSelector"] = selector;
        let pod = pod(json!({ "topologySpreadConstraints": [constraint] }));
        pod["topologySpreadConstraints"][0]["labelSelector"].clone()
    };
    assert_eq!(
        spread(json!(null)),
        json!({ "matchLabels": names::selector("x") })
    );
    assert_eq!(spread(json!({})), json!({}), "all pods, as it is written");
}

#[test]
fn assigned_by_platform_leaves_the_user_and_group_ids_unset() {
    let context =
        &pod(json!({ "securityContext": { "assignedByPlatform": true } }))["securityContext"];
    let rest = json!({
        "runAsNonRoot": true, "fsGroupChangePolicy": "OnRootMismatch", "seccompProfile": { "type": "RuntimeDefault" },
    });
    assert_eq!(*context, rest);
}

#[test]
fn brokers_listen_on_the_ip_families_of_their_services() {
    let listens = |all: &[serde_json::Value]| {
        let set = all
            .iter()
            .find(|object| object["kind"] == "StatefulSet")
            .unwrap();
        let variables = set["spec"]["template"]["spec"]["containers"][0]["env"]
            .as_array()
            .unwrap();
        variables
            .iter()
            .find(|variable| variable["name"] == "RIVVEN_BIND")
            .unwrap()["value"]
            .clone()
    };
    let families = |all: &[serde_json::Value]| -> Vec<serde_json::Value> {
        let services = all.iter().filter(|object| object["kind"] == "Service");
        services
            .map(|service| service["spec"]["ipFamilyPolicy"].clone())
            .collect()
    };
    let one = rendered(json!({})).unwrap();
    assert_eq!(
        (listens(&one), families(&one)),
        (json!("0.0.0.0:9292"), vec![json!(null), json!(null)])
    );
    let both = rendered(json!({ "ipFamilyPolicy": "PreferDualStack" })).unwrap();
    let dual = json!("PreferDualStack");
    assert_eq!(
        (listens(&both), families(&both)),
        (json!("[::]:9292"), vec![dual.clone(), dual])
    );
}

#[test]
fn istio_ambient_opens_the_tunnel_port() {
    let ports = |policy: serde_json::Value| {
        let all = rendered(json!({ "networkPolicy": policy })).unwrap();
        let policy = all
            .into_iter()
            .find(|object| object["kind"] == "NetworkPolicy")
            .unwrap();
        let rules = policy["spec"]["ingress"].as_array().unwrap().clone();
        rules
            .iter()
            .map(|rule| rule["ports"][0]["port"].as_u64())
            .collect::<Vec<_>>()
    };
    assert_eq!(ports(json!({})), [Some(9292), Some(9393), Some(9090)]);
    assert_eq!(
        ports(json!({ "istioAmbient": true })),
        [Some(9292), Some(9393), Some(9090), Some(15008)]
    );
}

#[test]
fn the_spec_selects_which_namespaces_reach_the_client_port() {
    let policy = |spec| {
        let mut all = rendered(spec).unwrap().into_iter();
        all.find(|object| object["kind"] == "NetworkPolicy")
            .unwrap()
    };
    let from = |spec| policy(spec)["spec"]["ingress"][0]["from"].clone();
    let named = |name| json!({ "namespaceSelector": { "matchLabels": { "kubernetes.io/metadata.name": name } } });
    let own = json!({ "podSelector": {} });
    let pod = json!({ "matchLabels": { "rivven.io/operator": "true" } });
    let operator = json!({ "namespaceSelector": {}, "podSelector": pod });
    assert_eq!(from(json!({})), json!([own, operator]));
    let shared = json!({ "allowedNamespaces": ["a"], "networkPolicy": { "clientsFrom": ["b"] } });
    assert_eq!(
        from(shared.clone()),
        json!([own, operator, named("a"), named("b")])
    );
    let every = json!({ "allowedNamespaces": ["*"], "networkPolicy": { "clientsFrom": [] } });
    assert_eq!(from(every)[2], json!({ "namespaceSelector": {} }));

    // Any pod can carry the operator's label, so the policy must also select its namespace.
    let mut policy = policy(shared);
    assert_eq!(operator_of(&policy), None);
    admit_operator_of("rivven-system", &mut policy);
    assert_eq!(operator_of(&policy), Some("rivven-system"));
    for (rule, peer) in [(0, 1), (2, 1)] {
        let admitted = &policy["spec"]["ingress"][rule]["from"][peer];
        let mut expected = named("rivven-system");
        expected["podSelector"] = pod.clone();
        assert_eq!(*admitted, expected);
    }
}

#[test]
fn the_longest_cluster_name_gives_valid_names_for_every_object() {
    let name = "x".repeat(45);
    // Service names and label values are limited to 63 characters.
    assert!(
        names::external_service(&name, 98).len() <= 63
            && names::headless_service(&name).len() <= 63
    );
    assert_eq!(
        names::external_ordinal("x", &names::external_service("x", 12)),
        Some(12)
    );
    assert_eq!(names::external_ordinal("x", "rivven-x-headless"), None);
}

#[test]
fn rendering_is_deterministic() {
    let spec = json!({ "replicas": 1, "version": "0.0.22" });
    assert_eq!(rendered(spec.clone()).unwrap(), rendered(spec).unwrap());
}

/// Users who run a broker without the operator get the same pod settings.
#[test]
fn the_manual_deployment_runs_a_broker_as_the_operator_does() {
    let file = include_str!("../../deploy/manual/rivven.yaml");
    let manual: Vec<serde_json::Value> = serde_saphyr::from_multiple(file).unwrap();
    let objects = rendered(json!({ "replicas": 1, "version": "0.0.22" })).unwrap();
    let pod = |objects: &[serde_json::Value]| {
        let set = objects
            .iter()
            .find(|object| object["kind"] == "StatefulSet")
            .unwrap();
        set["spec"]["template"].clone()
    };
    let (manual, ours) = (pod(&manual), pod(&objects));
    let annotation = &manual["metadata"]["annotations"][annotations::REPLAYED.key];
    assert_eq!(
        *annotation,
        ours["metadata"]["annotations"][annotations::REPLAYED.key]
    );
    assert_eq!(
        manual["spec"]["securityContext"],
        ours["spec"]["securityContext"]
    );
    for list in [
        "/spec/volumes",
        "/spec/containers/0/env",
        "/spec/containers/0/volumeMounts",
    ] {
        let ours = ours.pointer(list).unwrap().as_array().unwrap();
        for entry in manual.pointer(list).unwrap().as_array().unwrap() {
            assert!(ours.contains(entry), "{list}: {entry}");
        }
    }
}
