//! Fake brokers that respond to the operator like the released broker: health, version and topics.
//!
//! A broker is reachable while the container of its pod runs in the model. Topics live as long as
//! the pod's volume. Their configuration is lost with each restart, as on the released broker.

mod disk;
mod reports;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rivven_fsm::cluster::canary::is_reserved;
use rivven_operator::broker::{Access, BrokerAddress};
use rivven_protocol::{Request, Response, WireFormat};
use rivven_sim::{Session, Sim};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::task::JoinSet;

use super::proxy::{Login, Proxy};
pub use disk::{Disk, Topic, defaults};

/// A fault to inject into a mutating request from the operator to a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallFault {
    /// The operator is killed before the broker receives the request.
    CutBefore,
    /// The operator is killed after the request took effect.
    CutAfter,
    /// The request takes effect, and the reply is lost.
    LoseReply,
    /// The broker never receives the request.
    Disconnect,
}

/// A kind of nonsensical response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Nonsense {
    /// Status 500, or an unknown error message.
    Refusal,
    /// An empty body.
    Empty,
    /// An HTML page, as a dashboard returns for any path.
    Html,
    /// The right fields with wrong types, or a response with the wrong correlation ID.
    WrongTypes,
    /// A well-formed response of another kind.
    AnotherKind,
    /// No response at all.
    Silence,
}

pub const NONSENSE: [Nonsense; 6] = [
    Nonsense::Refusal,
    Nonsense::Empty,
    Nonsense::Html,
    Nonsense::WrongTypes,
    Nonsense::AnotherKind,
    Nonsense::Silence,
];

impl Nonsense {
    /// Returns the whole response to an HTTP request.
    pub async fn http(self) -> String {
        let body = match self {
            Self::Refusal => "{\"error\":\"on purpose\"}",
            Self::Empty => "",
            Self::Html => "<html></html>",
            Self::WrongTypes => {
                "{\"status\":1,\"node_id_str\":[],\"is_leader\":\"no\",\"nodes\":\"none\",\"success\":\"yes\"}"
            }
            Self::AnotherKind => "{\"topics\":3}",
            Self::Silence => std::future::pending().await,
        };
        let code = if self == Self::Refusal {
            "500 Internal Server Error"
        } else {
            "200 OK"
        };
        format!(
            "HTTP/1.1 {code}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        )
    }

    /// Returns the response to a request of the client protocol.
    pub async fn frame(self, correlation: u32) -> Vec<u8> {
        let wire = |response: Response, id| response.to_wire(WireFormat::Postcard, id).unwrap();
        match self {
            Self::Empty => Vec::new(),
            Self::Html => b"<html></html>".to_vec(),
            Self::Silence => std::future::pending().await,
            Self::Refusal => {
                let message = "on purpose".to_owned();
                wire(Response::Error { message }, correlation)
            }
            Self::WrongTypes => wire(Response::Pong, correlation + 1),
            Self::AnotherKind => wire(Response::TopicDeleted, correlation),
        }
    }
}

struct Inner {
    sim: Sim,
    proxy: Proxy,
    /// The brokers' disks, by the uid of their volume claim.
    disks: Mutex<BTreeMap<String, Disk>>,
    /// The task that serves each connection.
    connections: Mutex<JoinSet<()>>,
    calls: Mutex<Vec<String>>,
    /// The number of client protocol requests, both reads and writes.
    asked: Mutex<usize>,
    down: Mutex<bool>,
    hangs: Mutex<bool>,
    /// The client port closes every connection.
    is_crowded: Mutex<bool>,
    /// The HTTP path or request name that gets a nonsensical response, and how often it got one.
    garbled: Mutex<Option<(&'static str, Nonsense, u32)>>,
    /// The error with which every write is refused.
    write_error: Mutex<Option<String>>,
    /// Whether the dashboard is disabled.
    closed: Mutex<bool>,
    /// A fault for the nth mutating request, and the operator session that the fault ends.
    fault: Mutex<Option<(usize, CallFault, Session)>>,
    /// Topics whose creation is refused.
    refused: Mutex<BTreeSet<String>>,
    /// How long the brokers of a namespace take to answer.
    slow: Mutex<BTreeMap<String, Duration>>,
    /// Failing connectors by `source/name`, with the error that their worker reports.
    failing: Mutex<BTreeMap<String, String>>,
    /// The health reports of `rivven-worker` by `source/name`, plus the keys `follower` and `connections`.
    reports: Mutex<BTreeMap<String, Value>>,
}

/// All brokers of a model. Clones share their state.
#[derive(Clone)]
pub struct Fleet(Arc<Inner>);

impl Fleet {
    pub fn new(sim: &Sim) -> Self {
        Self(Arc::new(Inner {
            sim: sim.clone(),
            proxy: Proxy::default(),
            disks: Mutex::default(),
            connections: Mutex::default(),
            calls: Mutex::default(),
            asked: Mutex::default(),
            down: Mutex::default(),
            hangs: Mutex::default(),
            is_crowded: Mutex::default(),
            garbled: Mutex::default(),
            write_error: Mutex::default(),
            closed: Mutex::default(),
            fault: Mutex::default(),
            refused: Mutex::default(),
            slow: Mutex::default(),
            failing: Mutex::default(),
            reports: Mutex::default(),
        }))
    }

