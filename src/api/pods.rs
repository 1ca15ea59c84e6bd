//! The pod settings that brokers and workers share, and their validation.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{
    Affinity, EnvVar, ResourceRequirements, Toleration, TopologySpreadConstraint,
};
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::common::{default_is_empty_object, defaults, is_false};
use super::metadata::{
    annotation_problems, is_label_key, is_label_value, label_problems, selector_problems,
};
use super::quantity::nanos;
use crate::annotations;

/// User and group of pods.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct SecurityContextSpec {
    /// User id. Never root.
    #[serde(default = "user")]
    #[schemars(range(min = 1, max = 2_147_483_647))]
    pub run_as_user: i64,
    /// Group id, which also owns the volume.
    #[serde(default = "user")]
    #[schemars(range(min = 1, max = 2_147_483_647))]
    pub fs_group: i64,
    /// Set neither user nor group: the platform assigns them, as OpenShift does for each namespace.
    #[serde(default, skip_serializing_if = "is_false")]
    pub assigned_by_platform: bool,
}

default_is_empty_object!(SecurityContextSpec);

/// The disruption budget of the brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DisruptionBudget {
    /// Create a `PodDisruptionBudget`. Without one, a drain can stop several brokers at once.
    pub enabled: bool,
    /// How many brokers a drain may evict. With 0, a drain waits until you restart the broker.
    #[schemars(range(max = 1))]
    pub max_unavailable: u32,
}

impl Default for DisruptionBudget {
    fn default() -> Self {
        Self {
            enabled: true,
            max_unavailable: 1,
        }
    }
}

impl DisruptionBudget {
    pub(crate) const fn blocks_drains(self) -> bool {
        self.enabled && self.max_unavailable == 0
    }
}

defaults! {
    user: i64 = 65532;
}

// A doc comment would replace the description of the spec that includes these fields.
#[allow(missing_docs, reason = "see above")]
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Scheduling {
    /// Affinity of the pods. Default: the RivvenCluster's node affinity.
    pub affinity: Option<Affinity>,
    /// Labels of the nodes that the pods run on. Default: the RivvenCluster's `nodeSelector`. `{}` allows any node.
    #[schemars(extend("maxProperties" = 32))]
    pub node_selector: Option<BTreeMap<String, String>>,
    /// Taints that the pods tolerate. Default: the RivvenCluster's `tolerations`.
    #[schemars(length(max = 32))]
    pub tolerations: Option<Vec<Toleration>>,
    /// Priority class of the pods. Default: the RivvenCluster's priority class. An empty name means no priority class.
    #[schemars(length(max = 253))]
    pub priority_class_name: Option<String>,
}

impl Scheduling {
    pub(super) fn problems(&self) -> Vec<String> {
        let mut problems = toleration_problems(self.tolerations.as_deref().unwrap_or_default());
        problems.extend(
            self.node_selector
                .iter()
                .flat_map(|labels| selector_problems("nodeSelector", labels)),
        );
        problems
    }
}

/// The fields of a spec that customize pods.
pub(super) struct PodFields<'a> {
    pub labels: &'a BTreeMap<String, String>,
    pub annotations: &'a BTreeMap<String, String>,
    pub node_selector: &'a BTreeMap<String, String>,
    pub env: &'a [EnvVar],
    pub resources: Option<&'a ResourceRequirements>,
    pub tolerations: &'a [Toleration],
    pub spread: &'a [TopologySpreadConstraint],
}

impl PodFields<'_> {
    /// Returns the problems that Kubernetes would reject in a pod and the schema cannot express.
    pub fn problems(&self) -> Vec<String> {
        let is_variable = |name: &str| {
            !name.is_empty() && name.chars().all(|c| (' '..='~').contains(&c) && c != '=')
        };
        let invalid = self
            .env
            .iter()
            .filter(|variable| !is_variable(&variable.name));
        let mut problems = label_problems("podLabels", self.labels);
        // Each new pod would request a restart. Our other annotations are overwritten or harmless.
        let restarts = |key: &str| key == annotations::RESTART.key;
        let annotations = annotation_problems("podAnnotations", self.annotations, restarts);
        problems.extend(annotations);
        problems.extend(selector_problems("nodeSelector", self.node_selector));
        problems.extend(
            invalid
                .map(|variable| format!("env: {:?} is not a valid variable name", variable.name)),
        );
        problems.extend(resource_problems(self.resources));
        problems.extend(toleration_problems(self.tolerations));
        problems.extend(spread_problems(self.spread));
        problems
    }
}

fn spread_problems(constraints: &[TopologySpreadConstraint]) -> Vec<String> {
    let mut problems = Vec::new();
    let mut seen = BTreeSet::new();
    for (index, spread) in constraints.iter().enumerate() {
        let what = if spread.max_skew < 1 {
            "maxSkew must be at least 1"
        } else if spread.topology_key.is_empty() || !is_label_key(&spread.topology_key) {
            "topologyKey is not a valid label name"
        } else if !matches!(
            spread.when_unsatisfiable.as_str(),
            "DoNotSchedule" | "ScheduleAnyway"
        ) {
            "whenUnsatisfiable is neither DoNotSchedule nor ScheduleAnyway"
        } else if spread
            .min_domains
            .is_some_and(|min| min < 1 || spread.when_unsatisfiable != "DoNotSchedule")
        {
            "minDomains must be at least 1 and requires DoNotSchedule"
        } else if !seen.insert((&spread.topology_key, &spread.when_unsatisfiable)) {
            "topologyKey and whenUnsatisfiable duplicate another entry"
        } else {
            continue;
        };
        problems.push(format!("topologySpreadConstraints[{index}]: {what}"));
    }
    problems
}

