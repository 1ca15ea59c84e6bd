//! Nodes that fail, for the tests in `alone::nodes`. The first node runs the operator and never fails.

pub mod outage;
pub mod producer;

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::Api;
use rivven_e2e::commands::script;
use rivven_e2e::{Place, operator, wait};
use serde_json::{Value, json};

use crate::long::soak::BROKER;

pub const FAILING: [Machine; 2] = [Machine("node-2"), Machine("node-3")];
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Volumes {
    /// Only one node can reach a volume.
    Local,
    Movable,
}

impl Volumes {
    /// Puts a cluster on such a volume, on the nodes that fail.
    pub fn configure(self, spec: &mut Value) {
        spec["affinity"] = affinity();
        if self == Self::Local {
            spec["storage"]["storageClassName"] = json!("rivven-node-disk");
        }
        // Also for a movable volume, which must never be rebuilt for that.
        if let Some(rebuild) = spec.pointer_mut("/storage/rebuild") {
            rebuild["onNodeLoss"] = json!(true);
        }
    }
}

/// Returns the affinity to the nodes that fail.
pub fn affinity() -> Value {
    let nodes = json!({ "key": "kubernetes.io/hostname", "operator": "In", "values": FAILING.map(|it| it.0) });
    let required = json!({ "nodeSelectorTerms": [{ "matchExpressions": [nodes] }] });
    json!({ "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": required } })
}

/// How a cloud or node remediation tells Kubernetes that a node is dead.
#[derive(Clone, Copy, Debug)]
pub enum Declaration {
    Taint,
    Deletion,
}

/// The machine of the node with this name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Machine(pub &'static str);

impl Machine {
    pub async fn of_broker(place: &Place) -> Result<Self> {
        let node = place
            .get::<Pod>(BROKER)
            .await?
            .spec
            .and_then(|it| it.node_name);
        let found = FAILING.into_iter().find(|it| Some(it.0) == node.as_deref());
        found.with_context(|| format!("the broker is on {node:?}"))
    }

    fn other(self) -> Self {
        FAILING[usize::from(self == FAILING[0])]
    }

    fn number(self) -> &'static str {
        self.0.trim_start_matches("node-")
    }

    /// Starts the machine unless it runs, and puts its node into service.
    pub async fn boot(self, place: &Place) -> Result<()> {
        script("link.sh", &[self.number(), "up"]).await?;
        script("node.sh", &[self.number()]).await?;
        let node = Api::<Node>::all(place.client.clone())
            .uncordon(self.0)
            .await?;
        if json!(node.spec).to_string().contains(OUT_OF_SERVICE) {
            let untaint = format!("kubectl taint node {} {OUT_OF_SERVICE}-", self.0);
            place.shell(&untaint).await?;
        }
        Ok(())
    }

    pub async fn power_off(self) -> Result<()> {
        script("power-off.sh", &[self.number()]).await.map(drop)
    }

    async fn cut_off(self) -> Result<()> {
        script("link.sh", &[self.number(), "down"]).await.map(drop)
    }

    async fn not_ready(self, place: &Place) -> Result<()> {
        let look = |node: Option<Node>| {
            let mut conditions = node?.status?.conditions?.into_iter();
            conditions
                .find(|it| it.type_ == "Ready" && it.status != "True")
                .map(drop)
        };
        let nodes = Api::all(place.client.clone());
        wait::watched("the node not Ready", &nodes, self.0, look).await
    }

    async fn declare_dead(self, place: &Place, declaration: Declaration) -> Result<()> {
        let node = self.0;
        let command = match declaration {
            Declaration::Taint => {
                format!("kubectl taint node {node} {OUT_OF_SERVICE}=nodeshutdown:NoExecute")
            }
            Declaration::Deletion => format!("kubectl delete node {node}"),
        };
        place.shell(&command).await.map(drop)
    }

    async fn remove(self, place: &Place) -> Result<()> {
        self.power_off().await?;
        script("link.sh", &[self.number(), "up"]).await?;
        // Kubernetes would take a minute to delete the pods.
        let commands = format!(
            "kubectl delete node {0} --ignore-not-found
            kubectl delete pods --field-selector spec.nodeName={0} --force --wait=false",
            self.0
        );
        place.shell(&commands).await.map(drop)
    }
}

/// Runs a test with these chart values. Removes the added nodes even if it fails, because other tests expect one node.
///
/// Only one of them runs at first, so that the first failure hits all pods at once.
pub async fn with_nodes(
    name: &str,
    values: &[&str],
    test: impl AsyncFnOnce(&Place) -> Result<()>,
) -> Result<()> {
    let ours = [
        "nodeRecovery.enabled=true",
        "admissionPolicy.enabled=true",
        r"nodeSelector.kubernetes\.io/hostname=node-1",
    ];
    operator::ensure(&[&ours, values].concat()).await?;
    let place = Place::alone(name).await?;
    let result = Box::pin(async {
        FAILING[1].remove(&place).await?;
        FAILING[0].boot(&place).await?;
        test(&place).await
    })
    .await;
    if result.is_err() {
        let describe = "kubectl get nodes,pv,pvc,pods,rivvenclusters,rivvenbackups -o wide
            kubectl events | tail -n 60";
        println!(
            "{}",
            place
                .shell(describe)
                .await
                .unwrap_or_else(|error| error.to_string())
        );
    }
    let removed = async {
        for machine in FAILING {
            machine.remove(&place).await?;
        }
        place.done().await
    };
    result.and(removed.await)
}
