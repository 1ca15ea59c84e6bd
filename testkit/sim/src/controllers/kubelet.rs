//! Scheduler and kubelet: move pods from Pending to Ready, or to the state that their `Behaviour` sets.

use std::collections::BTreeMap;
use std::sync::Arc;

use chrono::{DateTime, Duration, Utc};
use serde_json::{Value, json};

use super::Nodes;
use super::csi;
use super::volumes::VolumeBehaviour;
use crate::json::{condition, deleting, int, list, text};
use crate::store::{Key, Store};

/// How a pod behaves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Behaviour {
    /// Starts and becomes ready.
    #[default]
    Ok,
    /// Runs, but never becomes ready, or loses its readiness.
    NeverReady,
    /// Exits with an error soon after each start; the text is the end of its log.
    CrashLoop(String),
    /// The same for the first container only; the others run.
    FirstCrashes(String),
    /// Is OOM-killed soon after each start.
    OomKilled,
    /// The pod's image cannot be pulled.
    ImagePullFails,
    /// The pod's container cannot be created; the text is the error message.
    ConfigError(String),
    /// Cannot be scheduled; the text is the scheduler's message.
    Unschedulable(String),
    /// Is ready briefly, then exits successfully. Its restart policy decides whether it restarts.
    Ends,
    /// Is ready briefly, then exits with this code and termination message.
    EndsWith(i32, String),
    /// Is never created: a quota or a policy rejects it with this message.
    Forbidden(String),
    /// Ignores SIGTERM, and so remains until its grace period is over.
    Stubborn,
    /// Stays in `ContainerCreating`, as when its volume cannot be mounted.
    Creating,
    /// The image of the last container cannot be pulled; the other containers run.
    SidecarPullFails,
    /// The program of the last container does not exist, which is reported as CRI-O does; the others run.
    SidecarLacksProgram,
    /// The container or init container of this name waits, for this reason.
    Waits(&'static str, &'static str),
    /// The first init container exits with this code at each attempt.
    InitExits(i32),
}

impl Behaviour {
    /// A container with this image keeps running when the others exit, like the proxy of a mesh.
    pub const ENDLESS_IMAGE: &str = "localhost/endless:1";
    /// A container or init container with this image never starts, whatever the others do.
    pub const MISSING_IMAGE: &str = "localhost/missing-sidecar:1";
}

fn never_exits(status: &Value) -> bool {
    [Behaviour::ENDLESS_IMAGE, Behaviour::MISSING_IMAGE].contains(&text(status, "/image"))
}

pub(crate) fn behaviour(nodes: &Nodes, pod: &Value) -> Behaviour {
    nodes
        .rules
        .iter()
        .rev()
        .find_map(|rule| rule(pod))
        .or_else(|| {
            let args = &pod["spec"]["containers"][0]["args"];
            (args[0] == "--version" || args[2] == "validate").then_some(Behaviour::Ends)
        })
        .unwrap_or_default()
}

fn pods(store: &Store) -> Vec<(Key, Arc<Value>)> {
    store
        .list("", "pods", None)
        .map(|(k, p)| (k.clone(), p.clone()))
        .collect()
}

/// Schedules each pod whose claims are bound on the node with the fewest pods (the first, in a tie).
pub(crate) fn schedule(store: &mut Store, nodes: &Nodes) {
    let (pods, mut load) = (pods(store), BTreeMap::<String, usize>::new());
    for (_, pod) in &pods {
        *load.entry(text(pod, "/spec/nodeName").into()).or_default() += 1;
    }
    for (key, pod) in pods {
        if !text(&pod, "/spec/nodeName").is_empty() || deleting(&pod) {
            continue;
        }
        let unbound = claims(&pod).any(|claim| {
            let claim = store.get(&Key::core("persistentvolumeclaims", &key.namespace, claim));
            claim.is_none_or(|c| text(c, "/status/phase") != "Bound" || deleting(c))
        });
        let open = store
            .list("", "nodes", None)
            .filter(|(k, n)| n["spec"]["unschedulable"] != true && up(store, &k.name));
        let node = open
            .min_by_key(|(k, _)| load.get(&k.name).copied().unwrap_or(0))
            .map(|(k, _)| k.name.clone());
        let refusal = match behaviour(nodes, &pod) {
            Behaviour::Unschedulable(why) => Some(why),
            _ if unbound && nodes.volumes == VolumeBehaviour::NoDriver => continue,
            _ if unbound => Some("pod has unbound immediate PersistentVolumeClaims".to_owned()),
            _ if node.is_none() => {
                Some("0 nodes are available: 3 node(s) were unschedulable".to_owned())
            }
            _ => None,
        };
        if let (None, Some(node)) = (&refusal, &node) {
            *load.entry(node.clone()).or_default() += 1;
        }
        let now = store.timestamp();
        store.edit(&key, |p| {
            if let Some(why) = refusal {
                set_condition(
                    p,
                    "PodScheduled",
                    false,
                    Some(("Unschedulable", &why)),
                    &now,
                );
            } else {
                p["spec"]["nodeName"] = node.into();
                set_condition(p, "PodScheduled", true, None, &now);
            }
        });
    }
}