    /// Returns the offsets of a group in a topic that would survive a kill.
    pub fn flushed_offsets(&self, group: &str, topic: &str) -> Vec<u64> {
        let disks = self.0.disks.lock().unwrap();
        let all = disks.values().flat_map(|disk| &disk.flushed);
        all.filter(|(of, _)| of.0 == group && of.1 == topic)
            .map(|(_, offset)| *offset)
            .collect()
    }

    /// Sets a connector's entry in its worker's health report.
    pub fn report(&self, connector: &str, report: Value) {
        self.0
            .reports
            .lock()
            .unwrap()
            .insert(connector.to_owned(), report);
    }

    pub fn proxy(&self) -> &Proxy {
        &self.0.proxy
    }

    pub fn access(&self) -> Access {
        let fleet = self.clone();
        Access::Piped(Arc::new(move |address, port| {
            fleet.connect(address, port, address.tls.is_some())
        }))
    }

    /// Opens a connection to a port of a pod.
    pub fn connect(&self, address: &BrokerAddress, port: u16, has_tls: bool) -> DuplexStream {
        let plain = self.reach(address, port);
        if !has_tls {
            return plain;
        }
        let pod = self.0.pod(address);
        self.0.proxy.tls.serve(&self.0.sim, pod.as_deref(), plain)
    }

    /// Delays each response of the brokers in a namespace.
    pub fn slow_down(&self, namespace: &str, answer: Duration) {
        let mut slow = self.0.slow.lock().unwrap();
        slow.insert(namespace.to_owned(), answer);
    }

    /// The topics of all brokers by name, without the canary topics.
    pub fn topics(&self) -> BTreeMap<String, Topic> {
        self.0
            .disks
            .lock()
            .unwrap()
            .values()
            .flat_map(|disk| disk.topics.clone())
            .filter(|(name, _)| !is_reserved(name))
            .collect()
    }

    /// Returns every mutating request that a broker received.
    pub fn writes(&self) -> Vec<String> {
        self.0.calls.lock().unwrap().clone()
    }

    /// Injects a fault into the nth mutating request, counted from 1.
    pub fn on_call(&self, session: &Session, nth: u64, fault: CallFault) {
        *self.0.fault.lock().unwrap() =
            Some((usize::try_from(nth).unwrap(), fault, session.clone()));
    }

    /// The number of client protocol requests.
    pub fn asked(&self) -> usize {
        *self.0.asked.lock().unwrap()
    }

    /// Creates a topic without the operator, as a client would.
    pub fn put(&self, claim: &str, name: &str, topic: Topic) {
        let uid = self
            .0
            .sim
            .get("persistentvolumeclaims", "default", claim)
            .unwrap()["metadata"]["uid"]
            .clone();
        let mut disks = self.0.disks.lock().unwrap();
        disks
            .entry(uid.as_str().unwrap().to_owned())
            .or_default()
            .topics
            .insert(name.to_owned(), topic);
    }

    /// Creates a topic with the default configuration on the only broker, as a client would.
    pub fn create(&self, name: &str, partitions: u32) {
        let config = defaults();
        self.put("data-rivven-x-0", name, Topic { partitions, config });
    }

    /// Moves the data of one claim's volume to that of another claim.
    pub fn carry(&self, from: &str, to: &str) {
        let mut disks = self.0.disks.lock().unwrap();
        if let Some(disk) = disks.remove(from) {
            disks.insert(to.to_owned(), disk);
        }
    }

    /// Replaces the content of the only broker's volume, and returns what it had.
    pub fn swap_disk(&self, disk: Disk) -> Disk {
        self.with_disk(|present| std::mem::replace(present, disk))
            .expect("a claim")
    }

