//! Tests which custom resources a real API server accepts and rejects, and that the operator's own
//! checks reject the remaining invalid ones.
//!
//! Needs `KUBECONFIG`. Each test has its own namespace. All objects but one topic are dry runs.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "helpers of tests fail as tests do"
)]

mod documents;
pub(crate) mod generated;
mod wrong;

use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use kube::runtime::wait::{await_condition, conditions};
use kube::{Client, ResourceExt};
use rivven_e2e::wait;
use rivven_fsm::cluster;
use rivven_operator::api::{RivvenBackup, RivvenCluster, RivvenConnect, RivvenTopic, crds};
use rivven_operator::broker::capabilities;
use serde_json::{Value, json};

/// A namespace that is deleted when the test ends.
struct Place {
    client: Client,
    namespace: String,
}

impl Place {
    async fn new(name: &str) -> Self {
        let client = Client::try_default()
            .await
            .expect("KUBECONFIG names a cluster");
        install(&client).await;
        let namespace = format!("api-{name}-{}", std::process::id());
        let object = serde_json::from_value(json!({ "metadata": { "name": namespace } })).unwrap();
        Api::<Namespace>::all(client.clone())
            .create(&PostParams::default(), &object)
            .await
            .unwrap();
        Self { client, namespace }
    }

    async fn end(self) {
        Api::<Namespace>::all(self.client)
            .delete(&self.namespace, &DeleteParams::default())
            .await
            .unwrap();
    }

    /// The URL path at which objects of this kind are created.
    fn path(&self, object: &Value) -> String {
        let (version, kind) = (
            object["apiVersion"].as_str().unwrap(),
            object["kind"].as_str().unwrap(),
        );
        let root = if version.contains('/') { "apis" } else { "api" };
        let plural = match kind {
            "NetworkPolicy" => "networkpolicies".to_owned(),
            "Ingress" => "ingresses".to_owned(),
            "StorageClass" => return format!("/{root}/{version}/storageclasses"),
            _ => format!("{}s", kind.to_lowercase()),
        };
        format!("/{root}/{version}/namespaces/{}/{plural}", self.namespace)
    }

    async fn send(&self, method: &str, path: &str, object: &Value) -> Result<Value, String> {
        let request = http::Request::builder()
            .method(method)
            .uri(path)
            .header("Content-Type", "application/json")
            .body(serde_json::to_vec(object).unwrap())
            .unwrap();
        self.client
            .request::<Value>(request)
            .await
            .map_err(|error| match error {
                kube::Error::Api(status) if status.code < 500 => status.message,
                other => panic!("the API server did not give a verdict: {other}"),
            })
    }

    /// Returns the object that the API server would store, or its reason for rejecting the object.
    async fn create(&self, object: &Value) -> Result<Value, String> {
        let mut object = object.clone();
        object["metadata"]["namespace"] = json!(self.namespace);
        self.send(
            "POST",
            &format!("{}?dryRun=All&fieldValidation=Strict", self.path(&object)),
            &object,
        )
        .await
    }

    async fn update(&self, object: &Value) -> Result<Value, String> {
        let path = format!(
            "{}/{}",
            self.path(object),
            object["metadata"]["name"].as_str().unwrap()
        );
        self.send(
            "PUT",
            &format!("{path}?dryRun=All&fieldValidation=Strict"),
            object,
        )
        .await
    }
}

/// Installs the CRDs of this build.
async fn install(client: &Client) {
    let api = Api::<CustomResourceDefinition>::all(client.clone());
    for crd in crds() {
        let mut object = json!(crd);
        object["apiVersion"] = json!("apiextensions.k8s.io/v1");
        object["kind"] = json!("CustomResourceDefinition");
        let parameters = PatchParams::apply("rivven-e2e").force().validation_strict();
        api.patch(&crd.name_any(), &parameters, &Patch::Apply(object))
            .await
            .unwrap();
        let name = crd.name_any();
        let established = await_condition(api.clone(), &name, conditions::is_crd_established());
        tokio::time::timeout(Duration::from_mins(3), established)
            .await
            .expect("the CRD is established")
            .unwrap();
    }
}

fn object(kind: &str, spec: &Value) -> Value {
    json!({ "apiVersion": "rivven.io/v1alpha1", "kind": kind, "metadata": { "name": "a" }, "spec": spec })
}

/// The paths at which `whole` lacks a value of `part`, or has a different one.
fn lost(part: &Value, whole: &Value, at: &str) -> Vec<String> {
    match (part, whole) {
        (Value::Object(part), Value::Object(whole)) => part
            .iter()
            .flat_map(|(key, value)| {
                lost(
                    value,
                    whole.get(key).unwrap_or(&Value::Null),
                    &format!("{at}.{key}"),
                )
            })
            .collect(),
        (Value::Array(part), Value::Array(whole)) if part.len() == whole.len() => part
            .iter()
            .zip(whole)
            .enumerate()
            .flat_map(|(index, (part, whole))| lost(part, whole, &format!("{at}[{index}]")))
            .collect(),
        _ if part == whole => Vec::new(),
        _ => vec![format!("{at} was {part} and is {whole}")],
    }
}