/// Whether a node is up. A node without conditions counts as up; tests set `Ready: Unknown` to fail it.
fn up(store: &Store, node: &str) -> bool {
    let node = store.get(&Key::core("nodes", "", node));
    node.is_some_and(|n| matches!(condition(n, "Ready"), "" | "True"))
}

/// Names of the claims a pod mounts.
pub(super) fn claims(pod: &Value) -> impl Iterator<Item = &str> {
    list(pod, "/spec/volumes")
        .iter()
        .map(|v| text(v, "/persistentVolumeClaim/claimName"))
        .filter(|c| !c.is_empty())
}

fn set_condition(o: &mut Value, kind: &str, holds: bool, why: Option<(&str, &str)>, now: &str) {
    let status = if holds { "True" } else { "False" };
    let mut conditions = list(o, "/status/conditions").to_vec();
    let mut new = json!({ "type": kind, "status": status, "lastTransitionTime": now });
    if let Some((reason, message)) = why {
        new["reason"] = reason.into();
        new["message"] = message.into();
    }
    match conditions.iter_mut().find(|c| c["type"] == kind) {
        Some(old) => {
            if old["status"] == status {
                new["lastTransitionTime"] = old["lastTransitionTime"].clone();
            }
            *old = new;
        }
        None => conditions.push(new),
    }
    o["status"]["conditions"] = conditions.into();
}

/// Advances every pod on a reachable node by one stage.
pub(crate) fn run(store: &mut Store, nodes: &Nodes) {
    let now = store.timestamp();
    for (key, pod) in pods(store) {
        let node = text(&pod, "/spec/nodeName");
        if node.is_empty() {
            continue;
        }
        if !up(store, node) {
            // The node controller marks the pods of an unreachable node as not ready.
            store.edit(&key, |p| {
                set_condition(
                    p,
                    "Ready",
                    false,
                    Some(("NodeLost", "node does not answer")),
                    &now,
                );
            });
            continue;
        }
        let behaviour = behaviour(nodes, &pod);
        if deleting(&pod) {
            terminate(store, &key, &pod, &behaviour);
            continue;
        }
        if matches!(text(&pod, "/status/phase"), "Succeeded" | "Failed") {
            continue;
        }
        if pod["spec"]["activeDeadlineSeconds"] == 1 {
            store.edit(&key, |p| {
                p["status"]["phase"] = "Failed".into();
                p["status"]["reason"] = "DeadlineExceeded".into();
            });
            continue;
        }
        if pod["spec"]["restartPolicy"] != "Always"
            && pod["status"]["containerStatuses"][0]["state"]["terminated"].is_object()
            && list(&pod, "/status/containerStatuses")
                .iter()
                .any(never_exits)
        {
            continue;
        }
        let can_mount = match nodes.volumes {
            VolumeBehaviour::Csi(driver) => claims(&pod).all(|name| {
                let claim = Key::core("persistentvolumeclaims", &key.namespace, name);
                csi::grow_file_system(store, &claim, &pod, driver)
            }),
            _ => true,
        };
        // Neither time nor a missing Secret changes a healthy pod whose containers all run.
        let version = text(&pod, "/metadata/resourceVersion");
        let is_healthy = behaviour == Behaviour::Ok;
        if is_healthy && store.settled_pods.contains(version) {
            continue;
        }
        let missing = missing(store, &key.namespace, &pod)
            .or((!can_mount).then(|| ("ContainerCreating", String::new())));
        let serial = store.serial;
        let mut starts = 0;
        let instant = store.now;
        let changed = store.edit(&key, |p| {
            starts = advance(p, &behaviour, missing, instant, serial);
        });
        store.serial += starts;
        if is_healthy && !changed && condition(&pod, "Ready") == "True" {
            store.settled_pods.insert(version.to_owned());
        }
    }
}