/// Kubernetes' rules for requests and limits.
pub(super) fn resource_problems(resources: Option<&ResourceRequirements>) -> Vec<String> {
    let mut problems = Vec::new();
    let Some(resources) = resources else {
        return problems;
    };
    for (list, quantities) in [
        ("requests", &resources.requests),
        ("limits", &resources.limits),
    ] {
        for (resource, quantity) in quantities.iter().flatten() {
            let is_standard = is_standard_resource(resource);
            if !(is_standard
                || resource.starts_with("hugepages-")
                || resource.contains('/') && is_label_key(resource))
            {
                problems.push(format!(
                    "resources.{list}: {resource:?} is not a container resource"
                ));
            }
            let value = nanos(&quantity.0);
            if !is_standard && value.is_some_and(|value| value % 1_000_000_000 != 0) {
                problems.push(format!(
                    "resources.{list}.{resource}: {:?} is not a whole number",
                    quantity.0
                ));
            }
            if list == "limits" {
                problems.extend(impossible_limit(resource, &quantity.0));
            }
            if value.is_none_or(|value| value < 0) {
                problems.push(format!(
                    "resources.{list}.{resource}: {:?} is not a quantity; use a value such as 500m or 2Gi",
                    quantity.0
                ));
            }
        }
    }
    for (resource, request) in resources.requests.iter().flatten() {
        let limit = resources
            .limits
            .as_ref()
            .and_then(|limits| limits.get(resource));
        let (limit, request) = (limit.and_then(|limit| nanos(&limit.0)), nanos(&request.0));
        if limit
            .zip(request)
            .is_some_and(|(limit, request)| request > limit)
        {
            problems.push(format!(
                "resources.requests.{resource}: is more than resources.limits.{resource}; lower it"
            ));
        } else if !is_standard_resource(resource) && limit != request {
            problems
                .push(format!("resources.requests.{resource}: such a resource needs a limit that equals the request"));
        }
    }
    problems
}

/// Returns true if the resource can be overcommitted.
fn is_standard_resource(resource: &str) -> bool {
    matches!(resource, "cpu" | "memory" | "ephemeral-storage")
}

fn toleration_problems(tolerations: &[Toleration]) -> Vec<String> {
    let problem = |(index, toleration): (usize, &Toleration)| {
        toleration_problem(toleration).map(|problem| format!("tolerations[{index}]: {problem}"))
    };
    tolerations.iter().enumerate().filter_map(problem).collect()
}

/// Kubernetes' rules for a toleration.
fn toleration_problem(toleration: &Toleration) -> Option<&'static str> {
    let text = |field: &Option<String>| field.clone().unwrap_or_default();
    let (key, operator, value, effect) = (
        text(&toleration.key),
        text(&toleration.operator),
        text(&toleration.value),
        text(&toleration.effect),
    );
    let exists = operator == "Exists";
    let rules = [
        (
            matches!(operator.as_str(), "" | "Equal" | "Exists"),
            "operator is neither Equal nor Exists",
        ),
        (
            exists || !key.is_empty(),
            "without a key, operator must be Exists",
        ),
        (
            key.is_empty() || is_label_key(&key),
            "key is not a valid taint key",
        ),
        (
            !exists || value.is_empty(),
            "with operator Exists there must be no value",
        ),
        (is_label_value(&value), "value is not a valid taint value"),
        (
            matches!(
                effect.as_str(),
                "" | "NoSchedule" | "PreferNoSchedule" | "NoExecute"
            ),
            "effect must be NoSchedule, PreferNoSchedule or NoExecute",
        ),
        (
            toleration.toleration_seconds.is_none() || effect == "NoExecute",
            "tolerationSeconds requires effect NoExecute",
        ),
    ];
    rules
        .into_iter()
        .find(|(valid, _)| !valid)
        .map(|(_, problem)| problem)
}

/// No container starts with less than 1 MiB of memory. A request that small does no harm, and a
/// limit of 0 is no limit.
fn impossible_limit(resource: &str, quantity: &str) -> Option<String> {
    let min = match resource {
        "memory" => 1 << 20,
        // One block for its log.
        "ephemeral-storage" => 4096,
        _ => return None,
    };
    let bytes = super::quantity::bytes(quantity).filter(|bytes| (1..min).contains(bytes))?;
    let number = quantity.trim_end_matches(char::is_alphabetic);
    let unit = if number.parse().is_ok_and(|number: f64| number <= 16.0) {
        "Gi"
    } else {
        "Mi"
    };
    Some(format!(
        "resources.limits.{resource}: {quantity} is {bytes} B, with which no container can run; you probably meant {resource}: {number}{unit}"
    ))
}