    pub fn snapshot(&self) -> Disk {
        self.with_disk(|disk| disk.clone()).expect("a claim")
    }

    /// Whether the volume of the only broker has no partition.
    pub fn is_blank(&self) -> bool {
        self.with_disk(|disk| disk.logs.is_empty()) == Some(true)
    }

    /// Publishes a record as a client would, and returns its offset if the only broker serves.
    pub fn produce(&self, topic: &str) -> Option<u64> {
        let pod = self.0.sim.get("pods", "default", "rivven-x-0")?;
        if pod["status"]["containerStatuses"][0]["ready"] != true {
            return None;
        }
        let record = Request::Publish {
            topic: topic.to_owned(),
            partition: Some(0),
            key: None,
            value: Vec::new().into(),
            leader_epoch: None,
        };
        match self.with_disk(|disk| disk.serve(record))? {
            Response::Published { offset, .. } => Some(offset),
            _ => None,
        }
    }

    fn with_disk<T>(&self, act: impl FnOnce(&mut Disk) -> T) -> Option<T> {
        let claims = "persistentvolumeclaims";
        let claim = self.0.sim.get(claims, "default", "data-rivven-x-0")?;
        let uid = claim["metadata"]["uid"].as_str()?.to_owned();
        Some(act(self.0.disks.lock().unwrap().entry(uid).or_default()))
    }

    /// Publishes `count` records with the timestamp `at`, or the current time.
    pub fn publish(&self, topic: &str, partition: u32, count: u64, at: Option<i64>) {
        let at = at.unwrap_or_else(|| self.0.sim.now().timestamp_millis());
        let mut disks = self.0.disks.lock().unwrap();
        let disk = disks
            .values_mut()
            .find(|disk| disk.topics.contains_key(topic))
            .expect("the topic");
        let log = disk.logs.entry((topic.to_owned(), partition)).or_default();
        for _ in 0..count {
            log.records.push((log.next, at));
            log.next += 1;
        }
    }

    /// Publishes one record to the first partition, and returns its offset.
    pub fn publish_json(&self, topic: &str, key: &'static str, value: &Value, at: i64) -> u64 {
        self.publish(topic, 0, 1, Some(at));
        let mut disks = self.0.disks.lock().unwrap();
        let partition = (topic.to_owned(), 0);
        let log = disks
            .values_mut()
            .find_map(|disk| disk.logs.get_mut(&partition));
        let log = log.expect("the topic");
        log.contents.insert(log.next - 1, (key, value.to_string()));
        log.next - 1
    }

    /// Leaves a gap in the offsets of a partition that has records, as a rebuild does.
    pub fn skip(&self, topic: &str, partition: u32, offsets: u64) {
        for disk in self.0.disks.lock().unwrap().values_mut() {
            let log = disk.logs.entry((topic.to_owned(), partition));
            log.and_modify(|log| log.next += offsets);
        }
    }

    /// Commits an offset, as a consumer does.
    pub fn commit(&self, group: &str, topic: &str, partition: u32, offset: u64) {
        for disk in self.0.disks.lock().unwrap().values_mut() {
            disk.offsets
                .insert((group.to_owned(), topic.to_owned(), partition), offset);
        }
    }

    /// Removes a topic without a request, and leaves its records on disk.
    pub fn lose(&self, topic: &str) {
        self.0
            .disks
            .lock()
            .unwrap()
            .values_mut()
            .for_each(|disk| drop(disk.topics.remove(topic)));
    }

    /// The readable offsets of a partition, and the offsets that are on disk.
    pub fn read(&self, topic: &str, partition: u32) -> (Vec<u64>, Vec<u64>) {
        let disks = self.0.disks.lock().unwrap();
        let log = disks
            .values()
            .find_map(|disk| disk.logs.get(&(topic.to_owned(), partition)));
        let log = log.cloned().unwrap_or_default();
        (
            log.shown().map(|(offset, _)| offset).collect(),
            log.records.iter().map(|(offset, _)| *offset).collect(),
        )
    }

    /// Returns how many records of a partition are readable on the volume that the only broker has now.
    pub fn stored(&self, topic: &str, partition: u32) -> usize {
        let claim = self
            .0
            .sim
            .get("persistentvolumeclaims", "default", "data-rivven-x-0");
        let disks = self.0.disks.lock().unwrap();
        let disk = claim.and_then(|claim| disks.get(claim["metadata"]["uid"].as_str()?));
        disk.filter(|disk| disk.topics.contains_key(topic))
            .and_then(|disk| disk.logs.get(&(topic.to_owned(), partition)))
            .map_or(0, |log| log.shown().count())
    }

