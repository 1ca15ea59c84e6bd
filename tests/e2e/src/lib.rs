//! Helpers for the end-to-end tests: access to a real Kubernetes, the operator installed from its
//! chart, and conditions to wait for.
//!
//! `cargo xtask e2e` sets up the environment. Without it, every test fails with a message instead
//! of being skipped.

pub mod audit;
pub mod broker;
pub mod commands;
pub mod exchange;
pub mod load;
pub mod objects;
pub mod operator;
pub mod postgres;
pub mod quota;
pub mod wait;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Context, Result, bail};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Namespace, Node, PersistentVolumeClaim, Pod, Secret};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt};
use rivven_operator::api::{
    Phase, RivvenBackup, RivvenCluster, RivvenClusterStatus, RivvenConnect, RivvenConnectStatus,
    RivvenTopic, RivvenUser,
};
use rivven_operator::names;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use operator::Operator;

/// A variable that `cargo xtask e2e` sets.
pub fn variable(name: &str) -> Result<String> {
    std::env::var(name).with_context(|| {
        format!("{name} is not set: run the end-to-end tests by `cargo xtask e2e`")
    })
}

/// A client of the real API server.
pub async fn client() -> Result<Client> {
    variable("KUBECONFIG")?;
    let mut config = kube::Config::infer().await?;
    config.default_retry = false;
    Ok(Client::try_from(config)?)
}

/// `spec.sidecars` for tests with dozens of clusters. With the default CPU requests, a node of two cores
/// can schedule only about 30 brokers.
pub fn small_sidecars() -> Value {
    let small = json!({ "resources": { "requests": { "cpu": "1m" } } });
    json!({ "tlsProxy": small, "walTrimmer": small })
}

/// A test's own namespace, which enforces the `restricted` Pod Security Standard.
pub struct Place {
    /// The Kubernetes API client.
    pub client: Client,
    /// Name of the namespace.
    pub namespace: String,
    /// The operator that watches only this namespace. The test may kill it.
    own: Option<Operator>,
}

/// The label of test namespaces.
const LABEL: &str = "rivven.io/test";

static COUNT: AtomicU32 = AtomicU32::new(0);

impl Place {
    /// Creates the namespace, and an operator for it.
    pub async fn new(name: &str) -> Result<Self> {
        Self::with_operator(name, &[]).await
    }

    /// Like [`Self::new`], with these chart values.
    pub async fn with_operator(name: &str, values: &[&str]) -> Result<Self> {
        Self::with_guests(name, &[], values).await
    }

    /// Like [`Self::with_operator`], and the operator also watches the namespaces of `guests`.
    pub async fn with_guests(name: &str, guests: &[&str], values: &[&str]) -> Result<Self> {
        let mut place = Self::bare(name, "restricted").await?;
        let watched = [&[place.namespace.as_str()], guests].concat().join(",");
        // The operator gets its own namespace, because it must outlive the resources it finalizes.
        let beside = Self::bare(&format!("{name}-operator"), "restricted").await?;
        place.own = Some(Operator::of(&place.client, &watched, beside.namespace, values).await?);
        Ok(place)
    }

    /// Creates a namespace for a measurement, once earlier tests' deleted namespaces are gone. The
    /// cluster-wide operator ([`operator::ensure`]) manages it.
    pub async fn alone(name: &str) -> Result<Self> {
        let (client, ours) = (client().await?, ListParams::default().labels(LABEL));
        let api = Api::<Namespace>::all(client.clone());
        wait::until("the namespaces of other tests gone", || async {
            let mut left = api.list(&ours).await?.items;
            left.retain(|namespace| namespace.metadata.deletion_timestamp.is_some());
            for namespace in &left {
                Box::pin(hurry(&client, &namespace.name_any())).await?;
            }
            Ok(left.is_empty().then_some(()))
        })
        .await?;
        Self::bare(name, "restricted").await
    }

    /// Creates a namespace that enforces this Pod Security Standard, without an operator.
    pub async fn bare(name: &str, enforced: &str) -> Result<Self> {
        let client = client().await?;
        let namespace = format!(
            "{name}-{}-{}",
            std::process::id(),
            COUNT.fetch_add(1, Ordering::Relaxed)
        );
        let labels = json!({ "pod-security.kubernetes.io/enforce": enforced, LABEL: "true" });
        let object =
            serde_json::from_value(json!({ "metadata": { "name": namespace, "labels": labels } }))?;
        Api::<Namespace>::all(client.clone())
            .create(&PostParams::default(), &object)
            .await?;
        Ok(Self {
            client,
            namespace,
            own: None,
        })
    }

