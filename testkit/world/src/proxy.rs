//! A fake of the proxy that checks logins and guards the disk, and of the kubelet that mounts its policy.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use k8s_openapi::ByteString;
use rivven_broker_client::access::{LimitedLogins, Mode, Policy, Status, Usage, hash};
use rivven_contract::disk::{Compaction, DiskHealth, DiskUsage};
use rivven_contract::proxy::ProxyHealth;
use rivven_operator::api::quantity::bytes;
use rivven_protocol::{Request, Response};
use rivven_sim::Sim;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::Instant;

mod tls;

/// The kubelet refreshes a mounted Secret after this time, or when its pod changes.
const KUBELET_SYNC: Duration = Duration::from_secs(90);

struct Mounted {
    /// The pod's uid and annotations at the last refresh.
    pod: Value,
    at: Instant,
    hash: String,
    policy: Arc<Policy>,
}

/// The proxy of the cluster `x`. It also serves TLS and checks logins for all other clusters.
#[derive(Default)]
pub struct Proxy {
    /// The directions in which a quota delays each login.
    pub limited_logins: Mutex<serde_json::Map<String, Value>>,
    /// The partitions and the stored bytes of each guest namespace that has any.
    pub stored: Mutex<BTreeMap<String, (u64, u64)>>,
    /// By the namespace and name of the cluster.
    mounted: Mutex<BTreeMap<(String, String), Mounted>>,
    /// While this is set, the kubelet refreshes nothing.
    pub is_frozen: Mutex<bool>,
    /// It stands for the proxy of an earlier release, which knows no audit of rules and takes no list of topics.
    pub is_old: Mutex<bool>,
    /// The last list of the topics that have a `RivvenTopic`.
    pub managed_topics: Mutex<Option<String>>,
    pub disk: Mutex<Disk>,
    pub tls: tls::Tls,
}

/// The disk of a broker, as its proxy measures it.
#[derive(Default)]
pub struct Disk {
    /// `None`: the file system reports no size.
    pub used: Option<u64>,
    /// The size of a file system that the volume shares with others.
    pub shared: Option<u64>,
    /// The uid of the pod whose broker has met an I/O error.
    pub failed_pod: Option<String>,
    /// What fills it, as `/health` has it.
    pub contents: Value,
    /// The topics whose compaction is limited, as `/health` has them.
    pub limited: Vec<Value>,
}

/// The login of one connection.
#[derive(Default)]
pub struct Login {
    namespace: String,
    cluster: String,
    name: String,
    exchanged: String,
    is_done: bool,
}

impl Login {
    /// Begins a connection to the proxy in this pod, if that checks logins.
    pub fn to(pod: &Value) -> Option<Self> {
        pod["metadata"]["annotations"].get("rivven.io/logins")?;
        let (namespace, cluster) = cluster_of(pod);
        Some(Self {
            namespace: namespace.to_owned(),
            cluster: cluster.to_owned(),
            ..Self::default()
        })
    }
}

/// Returns the namespace and name of a pod's cluster.
fn cluster_of(pod: &Value) -> (&str, &str) {
    let metadata = &pod["metadata"];
    let name = metadata["labels"]["rivven.io/cluster"].as_str();
    (metadata["namespace"].as_str().unwrap(), name.unwrap_or("x"))
}

fn typed<T: DeserializeOwned>(given: Value) -> T {
    serde_json::from_value(given).unwrap()
}

pub fn decoded(base64: &Value) -> Option<Vec<u8>> {
    let bytes: ByteString = serde_json::from_value(base64.clone()).ok()?;
    Some(bytes.0)
}

fn encoded(bytes: &[u8]) -> String {
    serde_json::from_value(json!(ByteString(bytes.to_vec()))).unwrap()
}

impl Proxy {
    /// Returns the policy in force and its hash, if the broker's pod has a proxy that checks logins.
    pub fn policy(&self, sim: &Sim) -> Option<(Arc<Policy>, String)> {
        self.policy_of(sim, ("default", "x"))
    }

    fn policy_of(
        &self,
        sim: &Sim,
        (namespace, cluster): (&str, &str),
    ) -> Option<(Arc<Policy>, String)> {
        let metadata = &sim.shared("pods", namespace, &format!("rivven-{cluster}-0"))?["metadata"];
        metadata["annotations"].get("rivven.io/logins")?;
        let pod = json!([metadata["uid"], metadata["annotations"]]);
        let mut mounted = self.mounted.lock().unwrap();
        let is_due = |it: &Mounted| it.pod != pod || it.at.elapsed() >= KUBELET_SYNC;
        let key = (namespace.to_owned(), cluster.to_owned());
        if mounted.get(&key).is_none_or(is_due)
            && !*self.is_frozen.lock().unwrap()
            && let Some(secret) = sim.get("secrets", namespace, &format!("rivven-{cluster}-access"))
            && let Some(file) = decoded(&secret["data"]["access.json"])
            && let Ok(policy) = serde_json::from_slice(&file)
        {
            let (at, hash, policy) = (Instant::now(), hash(&file), Arc::new(policy));
            mounted.insert(
                key.clone(),
                Mounted {
                    pod,
                    at,
                    hash,
                    policy,
                },
            );
        }
        let mounted = mounted.get(&key);
        Some(
            mounted
                .map(|it| (it.policy.clone(), it.hash.clone()))
                .unwrap_or_default(),
        )
    }

