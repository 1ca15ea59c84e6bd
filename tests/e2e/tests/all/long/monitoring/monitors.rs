//! Turns the monitors of the chart and of a cluster into scrape jobs, as the Prometheus operator does.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{ApiResource, DynamicObject, ListParams, Patch, PatchParams};
use kube::{Api, ResourceExt};
use rivven_e2e::operator::{RELEASE, chart, helm};
use rivven_e2e::{Place, wait};
use serde_json::{Map, Value, json};

/// The test's scrape interval. Users scrape every 30 seconds.
pub(super) const INTERVAL: &str = "5s";
/// The CRD of the monitor that the operator creates for a cluster. The Prometheus operator normally
/// installs it.
const SERVICE_MONITORS: &str = "servicemonitors.monitoring.coreos.com";

/// Converts an object's labels or annotations to Prometheus meta labels.
fn meta(object: &str, what: &str, of: &BTreeMap<String, String>) -> Map<String, Value> {
    let plain = |c: char| if c.is_ascii_alphanumeric() { c } else { '_' };
    let named = |(name, value): (&String, &String)| {
        let name: String = name.chars().map(plain).collect();
        let present = format!("__meta_kubernetes_{object}_{what}present_{name}");
        let itself = format!("__meta_kubernetes_{object}_{what}_{name}");
        [(itself, json!(value)), (present, json!("true"))]
    };
    of.iter().flat_map(named).collect()
}

/// A target with the meta labels that Prometheus documents for its service discovery.
fn target(
    namespace: &str,
    address: &str,
    port: i32,
    found: Map<String, Value>,
    more: [(&str, &str); 3],
) -> Value {
    let mut labels = found;
    for (name, value) in more.into_iter().chain([("namespace", namespace)]) {
        labels.insert(format!("__meta_kubernetes_{name}"), json!(value));
    }
    json!({ "targets": [format!("{address}:{port}")], "labels": labels })
}

/// Targets for the ports of all pods. Debian's Prometheus lacks Kubernetes service discovery.
async fn ports_of_pods(place: &Place, namespace: &str) -> Result<Vec<Value>> {
    let mut all = Vec::new();
    let pods = Api::<Pod>::namespaced(place.client.clone(), namespace);
    for pod in pods.list(&ListParams::default()).await? {
        let mut labels = meta("pod", "label", pod.labels());
        labels.extend(meta("pod", "annotation", pod.annotations()));
        let name = pod.name_any();
        // A backup's pod may be too new to have an address.
        let Some(ip) = pod.status.and_then(|status| status.pod_ip) else {
            continue;
        };
        let spec = pod.spec.context("a spec")?;
        for container in spec
            .containers
            .into_iter()
            .chain(spec.init_containers.into_iter().flatten())
        {
            for port in container.ports.into_iter().flatten() {
                let of_port = port.name.unwrap_or_default();
                let more = [
                    ("pod_name", &*name),
                    ("pod_container_port_name", &of_port),
                    ("pod_ready", "true"),
                ];
                all.push(target(
                    namespace,
                    &ip,
                    port.container_port,
                    labels.clone(),
                    more,
                ));
            }
        }
    }
    Ok(all)
}

/// Returns a scrape target for each Service port on each of the Service's pods.
async fn ports_of_services(place: &Place, namespace: &str) -> Result<Vec<Value>> {
    let mut all = Vec::new();
    let services = Api::<Service>::namespaced(place.client.clone(), namespace);
    let slices = Api::<EndpointSlice>::namespaced(place.client.clone(), namespace);
    for slice in slices.list(&ListParams::default()).await? {
        let service = services
            .get(&slice.labels()["kubernetes.io/service-name"])
            .await?;
        let (name, labels) = (
            service.name_any(),
            meta("service", "label", service.labels()),
        );
        for endpoint in &slice.endpoints {
            let pod = endpoint
                .target_ref
                .as_ref()
                .and_then(|pod| pod.name.as_deref());
            for port in slice.ports.iter().flatten() {
                let of_port = port.name.as_deref().unwrap_or_default();
                let more = [
                    ("service_name", &*name),
                    ("endpoint_port_name", of_port),
                    ("pod_name", pod.unwrap_or_default()),
                ];
                let number = port.port.context("a port")?;
                all.push(target(
                    namespace,
                    &endpoint.addresses[0],
                    number,
                    labels.clone(),
                    more,
                ));
            }
        }
    }
    Ok(all)
}

/// Converts a monitor's relabeling to the field names of Prometheus.
fn relabeling(of_monitor: &Value) -> Value {
    let spelt = |key: &str| match key {
        "sourceLabels" => "source_labels".to_owned(),
        "targetLabel" => "target_label".to_owned(),
        key => key.to_owned(),
    };
    let fields = of_monitor.as_object().into_iter().flatten();
    fields
        .map(|(key, value)| (spelt(key), value.clone()))
        .collect()
}