    /// Uses an existing namespace, which has no operator of its own.
    pub async fn existing(namespace: &str) -> Result<Self> {
        Ok(Self {
            client: client().await?,
            namespace: namespace.to_owned(),
            own: None,
        })
    }

    /// Returns the operator that watches only this namespace.
    pub fn operator(&self) -> Result<&Operator> {
        self.own.as_ref().context("an operator of its own")
    }

    /// The API of a kind in this namespace.
    pub fn api<K>(&self) -> Api<K>
    where
        K: kube::Resource<Scope = kube::core::NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// Creates a cluster of one released broker. `spec` overrides the defaults.
    pub async fn cluster(&self, name: &str, spec: Value) -> Result<RivvenCluster> {
        let mut all = json!({ "replicas": 1, "version": "0.0.22", "storage": { "size": "320Mi" } });
        overlay(&mut all, spec);
        self.create_with(name, all).await
    }

    /// Creates a cluster of three replicating brokers. `spec` overrides the defaults.
    pub async fn clustered(&self, name: &str, spec: Value) -> Result<RivvenCluster> {
        let mut all = json!({
            "replicas": 3,
            "version": "0.1.0",
            "image": "localhost/rivven-test-broker",
            "config": { "defaultReplicationFactor": 3, "minInsyncReplicas": 2 },
        });
        overlay(&mut all, spec);
        self.cluster(name, all).await
    }

    /// Creates a topic of three partitions. `spec` overrides the defaults.
    pub async fn topic(&self, name: &str, cluster: &str, spec: Value) -> Result<RivvenTopic> {
        let mut all = json!({ "clusterRef": { "name": cluster }, "partitions": 3 });
        overlay(&mut all, spec);
        self.create_with(name, all).await
    }

    /// Creates a cluster of one released broker with the defaults, and waits until it is Ready.
    pub async fn ready_cluster(&self, name: &str) -> Result<()> {
        self.cluster(name, json!({})).await?;
        self.cluster_is(name, Phase::Ready).await.map(drop)
    }

    /// Creates a topic of the cluster `x`, and waits until it is Ready.
    pub async fn ready_topic(&self, name: &str, partitions: u32) -> Result<()> {
        let spec = json!({ "partitions": partitions });
        self.topic(name, "x", spec).await?;
        self.topic_is(name, Phase::Ready).await.map(drop)
    }

    /// Like [`Self::ready_topic`], for a topic `orders` with three replicas of which two must be in sync.
    pub async fn replicated_topic(&self, partitions: u32) -> Result<()> {
        let config = json!({ "minInsyncReplicas": 2 });
        let spec = json!({ "partitions": partitions, "replicationFactor": 3, "config": config });
        self.topic("orders", "x", spec).await?;
        self.topic_is("orders", Phase::Ready).await.map(drop)
    }

    /// Changes the size of a cluster's volumes.
    pub async fn resize(&self, name: &str, size: &str) -> Result<()> {
        let spec = json!({ "storage": { "size": size } });
        self.change(name, spec).await
    }