    /// Responds with nonsense to this HTTP path or request name from now on.
    pub fn garble(&self, question: &'static str, nonsense: Nonsense) {
        *self.0.garbled.lock().unwrap() = Some((question, nonsense, 0));
    }

    /// Ends [`Self::garble`], and returns how many responses were nonsense.
    pub fn stop_garbling(&self) -> u32 {
        let garbled = self.0.garbled.lock().unwrap().take();
        garbled.map_or(0, |(.., count)| count)
    }

    /// Refuses every write with this error. `None` accepts writes again.
    pub fn refuse_writes(&self, error: Option<&str>) {
        *self.0.write_error.lock().unwrap() = error.map(str::to_owned);
    }

    /// Erases every disk.
    pub fn wipe(&self) {
        self.0.disks.lock().unwrap().clear();
    }

    /// While down, brokers accept nothing, although their pods look healthy.
    pub fn down(&self, down: bool) {
        *self.0.down.lock().unwrap() = down;
    }

    /// While they hang, brokers accept connections and never answer. Workers and backups still do.
    pub fn hang(&self, hangs: bool) {
        *self.0.hangs.lock().unwrap() = hangs;
    }

    /// Closes every connection to the client port, as the proxy does when other clients have used up the limit of
    /// the operator's address.
    pub fn crowd(&self) {
        *self.0.is_crowded.lock().unwrap() = true;
        self.report("proxy", json!({ "limitedAddress": "127.0.0.6" }));
    }

    /// Disables the dashboard. A broker then lists only the names of topics.
    pub fn close_dashboard(&self) {
        *self.0.closed.lock().unwrap() = true;
    }

    /// Sets whether the creation of this topic is refused.
    pub fn refuse(&self, topic: &str, refuse: bool) {
        let mut refused = self.0.refused.lock().unwrap();
        if refuse {
            refused.insert(topic.to_owned())
        } else {
            refused.remove(topic)
        };
    }

    /// Makes the worker of a connector, `source/name`, report this error. `None` clears it.
    pub fn fail(&self, connector: &str, words: Option<&str>) {
        let mut failing = self.0.failing.lock().unwrap();
        match words {
            Some(words) => failing.insert(connector.to_owned(), words.to_owned()),
            None => failing.remove(connector),
        };
    }

    /// A connection to a broker that does not run is closed at once.
    fn reach(&self, address: &BrokerAddress, port: u16) -> DuplexStream {
        let (near, far) = duplex(1 << 16);
        if let Some(container) = self.0.running(address) {
            let (fleet, address) = (Arc::downgrade(&self.0), address.clone());
            let mut connections = self.0.connections.lock().unwrap();
            while connections.try_join_next().is_some() {}
            connections.spawn(async move {
                if port == address.api_port {
                    http(fleet, far, &address).await;
                } else {
                    binary(fleet, far, &address, container).await;
                }
            });
        }
        near
    }
}

impl Inner {
    fn nonsense(
        &self,
        address: &BrokerAddress,
        question: impl FnOnce() -> String,
    ) -> Option<Nonsense> {
        let is_broker =
            |pod: Arc<Value>| pod["metadata"]["labels"]["app.kubernetes.io/component"] == "broker";
        if *self.hangs.lock().unwrap() && self.pod(address).is_some_and(is_broker) {
            return Some(Nonsense::Silence);
        }
        let mut garbled = self.garbled.lock().unwrap();
        let (_, nonsense, count) = garbled.as_mut().filter(|it| question().starts_with(it.0))?;
        *count += 1;
        Some(*nonsense)
    }

    fn pod(&self, address: &BrokerAddress) -> Option<Arc<Value>> {
        self.sim.shared("pods", &address.namespace, &address.pod)
    }

    /// The container that runs in the broker's pod.
    fn running(&self, address: &BrokerAddress) -> Option<String> {
        if *self.down.lock().unwrap() {
            return None;
        }
        let pod = self.pod(address)?;
        let status = pod.pointer("/status/containerStatuses/0")?;
        status.pointer("/state/running")?;
        Some(status["containerID"].as_str()?.to_owned())
    }

