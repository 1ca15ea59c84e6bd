//! Random commits to a cluster, its connect and its user, for the model of Kubernetes and the real one.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

use serde_json::{Value, json};

/// A broker with this variable passes the checks of its pod, and then cannot start.
pub const FATAL_VARIABLE: &str = "TOKIO_WORKER_THREADS";

/// Where a client is, and the least that it needs: 0 for nothing, 1 for a login, 2 for a right.
pub type Openings = BTreeSet<(&'static str, u64)>;

/// The settings of an installation. A commit draws each of them again.
pub struct Files {
    seed: u64,
    is_changed: bool,
}

/// Returns the seeds of one run, a third of the runs or all of them, by the depth.
pub fn seeds(all: u32) -> Range<u64> {
    let runs = crate::depth::size(1, all.div_ceil(3), all);
    let first = crate::seed::seed(runs);
    first..first + u64::from(runs)
}

/// Returns a number below `choices`, the same for the same arguments.
pub fn draw(seed: u64, what: impl Hash, choices: u64) -> u64 {
    let mut hasher = DefaultHasher::new();
    (seed, what).hash(&mut hasher);
    hasher.finish() % choices
}

impl Files {
    /// Returns the files before and after the commit.
    pub fn pair(seed: u64) -> [Self; 2] {
        [false, true].map(|is_changed| Self { seed, is_changed })
    }

    fn get(&self, setting: &str, choices: u64) -> u64 {
        draw(self.seed, (setting, self.is_changed), choices)
    }

    fn has(&self, change: &str) -> bool {
        self.is_changed && self.get(change, 3) == 0
    }

    fn has_logins(&self) -> bool {
        self.get("auth", 4) > 0
    }

    /// Whether the files ask for external access without logins, which the operator blocks.
    fn is_blocked(&self) -> bool {
        self.get("network", 4) == 3 && !self.has_logins()
    }

    /// Returns the reason of the cluster once it runs with these files.
    pub fn reason(&self) -> &'static str {
        if self.is_blocked() {
            "ExternalAccessBlocked"
        } else {
            "AsWanted"
        }
    }

    /// Returns the cluster `x`, the connect `p` and the user `app`. Their certificate is in the Secret `tls`.
    pub fn objects(&self, namespace: &str, is_window_open: bool) -> [Value; 3] {
        let tls = match self.get("tls", 2) {
            0 => json!({}),
            _ => json!({ "enabled": true, "certSecretName": "tls" }),
        };
        let topic = format!("t{}", self.get("topic", 2));
        let source = json!({ "name": "a", "connector": "datagen", "topic": topic, "datagen": { "eventsPerSecond": 2 } });
        let sink = json!({ "name": "b", "connector": "stdout", "topics": [topic], "consumerGroup": "b", "startOffset": "earliest" });
        let of_x = json!({ "name": "x" });
        let connect = json!({ "clusterRef": of_x, "image": "bundled", "tls": tls, "sources": [source], "sinks": [sink] });
        let user = json!({ "clusterRef": of_x, "rotationGraceSeconds": self.get("grace", 2) });
        [("RivvenCluster", "x", self.cluster(&tls, is_window_open)), ("RivvenConnect", "p", connect), ("RivvenUser", "app", user)].map(|(kind, name, spec)| {
            let metadata = json!({ "name": name, "namespace": namespace });
            json!({ "apiVersion": "rivven.io/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec })
        })
    }

    fn cluster(&self, tls: &Value, is_window_open: bool) -> Value {
        let logins = |mode, rules| json!({ "enabled": true, "mechanism": "scram", "mode": mode, "rbac": { "enabled": rules } });
        let mut spec = json!({
            "replicas": 1, "version": "0.0.22", "tls": tls,
            "storage": { "size": if self.has("storage") { "2Gi" } else { "1Gi" } },
            "resources": { "requests": { "memory": if self.has("memory") { "256Mi" } else { "128Mi" } } },
        });
        match self.get("auth", 4) {
            0 => {}
            1 => spec["auth"] = logins("Audit", false),
            level => spec["auth"] = logins("Enforce", level == 3),
        }
        match self.get("network", 4) {
            0 => {}
            1 => spec["networkPolicy"] = json!({ "clientsFrom": ["team"] }),
            2 => spec["networkPolicy"] = json!({ "clientsFrom": ["*"] }),
            _ => spec["externalAccess"] = json!({ "type": "NodePort" }),
        }
        if self.has("broken") {
            spec["env"] = json!([{ "name": FATAL_VARIABLE, "value": "0" }]);
        }
        if !is_window_open {
            spec["maintenanceWindows"] =
                json!([{ "schedule": "0 3 15 7 *", "durationMinutes": 30 }]);
        }
        spec
    }

    /// Returns who may connect by these files.
    pub fn openings(&self) -> Openings {
        let network = if self.is_blocked() {
            0
        } else {
            self.get("network", 4)
        };
        openings(network, self.get("auth", 4).saturating_sub(1))
    }
}

/// Returns who can connect, if the network reaches this far and clients need this much.
pub fn openings(network: u64, needs: u64) -> Openings {
    let places = (0..=network).zip(["namespace", "team", "Kubernetes", "outside"]);
    places
        .flat_map(|(_, place)| (needs..3).map(move |has| (place, has)))
        .collect()
}

/// Returns how far a network policy and an external Service reach, for [`openings`].
pub fn network(policy: &Value, is_external: bool) -> u64 {
    let from = policy["spec"]["ingress"][0]["from"].as_array();
    match from.filter(|_| !is_external) {
        None => 3,
        Some(from) if from.contains(&json!({ "namespaceSelector": {} })) => 2,
        Some(from) => u64::from(json!(from).to_string().contains("team")),
    }
}

/// Returns true if the Service selects the pod.
pub fn leads_to(service: &Value, pod: &Value) -> bool {
    let (selector, labels) = (&service["spec"]["selector"], &pod["metadata"]["labels"]);
    let selector = selector.as_object();
    selector.is_some_and(|it| it.iter().all(|(key, value)| labels[key] == *value))
}

/// Checks the reason of a cluster after the revert to `before`. Only these two changes may remain.
pub fn is_reverted(status: &Value, before: &Files) -> bool {
    let expected = if status["storage"] == "1Gi" {
        before.reason()
    } else {
        "StorageShrinkRefused"
    };
    status["reason"] == expected || status["reason"] == "LoginsEnded" && !before.has_logins()
}