/// First stops the containers, then removes the pod.
fn terminate(store: &mut Store, key: &Key, pod: &Value, behaviour: &Behaviour) {
    let now = store.timestamp();
    if *behaviour == Behaviour::Stubborn
        && time(text(pod, "/metadata/deletionTimestamp")).is_some_and(|t| store.now < t)
    {
        return;
    }
    if condition(pod, "Ready") == "True" {
        store.edit(key, |p| {
            ready(p, false, &now);
            each_status(p, |s| {
                let id = s["containerID"].clone();
                s["state"] = json!({ "terminated": { "exitCode": 0, "reason": "Completed", "finishedAt": now, "containerID": id } });
            });
        });
        return;
    }
    // With a grace period of 0, the store removes the pod once it has no finalizers.
    store.edit(key, |p| {
        p["metadata"]["deletionGracePeriodSeconds"] = 0.into();
    });
}

fn time(text: &str) -> Option<DateTime<Utc>> {
    DateTime::parse_from_rfc3339(text).ok().map(Into::into)
}

fn each_status(pod: &mut Value, change: impl FnMut(&mut Value)) {
    crate::json::each_mut(&mut pod["status"], "containerStatuses").for_each(change);
}

fn ready(pod: &mut Value, is: bool, now: &str) {
    let why = (!is).then_some(("ContainersNotReady", "containers with unready status"));
    set_condition(pod, "ContainersReady", is, why, now);
    set_condition(pod, "Ready", is, why, now);
    each_status(pod, |s| s["ready"] = is.into());
}

/// The waiting reason and message of a pod that refers to a missing Secret or ConfigMap. A missing
/// volume source blocks the pod before its containers start; a missing env source blocks their start.
fn missing(store: &Store, namespace: &str, pod: &Value) -> Option<(&'static str, String)> {
    let absent =
        |plural: &str, name: &str| store.get(&Key::core(plural, namespace, name)).is_none();
    for volume in list(pod, "/spec/volumes") {
        for (plural, source, name) in [
            ("secrets", &volume["secret"], "/secretName"),
            ("configmaps", &volume["configMap"], "/name"),
        ] {
            if !source.is_null() && source["optional"] != true && absent(plural, text(source, name))
            {
                return Some(("ContainerCreating", String::new()));
            }
        }
    }
    for container in list(pod, "/spec/containers") {
        let variables = list(container, "/env").iter().map(|e| {
            (
                &e["valueFrom"]["secretKeyRef"],
                &e["valueFrom"]["configMapKeyRef"],
            )
        });
        let whole = list(container, "/envFrom")
            .iter()
            .map(|e| (&e["secretRef"], &e["configMapRef"]));
        for (secret, config) in variables.chain(whole) {
            for (plural, what, source) in [
                ("secrets", "secret", secret),
                ("configmaps", "configmap", config),
            ] {
                if source.is_null() || source["optional"] == true {
                    continue;
                }
                let (name, key) = (text(source, "/name"), text(source, "/key"));
                let found = store.get(&Key::core(plural, namespace, name));
                let Some(found) = found else {
                    return Some((
                        "CreateContainerConfigError",
                        format!("{what} \"{name}\" not found"),
                    ));
                };
                if !key.is_empty() && found["data"].get(key).is_none() {
                    let why = format!("couldn't find key {key} in {what} {namespace}/{name}");
                    return Some(("CreateContainerConfigError", why));
                }
            }
        }
    }
    None
}