    /// Returns the dashboard's data. As on the released broker, its replication factor is only a setting.
    fn shown(&self, address: &BrokerAddress) -> Value {
        let claim = self.sim.get(
            "persistentvolumeclaims",
            &address.namespace,
            &format!("data-{}", address.pod),
        );
        let uid = claim.unwrap_or_default()["metadata"]["uid"]
            .as_str()
            .unwrap_or_default()
            .to_owned();
        let disks = self.disks.lock().unwrap();
        let topics = disks
            .get(&uid)
            .into_iter()
            .flat_map(|disk| disk.topics.iter().map(move |topic| (disk, topic)));
        let topic = |(disk, (name, topic)): (&Disk, (&String, &Topic))| {
            let offsets = (0..topic.partitions).map(|partition| {
                let log = disk.logs.get(&(name.clone(), partition)).cloned().unwrap_or_default();
                json!({ "partition": partition, "earliest": log.first(), "latest": log.next, "count": 0 })
            });
            let offsets: Vec<_> = offsets.collect();
            json!({
                "name": name, "partitions": topic.partitions, "replication_factor": 3, "message_count": 0,
                "partition_offsets": offsets,
            })
        };
        let now = self.sim.now().timestamp_millis();
        let connections = self.reports.lock().unwrap().get("connections").cloned();
        let commits = disks.get(&uid).into_iter().flat_map(|it| it.offsets.keys());
        let groups: BTreeSet<_> = commits.map(|(group, ..)| group).collect();
        // The broker's own figure is wrong, so the operator must not report it.
        let group = |name| json!({ "group_id": name, "state": "Empty", "member_count": 0, "topics": [], "total_lag": 12 });
        let groups: Vec<_> = groups.into_iter().map(group).collect();
        json!({ "topics": topics.map(topic).collect::<Vec<_>>(), "consumer_groups": groups, "active_connections": connections, "timestamp": now })
    }