    /// Returns the error for which the proxy of this pod refuses records.
    pub fn io_error(&self, pod: &Value) -> Option<&'static str> {
        let disk = self.disk.lock().unwrap();
        (pod["metadata"]["uid"] == *disk.failed_pod.as_ref()?)
            .then_some("I/O error: No space left on device (os error 28)")
    }

    /// Adds the disk to the proxy's part of `/health`, if the proxy of this pod guards it and the test has set none.
    pub fn health(&self, sim: &Sim, pod: &Value, report: Value) -> Value {
        if pod["metadata"]["annotations"]["rivven.io/disk-guard"].is_null()
            || report["disk"].is_object()
        {
            return report;
        }
        let given: Option<ProxyHealth> = typed(report);
        json!(ProxyHealth {
            takes_managed_topics: !*self.is_old.lock().unwrap(),
            limited_logins: Some(self.limited_logins()),
            disk: Some(self.disk_health(sim, pod)),
            ..given.unwrap_or_default()
        })
    }

    fn limited_logins(&self) -> LimitedLogins {
        typed(json!(*self.limited_logins.lock().unwrap()))
    }

    fn disk_health(&self, sim: &Sim, pod: &Value) -> DiskHealth {
        const RESERVE: u64 = 64 << 20;
        let io_error = self.io_error(pod).map(str::to_owned);
        let disk = self.disk.lock().unwrap();
        let is_current = !pod["metadata"]["annotations"]["rivven.io/compaction-guard"].is_null();
        let usage = disk.used.map(|used| {
            let claim = sim
                .get("persistentvolumeclaims", "default", "data-rivven-x-0")
                .unwrap();
            let own = sim.volume_size(&claim).as_deref().and_then(bytes);
            let available = disk.shared.or(own).unwrap().saturating_sub(used);
            DiskUsage {
                used_bytes: used,
                available_bytes: available,
                preallocated_bytes: is_current.then_some(0),
                writable_bytes: is_current.then(|| available.saturating_sub(RESERVE)),
                ..DiskUsage::default()
            }
        });
        DiskHealth {
            full: usage.is_some_and(|it| it.available_bytes < RESERVE),
            io_error,
            usage,
            contents: is_current.then(|| typed(disk.contents.clone())).flatten(),
            compaction: is_current.then(|| Compaction {
                memory_limit_bytes: Some(128 << 20),
                limited: typed(json!(disk.limited)),
            }),
            ..DiskHealth::default()
        }
    }

    /// Returns the answer of `/proxy/status`.
    pub fn status(&self, sim: &Sim, pod: &Value) -> Option<String> {
        let mut status = self.tls.status(sim, pod);
        if let Some((policy, hash)) = self.policy_of(sim, cluster_of(pod)) {
            let is_current = !*self.is_old.lock().unwrap();
            let access = status.get_or_insert_default().access.insert(Status {
                policy: Some(hash),
                mode: policy.mode,
                audit_rules: policy.audit_rules && is_current,
                quotas: is_current,
                ..Status::default()
            });
            if is_current {
                access.guests = Some(self.usage(&policy));
                access.limited_logins = self.limited_logins();
            }
        }
        status.map(|it| json!(it).to_string())
    }

    fn usage(&self, policy: &Policy) -> BTreeMap<String, Usage> {
        let stored = self.stored.lock().unwrap();
        let guests = policy.guests.iter().map(|(namespace, guest)| {
            let (partitions, stored_bytes) = stored.get(namespace).copied().unwrap_or_default();
            let usage = Usage {
                partitions,
                partition_limit: guest.partitions.unwrap_or(4096),
                stored_bytes,
                storage_limit: guest.storage_bytes,
            };
            (namespace.clone(), usage)
        });
        guests.collect()
    }

    /// Returns the response to a list of the topics that have a `RivvenTopic`.
    pub fn take_managed_topics(&self, request: &Request) -> Option<Response> {
        let Request::AlterTopicConfig { topic, configs } = request else {
            return None;
        };
        let list = configs
            .iter()
            .find(|it| it.key == "rivven.managed.topics")?;
        self.managed_topics.lock().unwrap().clone_from(&list.value);
        Some(Response::TopicConfigAltered {
            topic: topic.clone(),
            changed_count: 1,
        })
    }

    /// Returns the response to a request that does not reach the broker.
    pub fn intercept(&self, sim: &Sim, login: &mut Login, request: &Request) -> Option<Response> {
        let (policy, _) = self.policy_of(sim, (&login.namespace, &login.cluster))?;
        let passwords = |name: &str| policy.users.get(name).map_or(&[][..], |it| &it.passwords);
        Some(match request {
            Request::ScramClientFirst { message } => {
                let first = str::from_utf8(&message[3..]).unwrap();
                let (name, nonce) = first[2..].split_once(',').unwrap();
                let salt = encoded(passwords(name).first().map_or(&[0], |it| &it.salt[..]));
                let challenge = format!("{nonce}x,s={salt},i=4096");
                (login.name, login.exchanged) = (name.to_owned(), format!("{first},{challenge}"));
                Response::ScramServerFirst {
                    message: challenge.into(),
                }
            }
            Request::ScramClientFinal { message } => {
                let (last, proof) = str::from_utf8(message).unwrap().split_once(",p=").unwrap();
                let proof = decoded(&json!(proof)).unwrap().try_into().unwrap();
                let all = format!("{},{last}", login.exchanged);
                let signature = passwords(&login.name)
                    .iter()
                    .find_map(|it| it.verify(&all, &proof));
                login.is_done = signature.is_some();
                let message = signature.map_or("e=wrong password".to_owned(), |it| {
                    format!("v={}", encoded(&it))
                });
                Response::ScramServerFinal {
                    message: message.into(),
                    session_id: None,
                    expires_in: None,
                }
            }
            Request::Handshake { .. } | Request::Ping => return None,
            _ if policy.mode == Mode::Audit || login.is_done && policy.is_admin(&login.name) => {
                return None;
            }
            _ => Response::Error {
                message: "AUTHENTICATION_REQUIRED".to_owned(),
            },
        })
    }
}
