//! Records which topics were created for connects, so that a `RivvenTopic` of the same `kubectl apply` can
//! adopt its topic. The record is on the cluster, where another namespace cannot forge it.

use chrono::{DateTime, SubsecRound, Utc};
use kube::ResourceExt;
use rivven_fsm::topic::Adoption;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::annotations::{self, Annotation, Annotations, Json};
use crate::api::{RivvenCluster, RivvenConnect, RivvenTopic};
use crate::k8s::key::ObjectKey;
use crate::k8s::write::error::StepError;
use crate::k8s::write::executor::Executor;

/// All annotations of the cluster share 256 KiB.
const MAX_RECORDED: usize = 100;
const MAX_CONFLICTS: usize = 5;

#[derive(Serialize, Deserialize)]
struct Created {
    /// The uid of the cluster, so that an entry of another cluster's export does not count. Release 0.2.0 wrote none.
    #[serde(default)]
    cluster: Option<String>,
    topic: String,
    namespace: String,
    at: DateTime<Utc>,
}

const CREATED: Annotation<Json<Vec<Created>>> = annotations::CONNECT_TOPICS.holding();

fn recorded(cluster: &RivvenCluster) -> Vec<Created> {
    let mut all = cluster.annotations().load(CREATED).unwrap_or_default();
    all.retain(|it| it.cluster.is_none() || it.cluster == cluster.metadata.uid);
    all
}

/// Returns when the object's topic was created for a connect of its namespace.
pub(crate) fn created_at(cluster: &RivvenCluster, topic: &RivvenTopic) -> Option<DateTime<Utc>> {
    let (own, name) = (ObjectKey::of(topic).namespace, topic.topic_name());
    let all = recorded(cluster);
    let found = all
        .iter()
        .find(|it| it.topic == name && it.namespace == own)?;
    Some(found.at)
}

/// Records that this missing topic is created for the connect `at` this time. `None` withdraws that.
pub(crate) async fn record(
    executor: &Executor,
    connect: &RivvenConnect,
    topic: &str,
    at: Option<DateTime<Utc>>,
) -> Result<(), StepError> {
    let own = ObjectKey::of(connect).namespace;
    let (namespace, name) = connect.spec.cluster_ref.target(own);
    let mut conflicts = 0;
    loop {
        let cluster = executor.api::<RivvenCluster>(namespace).get(name).await?;
        let mut all = recorded(&cluster);
        let is_own = |it: &Created| it.topic == topic && it.namespace == own;
        if at.is_some_and(|at| {
            all.iter()
                .any(|it| is_own(it) && at - it.at < Adoption::WINDOW)
        }) {
            return Ok(());
        }
        all.retain(|it| it.topic != topic);
        let created = at.map(|at| Created {
            cluster: cluster.uid(),
            topic: topic.to_owned(),
            namespace: own.to_owned(),
            at: at.trunc_subsecs(0),
        });
        all.splice(0..0, created);
        all.truncate(MAX_RECORDED);
        let metadata = json!({ "resourceVersion": cluster.resource_version(), "annotations": CREATED.patch(Some(&all)) });
        match executor
            .merge::<RivvenCluster>(namespace, name, json!({ "metadata": metadata }))
            .await
        {
            // No later reconcile would repeat a withdrawal.
            Err(StepError::Moved(_)) if conflicts < MAX_CONFLICTS => conflicts += 1,
            // A policy that protects the cluster must not keep a connect from starting.
            Err(error) if error.is_refusal() => return Ok(()),
            outcome => return outcome,
        }
    }
}