/// Completes the init containers. Returns true if a container waits, and the pod with it.
fn hold_container(pod: &mut Value, behaviour: &Behaviour, now: &str) -> bool {
    let init = list(pod, "/spec/initContainers");
    let has_failed = pod["status"]["initContainerStatuses"][0]["lastState"].is_object();
    if !init.is_empty() && (pod["status"]["initContainerStatuses"].is_null() || has_failed) {
        let completed = |c: &Value| {
            json!({
                "name": c["name"], "image": c["image"], "imageID": "", "ready": true, "restartCount": 0,
                "state": { "terminated": { "exitCode": 0, "reason": "Completed", "finishedAt": now } },
            })
        };
        pod["status"]["initContainerStatuses"] = init.iter().map(completed).collect();
    }
    if let Behaviour::InitExits(code) = behaviour {
        let status = &mut pod["status"]["initContainerStatuses"][0];
        status["state"] = json!({ "waiting": { "reason": "CrashLoopBackOff" } });
        status["lastState"] = json!({ "terminated": { "exitCode": code, "reason": "Error" } });
        status["ready"] = false.into();
        return true;
    }
    let missing = list(pod, "/spec/initContainers")
        .iter()
        .find(|c| c["image"] == Behaviour::MISSING_IMAGE);
    let (name, reason) = match (behaviour, missing) {
        (_, Some(init)) => (text(init, "/name").to_owned(), "ImagePullBackOff"),
        (Behaviour::Waits(name, reason), _) => ((*name).to_owned(), *reason),
        _ => return false,
    };
    for kind in ["initContainerStatuses", "containerStatuses"] {
        let found = crate::json::each_mut(&mut pod["status"], kind).find(|s| s["name"] == *name);
        if let Some(status) = found {
            status["state"] = json!({ "waiting": { "reason": reason } });
            status["ready"] = false.into();
            ready(pod, false, now);
            return true;
        }
    }
    false
}

/// The code, the reason and the last output with which the containers of a pod exit now.
fn exit<'a>(pod: &Value, behaviour: &'a Behaviour) -> Option<(i32, &'static str, &'a str)> {
    let has_run = pod["status"]["containerStatuses"][0]["ready"] == true;
    match behaviour {
        Behaviour::CrashLoop(log) | Behaviour::FirstCrashes(log) => Some((1, "Error", log)),
        Behaviour::OomKilled => Some((137, "OOMKilled", "")),
        Behaviour::Ends if has_run => Some((0, "Completed", "")),
        Behaviour::EndsWith(code, words) if has_run => {
            let reason = if *code == 0 { "Completed" } else { "Error" };
            Some((*code, reason, words))
        }
        _ => None,
    }
}

/// The name of the last container and why it waits, if it never starts.
fn stuck_sidecar(pod: &Value, behaviour: &Behaviour) -> Option<(Value, Value)> {
    let last = list(pod, "/spec/containers").last()?;
    let waiting = if *behaviour == Behaviour::SidecarLacksProgram {
        let message = format!("executable file `{}` not found", text(last, "/command/0"));
        json!({ "reason": "CreateContainerError", "message": message })
    } else if *behaviour == Behaviour::SidecarPullFails || last["image"] == Behaviour::MISSING_IMAGE
    {
        json!({ "reason": "ImagePullBackOff", "message": "not found" })
    } else {
        return None;
    };
    Some((last["name"].clone(), waiting))
}