/// The scrape job that the Prometheus operator would generate from a monitor.
async fn job(place: &Place, monitor: &Value) -> Result<Value> {
    let (spec, metadata) = (&monitor["spec"], &monitor["metadata"]);
    let namespace = match &spec["namespaceSelector"]["matchNames"][0] {
        Value::Null => &metadata["namespace"],
        name => name,
    };
    let namespace = namespace.as_str().context("a namespace")?;
    let (object, port, endpoint, targets) = if monitor["kind"] == "PodMonitor" {
        let targets = ports_of_pods(place, namespace).await?;
        (
            "pod",
            "pod_container_port_name",
            &spec["podMetricsEndpoints"][0],
            targets,
        )
    } else {
        let targets = ports_of_services(place, namespace).await?;
        (
            "service",
            "endpoint_port_name",
            &spec["endpoints"][0],
            targets,
        )
    };
    let keep = |label: &str, value: &Value| json!({ "action": "keep", "source_labels": [label], "regex": value });
    let selector = serde_json::from_value(spec["selector"]["matchLabels"].clone())?;
    let selector = meta(object, "label", &selector);
    let mut relabelings: Vec<Value> = selector
        .iter()
        .map(|(label, value)| keep(label, value))
        .collect();
    relabelings.push(keep(
        &format!("__meta_kubernetes_{port}"),
        &endpoint["port"],
    ));
    for (label, target) in [("namespace", "namespace"), ("pod_name", "pod")] {
        let label = format!("__meta_kubernetes_{label}");
        relabelings.push(json!({ "source_labels": [label], "target_label": target }));
    }
    let own = endpoint["relabelings"].as_array();
    relabelings.extend(own.into_iter().flatten().map(relabeling));
    Ok(json!({
        "job_name": format!("{}/{}", monitor["kind"], metadata["name"]),
        "scrape_interval": endpoint["interval"],
        "scrape_timeout": endpoint["interval"],
        "metrics_path": endpoint["path"],
        "honor_labels": endpoint["honorLabels"].as_bool().unwrap_or(false),
        "static_configs": targets,
        "relabel_configs": relabelings,
    }))
}

/// The monitors that the chart renders for this operator.
async fn of_chart(place: &Place) -> Result<Vec<Value>> {
    let (chart, watched) = (chart()?, format!("watchNamespaces={{{}}}", place.namespace));
    let mut args = vec!["template", RELEASE, &chart, "--set", &watched];
    args.extend(["--kube-version", "1.28.0"]);
    args.extend(["--namespace", &place.operator()?.namespace]);
    let values = ["serviceMonitor", "podMonitor"].map(|monitor| {
        format!("metrics.{monitor}.enabled=true,metrics.{monitor}.interval={INTERVAL}")
    });
    let timeout = format!("metrics.serviceMonitor.scrapeTimeout={INTERVAL}");
    for value in values.iter().chain([&timeout]) {
        args.extend(["--set", value]);
    }
    for template in ["servicemonitor", "podmonitor"] {
        let only = format!("templates/{template}.yaml");
        args.extend(["--show-only", only.leak()]);
    }
    let objects: Vec<Value> = serde_saphyr::from_multiple(&helm(&args).await?)?;
    ensure!(objects.len() == 3, "{objects:?}");
    Ok(objects)
}

/// The monitor that the operator created for a cluster.
async fn of_cluster(place: &Place, cluster: &str) -> Result<Value> {
    let kind = ApiResource {
        group: "monitoring.coreos.com".to_owned(),
        version: "v1".to_owned(),
        api_version: "monitoring.coreos.com/v1".to_owned(),
        kind: "ServiceMonitor".to_owned(),
        plural: "servicemonitors".to_owned(),
    };
    let api = Api::<DynamicObject>::namespaced_with(place.client.clone(), &place.namespace, &kind);
    let found = wait::until("the monitor of the cluster", || async {
        Ok(api.get_opt(&format!("rivven-{cluster}")).await?)
    });
    Ok(serde_json::to_value(found.await?)?)
}

/// Installs a `ServiceMonitor` CRD that accepts any field.
pub(super) async fn define(place: &Place) -> Result<()> {
    let schema = json!({ "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true } });
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": { "name": SERVICE_MONITORS },
        "spec": {
            "group": "monitoring.coreos.com",
            "scope": "Namespaced",
            "names": { "kind": "ServiceMonitor", "plural": "servicemonitors" },
            "versions": [{ "name": "v1", "served": true, "storage": true, "schema": schema }],
        },
    });
    let api = Api::<CustomResourceDefinition>::all(place.client.clone());
    let params = PatchParams::apply("test").force();
    api.patch(SERVICE_MONITORS, &params, &Patch::Apply(&definition))
        .await?;
    wait::until("the definition of monitors", || async {
        let status = api.get(SERVICE_MONITORS).await?.status;
        let mut conditions = status
            .and_then(|status| status.conditions)
            .into_iter()
            .flatten();
        let established = conditions.any(|is| is.type_ == "Established" && is.status == "True");
        Ok(established.then_some(()))
    })
    .await
}

/// The jobs of the chart's monitors, and of this cluster's own.
pub(super) async fn jobs(place: &Place, cluster: &str) -> Result<Vec<Value>> {
    let mut monitors = of_chart(place).await?;
    monitors.push(of_cluster(place, cluster).await?);
    let mut jobs = Vec::new();
    for monitor in &monitors {
        jobs.push(job(place, monitor).await?);
    }
    Ok(jobs)
}