    fn answer(
        &self,
        address: &BrokerAddress,
        container: &str,
        request: Request,
    ) -> Option<Response> {
        let claim = self.sim.get(
            "persistentvolumeclaims",
            &address.namespace,
            &format!("data-{}", address.pod),
        )?;
        let mut disks = self.disks.lock().unwrap();
        let disk = disks
            .entry(claim["metadata"]["uid"].as_str()?.to_owned())
            .or_default();
        if disk.container != container {
            container.clone_into(&mut disk.container);
            disk.topics
                .values_mut()
                .for_each(|topic| topic.config = defaults());
            disk.logs.values_mut().for_each(|log| log.low = 0);
        }
        if let (Request::Publish { .. } | Request::CreateTopic { .. }, Some(message)) =
            (&request, self.write_error.lock().unwrap().clone())
        {
            return Some(Response::Error { message });
        }
        if matches!(request, Request::Publish { .. })
            && let Some(error) = self.proxy.io_error(self.pod(address)?.as_ref())
        {
            let message = format!("STORAGE_ERROR: {error}");
            return Some(Response::Error { message });
        }
        // Do not count requests for the canary topic. Tests observe them through the canary's records.
        if let Request::CreateTopic { name: topic, .. }
        | Request::GetMetadata { topic }
        | Request::GetOffsetBounds { topic, .. }
        | Request::Publish { topic, .. }
        | Request::DeleteRecords { topic, .. } = &request
            && is_reserved(topic)
        {
            return Some(disk.serve(request));
        }
        let mut fault = None;
        *self.asked.lock().unwrap() += 1;
        if let Some(write) = write(&request) {
            let mut calls = self.calls.lock().unwrap();
            calls.push(write);
            fault = self
                .fault
                .lock()
                .unwrap()
                .take_if(|(nth, ..)| *nth == calls.len());
        }
        if let Some((_, fault @ (CallFault::CutBefore | CallFault::Disconnect), session)) = &fault {
            if *fault == CallFault::CutBefore {
                session.cut();
            }
            return None;
        }
        if let Request::CreateTopic { name, .. } = &request
            && self.refused.lock().unwrap().contains(name)
        {
            return Some(Response::Error {
                message: format!("INVALID_TOPIC_NAME: {name}"),
            });
        }
        let answer = disk.serve(request);
        match fault {
            None => Some(answer),
            Some((_, fault, session)) => {
                if fault == CallFault::CutAfter {
                    session.cut();
                }
                None
            }
        }
    }
}

fn write(request: &Request) -> Option<String> {
    match request {
        Request::CreateTopic { name, partitions } => {
            Some(format!("create {name} {}", partitions.unwrap_or(0)))
        }
        Request::CreatePartitions {
            topic,
            new_partition_count,
            ..
        } => Some(format!("grow {topic} {new_partition_count}")),
        Request::AlterTopicConfig { topic, .. } => Some(format!("alter {topic}")),
        Request::DeleteTopic { name } => Some(format!("delete {name}")),
        Request::DeleteRecords {
            topic,
            partition_offsets,
        } => Some(format!("empty {topic} {partition_offsets:?}")),
        _ => None,
    }
}

async fn http(fleet: std::sync::Weak<Inner>, mut stream: DuplexStream, address: &BrokerAddress) {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        match stream.read_u8().await {
            Ok(byte) => head.push(byte),
            Err(_) => return,
        }
    }
    let path = || String::from_utf8_lossy(&head).replacen("GET ", "", 1);
    let nonsense = fleet
        .upgrade()
        .and_then(|fleet| fleet.nonsense(address, path));
    if let Some(nonsense) = nonsense {
        let _ = stream.write_all(nonsense.http().await.as_bytes()).await;
        return;
    }
    let body = {
        let Some(fleet) = fleet.upgrade() else { return };
        let Some(pod) = fleet.pod(address) else {
            return;
        };
        let image = pod
            .pointer("/spec/containers/0/image")
            .and_then(Value::as_str)
            .unwrap_or_default();
        let version = image
            .rsplit(':')
            .next()
            .unwrap_or_default()
            .replace("latest", "0.0.22");
        if let Some(connectors) = pod["metadata"]["annotations"]["rivven.io/connectors"].as_str() {
            reports::worker(connectors, &fleet)
        } else if pod["metadata"]["labels"]["app.kubernetes.io/component"] == "follower" {
            reports::follower(&fleet)
        } else if head.starts_with(b"GET /proxy/status ") {
            fleet.proxy.status(&fleet.sim, &pod).unwrap_or_default()
        } else if head.starts_with(b"GET /health ") {
            json!({
                "proxy": fleet.proxy.health(&fleet.sim, &pod, json!(fleet.reports.lock().unwrap().get("proxy"))),
                "status": "healthy", "node_id": 1, "node_id_str": address.pod, "is_leader": true, "leader_id": 1,
                "cluster_mode": false,
            })
            .to_string()
        } else if head.starts_with(b"GET /dashboard/data ") && !*fleet.closed.lock().unwrap() {
            fleet.shown(address).to_string()
        } else {
            format!("rivven_info{{version=\"{version}\"}} 1\n")
        }
    };
    let answer = format!(
        "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    let _ = stream.write_all(answer.as_bytes()).await;
}

async fn binary(
    fleet: std::sync::Weak<Inner>,
    mut stream: DuplexStream,
    address: &BrokerAddress,
    container: String,
) {
    let pod = fleet.upgrade().and_then(|fleet| fleet.pod(address));
    let mut login = pod.and_then(|pod| Login::to(&pod));
    while let Ok(length) = stream.read_u32().await {
        let mut frame = vec![0; length as usize];
        if stream.read_exact(&mut frame).await.is_err() {
            return;
        }
        let (request, _, correlation) = Request::from_wire(&frame).unwrap();
        let slow = fleet
            .upgrade()
            .and_then(|fleet| fleet.slow.lock().unwrap().get(&address.namespace).copied());
        if let Some(answer) = slow {
            tokio::time::sleep(answer).await;
        }
        let name = || format!("{request:?}");
        let nonsense = fleet
            .upgrade()
            .and_then(|fleet| fleet.nonsense(address, name));
        let answer = if let Some(nonsense) = nonsense {
            nonsense.frame(correlation).await
        } else {
            let Some(fleet) = fleet.upgrade() else { return };
            // The container that accepted this connection has ended.
            let has_ended = fleet.running(address).as_ref() != Some(&container);
            if has_ended || *fleet.is_crowded.lock().unwrap() {
                return;
            }
            let own = login
                .as_mut()
                .and_then(|login| fleet.proxy.intercept(&fleet.sim, login, &request))
                .or_else(|| fleet.proxy.take_managed_topics(&request));
            let Some(answer) = own.or_else(|| fleet.answer(address, &container, request)) else {
                return;
            };
            answer.to_wire(WireFormat::Postcard, correlation).unwrap()
        };
        let mut reply = u32::try_from(answer.len()).unwrap().to_be_bytes().to_vec();
        reply.extend(answer);
        if stream.write_all(&reply).await.is_err() {
            return;
        }
    }
}