/// Advances a pod by one stage. Returns how many containers were started.
fn advance(
    pod: &mut Value,
    behaviour: &Behaviour,
    missing: Option<(&'static str, String)>,
    instant: DateTime<Utc>,
    serial: u32,
) -> u32 {
    let now = instant.to_rfc3339_opts(chrono::SecondsFormat::Secs, true);
    if pod["status"]["containerStatuses"].is_null() {
        let fresh = |c: &Value| {
            json!({
                "name": c["name"], "image": c["image"], "imageID": "", "ready": false, "started": false, "restartCount": 0,
                "state": { "waiting": { "reason": "ContainerCreating" } }, "lastState": {},
            })
        };
        let statuses: Vec<Value> = list(pod, "/spec/containers").iter().map(fresh).collect();
        pod["status"]["containerStatuses"] = statuses.into();
        pod["status"]["startTime"] = now.as_str().into();
        pod["status"]["hostIP"] = "192.0.2.1".into();
        set_condition(pod, "Initialized", true, None, &now);
        ready(pod, false, &now);
        return 0;
    }
    if hold_container(pod, behaviour, &now) {
        return 0;
    }
    let waiting = match (behaviour, missing) {
        (_, Some((reason, why))) => Some((reason, why)),
        (Behaviour::ImagePullFails, _) => Some((
            "ImagePullBackOff",
            "Back-off pulling image: not found".to_owned(),
        )),
        (Behaviour::Creating, _) => Some(("ContainerCreating", String::new())),
        (Behaviour::ConfigError(why), _) => Some(("CreateContainerConfigError", why.clone())),
        _ => None,
    };
    let crash = exit(pod, behaviour);
    let policy = text(pod, "/spec/restartPolicy");
    let is_over = |code| policy == "Never" || (code == 0 && policy != "Always");
    if let Some((code, reason, log)) = crash.filter(|(code, ..)| is_over(*code)) {
        each_status(pod, |s| {
            if never_exits(s) {
                return;
            }
            s["state"] =
                json!({ "terminated": { "exitCode": code, "reason": reason, "finishedAt": now } });
            if !log.is_empty() {
                s["state"]["terminated"]["message"] = log.into();
            }
        });
        ready(pod, false, &now);
        let phase = if code == 0 { "Succeeded" } else { "Failed" };
        if !list(pod, "/status/containerStatuses")
            .iter()
            .any(never_exits)
        {
            pod["status"]["phase"] = phase.into();
        }
        return 0;
    }
    let mut starts = 0;
    let stuck = stuck_sidecar(pod, behaviour);
    let first = pod["spec"]["containers"][0]["name"].clone();
    each_status(pod, |s| {
        if let Some((_, waiting)) = stuck.as_ref().filter(|(name, _)| *name == s["name"]) {
            s["state"] = json!({ "waiting": waiting });
            return;
        }
        let is_spared = matches!(behaviour, Behaviour::FirstCrashes(_)) && s["name"] != first;
        let crash = crash.filter(|_| !is_spared);
        let running = s["state"].get("running").is_some();
        if let (true, Some((code, reason, log))) = (running, crash) {
            let started = s["state"]["running"]["startedAt"].clone();
            s["lastState"] = json!({ "terminated": {
                "exitCode": code, "reason": reason, "message": log, "startedAt": started, "finishedAt": now,
                "containerID": s["containerID"],
            }});
            s["state"] = json!({ "waiting": { "reason": "CrashLoopBackOff", "message": "back-off restarting failed container" } });
            s["started"] = false.into();
        } else if !running {
            if let Some((reason, message)) = &waiting {
                s["state"] = json!({ "waiting": { "reason": reason } });
                if !message.is_empty() {
                    s["state"]["waiting"]["message"] = message.as_str().into();
                }
                return;
            }
            let ended = time(text(s, "/lastState/terminated/finishedAt"));
            let restarts = int(s, "/restartCount", 0);
            // 10 s, 20 s, … up to 5 min, like the real back-off.
            let pause = Duration::seconds((10 << restarts.min(5)).min(300));
            if ended.is_some_and(|t| crash.is_some() && instant < t + pause) {
                return;
            }
            starts += 1;
            s["restartCount"] = (restarts + i64::from(ended.is_some())).into();
            s["containerID"] = format!("model://{:08x}", serial + starts).into();
            s["imageID"] = s["image"].clone();
            s["state"] = json!({ "running": { "startedAt": now } });
            s["started"] = true.into();
        }
    });
    let statuses = list(pod, "/status/containerStatuses");
    let all_run = statuses.iter().all(|s| s["state"].get("running").is_some());
    // A container that has just started becomes ready in the next step at the earliest.
    let is_ready = all_run && starts == 0 && *behaviour != Behaviour::NeverReady;
    if statuses.iter().any(|s| s["containerID"].is_string()) {
        pod["status"]["phase"] = "Running".into();
    }
    if (all_run || stuck.is_some()) && pod["status"]["podIP"].is_null() {
        // Use a loopback address, so that an operator in another process can reach the pod.
        let ip = format!("127.244.{}.{}", serial / 250 % 250, serial % 250 + 1);
        pod["status"]["podIPs"] = json!([{ "ip": ip }]);
        pod["status"]["podIP"] = ip.into();
    }
    if (condition(pod, "Ready") == "True") != is_ready {
        ready(pod, is_ready, &now);
    }
    if stuck.is_some() && starts == 0 {
        each_status(pod, |s| {
            s["ready"] = s["state"]["running"].is_object().into();
        });
    }
    starts
}

/// Terminates the running containers of a pod, as if their processes had exited.
pub(crate) fn restart(store: &mut Store, namespace: &str, name: &str) {
    let now = store.timestamp();
    store.edit(&Key::core("pods", namespace, name), |p| {
        each_status(p, |s| {
            let ended = json!({ "terminated": { "exitCode": 0, "reason": "Completed", "finishedAt": now, "containerID": s["containerID"] } });
            s["lastState"] = ended.clone();
            s["state"] = ended;
        });
        ready(p, false, &now);
    });
}