/// The problems that the operator finds in an object that the API server accepted.
fn objections(object: &Value) -> Vec<String> {
    match object["kind"].as_str().unwrap() {
        "RivvenCluster" => {
            let cluster: RivvenCluster =
                serde_json::from_value(object.clone()).expect("what is accepted can be read");
            let requested = cluster.spec.requested(&cluster.name_any());
            let capabilities = capabilities(&cluster.spec.version);
            let candidate = cluster::admission::Candidate::first(requested, capabilities);
            cluster::admission::admit(&candidate)
                .refusals()
                .iter()
                .map(|refusal| format!("{:?}: {}", refusal.reason, refusal.message))
                .collect()
        }
        "RivvenTopic" => {
            serde_json::from_value::<RivvenTopic>(object.clone())
                .expect("what is accepted can be read")
                .requested()
                .problems
        }
        "RivvenBackup" => {
            let backup: RivvenBackup =
                serde_json::from_value(object.clone()).expect("what is accepted can be read");
            backup.spec.problems(&backup.name_any())
        }
        "RivvenConnect" => {
            let connect: RivvenConnect =
                serde_json::from_value(object.clone()).expect("what is accepted can be read");
            connect.spec.problems(&connect.name_any())
        }
        // A built-in kind.
        _ => Vec::new(),
    }
}

#[tokio::test]
async fn samples_are_accepted_and_no_field_is_dropped() {
    let place = Place::new("samples").await;
    let mut accepted = 0;
    for entry in
        std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/samples"))
            .unwrap()
    {
        let path = entry.unwrap().path();
        if path.extension().is_none_or(|extension| extension != "yaml") {
            continue;
        }
        let documents: Vec<Value> =
            serde_saphyr::from_multiple(&std::fs::read_to_string(&path).unwrap()).unwrap();
        // The long suite `cluster` gives the others to cert-manager.
        let is_installed = |it: &Value| it["apiVersion"] != "cert-manager.io/v1";
        for mut sample in documents.into_iter().filter(is_installed) {
            sample["metadata"]["namespace"] = json!(place.namespace);
            let stored = place
                .create(&sample)
                .await
                .unwrap_or_else(|refusal| panic!("{}: {refusal}", path.display()));
            assert_eq!(
                lost(&sample, &stored, ""),
                Vec::<String>::new(),
                "{}",
                path.display()
            );
            objections(&stored);
            accepted += 1;
        }
    }
    println!("samples accepted: {accepted}");
    assert!(accepted >= 8);
    place.end().await;
}

#[tokio::test]
async fn immutable_fields_cannot_change() {
    let place = Place::new("change").await;
    let mut topic = object(
        "RivvenTopic",
        &json!({ "clusterRef": { "name": "none" }, "partitions": 3, "topicName": "t" }),
    );
    topic["metadata"]["namespace"] = json!(place.namespace);
    let path = place.path(&topic);
    place.send("POST", &path, &topic).await.unwrap();
    for (field, value, words) in [
        (
            "clusterRef",
            json!({ "name": "other" }),
            Some("clusterRef cannot change"),
        ),
        (
            "clusterRef",
            json!({ "name": "none", "namespace": "x" }),
            Some("clusterRef cannot change"),
        ),
        ("topicName", json!("u"), Some("topicName cannot change")),
        ("topicName", Value::Null, Some("topicName cannot change")),
        ("partitions", json!(4), None),
        ("deleteOnRemove", json!(true), None),
    ] {
        let mut changed = topic.clone();
        // Send no resourceVersion, because the operator may write to the object meanwhile.
        let stored = place
            .send("GET", &format!("{path}/a"), &Value::Null)
            .await
            .unwrap();
        changed["metadata"] = stored["metadata"].clone();
        changed["spec"][field] = value.clone();
        match (words, place.update(&changed).await) {
            (Some(words), Err(refusal)) => {
                assert!(refusal.contains(words), "{field}={value}: {refusal}");
            }
            (None, Ok(_)) => {}
            (_, verdict) => panic!("{field}={value}: {verdict:?}"),
        }
    }
    place
        .send("DELETE", &format!("{path}/a"), &json!({}))
        .await
        .unwrap();
    place.end().await;
}

#[tokio::test]
async fn the_published_openapi_schema_describes_every_field() {
    let place = Place::new("explain").await;
    // The schema is published shortly after the CRD is established.
    let openapi = wait::until("the schema", || async {
        let path = "/openapi/v3/apis/rivven.io/v1alpha1";
        Ok(place.send("GET", path, &Value::Null).await.ok())
    });
    let openapi = openapi.await.unwrap();
    let mut explained = 0;
    for kind in [
        "RivvenBackup",
        "RivvenCluster",
        "RivvenConnect",
        "RivvenRestore",
        "RivvenTopic",
        "RivvenUser",
    ] {
        let schema = &openapi["components"]["schemas"][format!("io.rivven.v1alpha1.{kind}")];
        assert!(
            schema["description"]
                .as_str()
                .is_some_and(|text| text.len() > 10),
            "{kind}: {}",
            schema["description"]
        );
        for root in ["spec", "status"] {
            let mut open = vec![(format!("{kind}.{root}"), schema["properties"][root].clone())];
            while let Some((path, node)) = open.pop() {
                assert!(
                    node["description"]
                        .as_str()
                        .is_some_and(|text| text.len() > 3),
                    "{path} is not described"
                );
                explained += 1;
                let inner = if node["items"]["properties"].is_object() {
                    node["items"].clone()
                } else {
                    node
                };
                for (name, child) in inner["properties"].as_object().into_iter().flatten() {
                    open.push((format!("{path}.{name}"), child.clone()));
                }
            }
        }
    }
    println!("fields explained: {explained}");
    assert!(explained > 400, "{explained}");
    place.end().await;
}
