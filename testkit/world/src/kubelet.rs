//! A fake kubelet for the model's nodes. It serves only volume usage, over TLS on loopback, and requires
//! a token.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener as StdListener};
use std::sync::{Arc, Mutex};

use chrono::{DateTime, TimeDelta, Utc};
use rivven_operator::api::quantity::bytes;
use rivven_operator::k8s::kubelets::Kubelets;
use rivven_sim::Sim;
use rivven_test_support::certificates::{Ca, Secret};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

/// The node IP in the status of the model's pods.
const NODE: &str = "192.0.2.1";
/// The service account that may query the kubelet.
pub const ACCOUNT: &str = "figures";

#[derive(Default)]
struct State {
    /// Bytes in use, by claim.
    used: BTreeMap<String, u64>,
    /// The cached summary and its time. A kubelet measures once a minute.
    counted: Option<(DateTime<Utc>, Value)>,
    asked: usize,
    refuses: bool,
}

struct Inner {
    sim: Sim,
    at: SocketAddr,
    authority: Vec<u8>,
    state: Mutex<State>,
    tasks: Mutex<JoinSet<()>>,
}

/// Clones share the same kubelet.
#[derive(Clone)]
pub struct Kubelet(Arc<Inner>);

impl Kubelet {
    /// Starts the kubelet, and creates the service account that may query it.
    pub fn new(sim: &Sim) -> Self {
        Self::with_certificate(sim, |ca, node| ca.issue(&[node]))
    }

    /// Like `new`, but `issue` issues the certificate for the node's address.
    pub fn with_certificate(sim: &Sim, issue: impl FnOnce(&Ca, &str) -> Secret) -> Self {
        sim.apply(json!({
            "apiVersion": "v1", "kind": "ServiceAccount", "metadata": { "name": ACCOUNT, "namespace": "default" },
        }));
        let authority = Ca::new("kubelets");
        let acceptor = TlsAcceptor::from(issue(&authority, NODE).server(None));

        let listener = StdListener::bind(("127.0.0.1", 0)).unwrap();
        listener.set_nonblocking(true).unwrap();
        let at = listener.local_addr().unwrap();
        let listener = TcpListener::from_std(listener).unwrap();
        let (state, tasks) = (Mutex::default(), Mutex::default());
        let authority = authority.der();
        let kubelet = Self(Arc::new(Inner {
            sim: sim.clone(),
            at,
            authority,
            state,
            tasks,
        }));
        let served = Arc::downgrade(&kubelet.0);
        kubelet.0.tasks.lock().unwrap().spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let Some(kubelet) = served.upgrade().map(Self) else {
                    return;
                };
                // A client may disconnect early.
                let _ = kubelet.serve(&acceptor, stream).await;
            }
        });
        kubelet
    }

    /// Returns the client with which the operator queries this kubelet.
    pub fn asked_by(&self, client: kube::Client) -> Kubelets {
        let at = self.0.at;
        Kubelets::mapped(
            client,
            ("default", ACCOUNT),
            [self.0.authority.clone()],
            move |_| at,
        )
        .unwrap()
    }

    /// Sets how many bytes of a claim's volume are in use.
    pub fn fill(&self, claim: &str, used: u64) {
        self.0
            .state
            .lock()
            .unwrap()
            .used
            .insert(claim.to_owned(), used);
    }

    /// Sets whether requests are rejected with 403.
    pub fn refuse(&self, refuses: bool) {
        self.0.state.lock().unwrap().refuses = refuses;
    }

    /// Returns how many summaries were requested.
    pub fn asked(&self) -> usize {
        self.0.state.lock().unwrap().asked
    }

    async fn serve(&self, acceptor: &TlsAcceptor, stream: TcpStream) -> std::io::Result<()> {
        let mut stream = acceptor.accept(stream).await?;
        let (mut request, mut part) = (Vec::new(), [0; 1024]);
        while !request.ends_with(b"\r\n\r\n") {
            let read = stream.read(&mut part).await?;
            if read == 0 {
                return Ok(());
            }
            request.extend(&part[..read]);
        }
        let request = String::from_utf8_lossy(&request).to_lowercase();
        let (code, body) =
            if !request.contains(&format!("authorization: bearer token of {ACCOUNT}\r\n")) {
                (401, "Unauthorized".to_owned())
            } else if self.0.state.lock().unwrap().refuses {
                (403, "Forbidden".to_owned())
            } else if request.starts_with("get /stats/summary ") {
                (200, self.summary().to_string())
            } else {
                (404, "404 page not found".to_owned())
            };
        let head = format!(
            "HTTP/1.1 {code} x\r\ncontent-length: {}\r\nconnection: close\r\n\r\n",
            body.len()
        );
        stream.write_all((head + &body).as_bytes()).await?;
        stream.shutdown().await
    }

    fn summary(&self) -> Value {
        let now = self.0.sim.now();
        let pods: Vec<Value> = self
            .0
            .sim
            .list("pods")
            .iter()
            .map(|pod| self.pod(pod))
            .collect();
        let mut state = self.0.state.lock().unwrap();
        state.asked += 1;
        match &state.counted {
            Some((at, counted)) if now - *at < TimeDelta::minutes(1) => counted.clone(),
            _ => {
                let counted = json!({ "node": { "nodeName": "node-1" }, "pods": pods });
                state.counted = Some((now, counted.clone()));
                counted
            }
        }
    }

    fn pod(&self, pod: &Value) -> Value {
        let (name, namespace) = (&pod["metadata"]["name"], &pod["metadata"]["namespace"]);
        let claim = format!("data-{}", name.as_str().unwrap());
        let live = self.0.sim.get(
            "persistentvolumeclaims",
            namespace.as_str().unwrap(),
            &claim,
        );
        let capacity = live
            .and_then(|claim| bytes(&self.0.sim.volume_size(&claim)?))
            .unwrap_or(0);
        // A file system reserves part of the capacity.
        let capacity = capacity / 100 * 98;
        let used = self
            .0
            .state
            .lock()
            .unwrap()
            .used
            .get(&claim)
            .copied()
            .unwrap_or(capacity / 10)
            .min(capacity);
        json!({
            "podRef": { "name": name, "namespace": namespace, "uid": pod["metadata"]["uid"] },
            "volume": [
                { "name": "config", "usedBytes": 4096, "availableBytes": 1_u64 << 40, "capacityBytes": 1_u64 << 41 },
                {
                    "name": "data", "pvcRef": { "name": claim, "namespace": namespace },
                    "usedBytes": used, "availableBytes": capacity - used, "capacityBytes": capacity,
                },
            ],
        })
    }
}