    /// Creates or updates a Secret with these strings.
    pub async fn secret(&self, name: &str, data: &[(&str, &str)]) -> Result<()> {
        let data: serde_json::Map<String, Value> = data
            .iter()
            .map(|(key, text)| {
                (
                    (*key).to_owned(),
                    json!(ByteString(text.as_bytes().to_vec())),
                )
            })
            .collect();
        let secret = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name }, "data": data });
        self.api::<Secret>()
            .patch(
                name,
                &PatchParams::apply("test").force(),
                &Patch::Apply(&secret),
            )
            .await?;
        Ok(())
    }

    /// Waits until every pod in `before` has been replaced, and the cluster matches its spec.
    pub async fn restarted(&self, cluster: &str, before: &BTreeMap<String, String>) -> Result<()> {
        // Brokers restart one at a time, so each restart has its own timeout.
        for count in 1..=before.len() {
            self.restarted_at_least(count, cluster, before).await?;
        }
        self.as_wanted(cluster).await.map(drop)
    }

    /// Waits until `count` of the pods in `before` have been replaced.
    pub async fn restarted_at_least(
        &self,
        count: usize,
        cluster: &str,
        before: &BTreeMap<String, String>,
    ) -> Result<()> {
        let what = format!("{count} of {} brokers restarted", before.len());
        let waited = wait::until(&what, || async {
            let now = self.pods(cluster).await?;
            let is_new =
                |(pod, uid): &(&String, &String)| now.get(*pod).is_some_and(|now| now != *uid);
            Ok((before.iter().filter(is_new).count() >= count).then_some(()))
        });
        if let Err(error) = waited.await {
            bail!("{error:#}; status: {}", json!(self.status(cluster).await?));
        }
        Ok(())
    }

    /// Waits until the cluster is in `phase`.
    pub async fn cluster_is(&self, name: &str, phase: Phase) -> Result<RivvenCluster> {
        let is_so = |c: &RivvenCluster| c.status.as_ref().and_then(|s| s.phase) == Some(phase);
        let what = format!("cluster {name} {phase:?}");
        wait::watched(&what, &self.api(), name, |c| c.filter(is_so)).await
    }

    /// Waits until the topic is in `phase`.
    pub async fn topic_is(&self, name: &str, phase: Phase) -> Result<RivvenTopic> {
        let is_so = |t: &RivvenTopic| t.status.as_ref().and_then(|s| s.phase) == Some(phase);
        let what = format!("topic {name} {phase:?}");
        wait::watched(&what, &self.api(), name, |t| t.filter(is_so)).await
    }

    /// Creates a RivvenConnect that runs the released worker. `spec` overrides the defaults.
    pub async fn pipeline(&self, name: &str, cluster: &str, spec: Value) -> Result<RivvenConnect> {
        let mut all = json!({
            "clusterRef": { "name": cluster }, "version": "0.0.22", "image": "localhost/rivven-connect",
        });
        overlay(&mut all, spec);
        self.create_with(name, all).await
    }

    /// Changes the spec of a RivvenConnect, and waits until the operator has observed the change and the
    /// status satisfies `so`.
    pub async fn pipeline_changed(
        &self,
        name: &str,
        spec: Value,
        so: impl Fn(&RivvenConnectStatus) -> bool,
    ) -> Result<RivvenConnectStatus> {
        let api = self.api::<RivvenConnect>();
        let patch = Patch::Merge(json!({ "spec": spec }));
        let generation = api
            .patch(name, &PatchParams::default(), &patch)
            .await?
            .metadata
            .generation;
        let seen =
            |status: &RivvenConnectStatus| status.observed_generation >= generation && so(status);
        self.pipeline_reports(name, seen).await
    }

    /// Waits until the status of a RivvenConnect satisfies `so`.
    pub async fn pipeline_reports(
        &self,
        name: &str,
        so: impl Fn(&RivvenConnectStatus) -> bool,
    ) -> Result<RivvenConnectStatus> {
        let look = |connect: Option<RivvenConnect>| connect?.status.filter(&so);
        wait::watched(&format!("connect {name}"), &self.api(), name, look).await
    }

    /// The worker pods of a RivvenConnect.
    pub async fn workers(&self, connect: &str) -> Result<Vec<Pod>> {
        let selector = ListParams::default().labels(&format!("{}={connect}", names::CONNECT));
        Ok(self.api::<Pod>().list(&selector).await?.items)
    }

    /// Applies the sample that backs up a cluster to a volume.
    pub async fn backup(&self, cluster: &str) -> Result<()> {
        let sample = format!(
            "{}/deploy/samples/backup.yaml",
            variable("RIVVEN_E2E_ROOT")?
        );
        let mut objects: Vec<Value> =
            serde_saphyr::from_multiple(&std::fs::read_to_string(sample)?)?;
        for object in &mut objects {
            object["metadata"]["namespace"] = json!(self.namespace);
        }
        let (Some(mut backup), Some(claim)) = (objects.pop(), objects.pop()) else {
            bail!("the sample has no two objects");
        };
        backup["spec"]["clusterRef"]["name"] = json!(cluster);
        let (claim, params) = (serde_json::from_value(claim)?, PostParams::default());
        self.api::<PersistentVolumeClaim>()
            .create(&params, &claim)
            .await?;
        self.api::<RivvenBackup>()
            .create(&params, &serde_json::from_value(backup)?)
            .await?;
        Ok(())
    }

    /// The address at which pods reach this process: its source address on the route to their node.
    pub async fn host(&self) -> Result<IpAddr> {
        let nodes = Api::<Node>::all(self.client.clone())
            .list(&ListParams::default())
            .await?;
        let addresses = nodes
            .items
            .first()
            .and_then(|node| node.status.as_ref()?.addresses.clone());
        let internal = addresses
            .unwrap_or_default()
            .into_iter()
            .find(|address| address.type_ == "InternalIP");
        let node = internal.context("the node's address")?.address;
        let socket = std::net::UdpSocket::bind("0.0.0.0:0")?;
        // Connecting a UDP socket sends nothing.
        socket.connect((node.as_str(), 9))?;
        Ok(socket.local_addr()?.ip())
    }

    /// Changes the spec of a cluster.
    pub async fn change(&self, name: &str, spec: Value) -> Result<()> {
        self.patch::<RivvenCluster>(name, json!({ "spec": spec }))
            .await?;
        Ok(())
    }

    /// The status of a cluster.
    pub async fn status(&self, name: &str) -> Result<RivvenClusterStatus> {
        self.get::<RivvenCluster>(name)
            .await?
            .status
            .context("a status")
    }

    /// Waits until the cluster's status reports this reason.
    pub async fn cluster_reports(&self, name: &str, reason: &str) -> Result<RivvenClusterStatus> {
        let is_so = |status: &RivvenClusterStatus| status.reason.as_deref() == Some(reason);
        let look = |cluster: Option<RivvenCluster>| cluster?.status.filter(is_so);
        wait::watched(reason, &self.api(), name, look).await
    }

    /// Waits until the latest spec is rolled out. Unacknowledged data loss after a rebuild is allowed.
    pub async fn as_wanted(&self, name: &str) -> Result<RivvenClusterStatus> {
        let look = |cluster: Option<RivvenCluster>| {
            let cluster = cluster?;
            let generation = cluster.metadata.generation;
            cluster.status.filter(|status| {
                status.observed_generation == generation
                    && status.phase == Some(Phase::Ready)
                    && matches!(status.reason.as_deref(), Some("AsWanted" | "RecordsLost"))
            })
        };
        let what = format!("cluster {name} as wanted");
        wait::watched(&what, &self.api(), name, look).await
    }

    /// The uids of a cluster's broker pods, by name. Excludes Job pods, which have the same label.
    pub async fn pods(&self, name: &str) -> Result<BTreeMap<String, String>> {
        let cluster = format!("{}={name}", names::CLUSTER);
        let selector = format!("{cluster},app.kubernetes.io/component=broker");
        let selector = ListParams::default().labels(&selector);
        let pods = self.api::<Pod>().list(&selector).await?.items;
        Ok(pods
            .iter()
            .map(|pod| (pod.name_any(), pod.uid().unwrap_or_default()))
            .collect())
    }

    /// Deletes the cluster and waits until it is gone.
    pub async fn delete_cluster(&self, name: &str) -> Result<()> {
        self.delete::<RivvenCluster>(name).await?;
        self.gone::<RivvenCluster>(name).await
    }

    /// Deletes the namespace. Only [`Self::alone`] and the end of the test run wait for the deletion.
    pub async fn done(self) -> Result<()> {
        let namespaces = Api::<Namespace>::all(self.client.clone());
        if let Some(operator) = &self.own {
            // Delete the resources first. The operator's permissions are in the namespace, and
            // could be deleted before it has removed its finalizers.
            futures::try_join!(
                self.none_left::<RivvenConnect>(),
                self.none_left::<RivvenTopic>(),
                self.none_left::<RivvenUser>(),
                self.none_left::<RivvenCluster>()
            )?;
            operator.leave().await?;
            namespaces
                .delete(&operator.namespace, &DeleteParams::default())
                .await?;
        }
        namespaces
            .delete(&self.namespace, &DeleteParams::default())
            .await?;
        Ok(())
    }

    /// Deletes all objects of a kind, and waits until they are gone.
    async fn none_left<K: objects::Kind>(&self) -> Result<()> {
        let api = self.api::<K>();
        api.delete_collection(&DeleteParams::default(), &ListParams::default())
            .await?;
        wait::until(&format!("no {} left", K::plural(&())), || async {
            let left = api.list(&ListParams::default()).await?.items;
            if left.is_empty() {
                return Ok(Some(()));
            }
            // Boxed to keep the future small, because most polls return before this point.
            Box::pin(hurry(&self.client, &self.namespace))
                .await
                .map(|()| None)
        })
        .await
    }
}

/// Kills the terminating brokers of a namespace, because a released broker takes 15 seconds to stop
/// and the test is over.
async fn hurry(client: &Client, namespace: &str) -> Result<()> {
    static KILLED: Mutex<BTreeSet<String>> = Mutex::const_new(BTreeSet::new());
    let api = Api::<Pod>::namespaced(client.clone(), namespace);
    let brokers = ListParams::default().labels("app.kubernetes.io/component=broker");
    for pod in api.list(&brokers).await? {
        let is_stopping = pod.metadata.deletion_timestamp.is_some();
        if is_stopping && KILLED.lock().await.insert(pod.uid().unwrap_or_default()) {
            // The container may have exited already.
            let _ = broker::kill_container(&pod).await;
        }
    }
    Ok(())
}

fn overlay(base: &mut Value, over: Value) {
    match (base, over) {
        (Value::Object(base), Value::Object(over)) => {
            for (key, value) in over {
                overlay(base.entry(key).or_insert(Value::Null), value);
            }
        }
        (base, over) => *base = over,
    }
}
