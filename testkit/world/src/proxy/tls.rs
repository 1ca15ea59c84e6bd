//! The proxy's TLS. Like the real one, it gets its Secret late, and keeps the last valid certificate.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use chrono::{DateTime, TimeDelta, Utc};
use rivven_broker_client::access::hash;
use rivven_broker_client::pem;
use rivven_broker_client::tls::Presented;
use rivven_contract::proxy::ProxyStatus;
use rivven_operator::names;
use rivven_sim::Sim;
use rustls::ServerConfig;
use rustls::server::NoServerSessionStorage;
use serde_json::{Value, json};
use tokio::io::DuplexStream;
use tokio_rustls::TlsAcceptor;

use super::{cluster_of, decoded};

/// The kubelet copies a changed Secret after this time.
const KUBELET_DELAY: TimeDelta = TimeDelta::seconds(30);
/// The proxy in this image insists on the internal name, and reports no expiry.
const OLDER_IMAGE: &str = "operator:0.1.1";

/// The certificates of the brokers, by the name of their host.
#[derive(Default)]
pub struct Tls(Mutex<BTreeMap<String, State>>);

#[derive(Clone, Default)]
struct State {
    pod: Value,
    is_older: bool,
    /// The data of the certificate's Secret, and of the clients' CA.
    files: [Value; 2],
    changed_at: Option<DateTime<Utc>>,
    error: Option<String>,
    loaded: Option<Loaded>,
}

#[derive(Clone)]
struct Loaded {
    presented: Presented,
    chain: String,
    config: Arc<ServerConfig>,
}

impl Tls {
    /// Puts TLS before a connection to the broker. Without a certificate, the connection is closed.
    pub(crate) fn serve(
        &self,
        sim: &Sim,
        pod: Option<&Value>,
        mut broker: DuplexStream,
    ) -> DuplexStream {
        let (client, server) = tokio::io::duplex(1 << 16);
        let state = pod.and_then(|pod| self.state(sim, pod));
        tokio::spawn(async move {
            let mut server = TlsAcceptor::from(state?.loaded?.config)
                .accept(server)
                .await
                .ok()?;
            tokio::io::copy_bidirectional(&mut server, &mut broker)
                .await
                .ok()
        });
        client
    }

    /// Returns the chain that the cluster `x` serves, as PEM.
    pub fn served(&self, sim: &Sim) -> Option<String> {
        let pod = sim.shared("pods", "default", "rivven-x-0")?;
        Some(self.state(sim, &pod)?.loaded?.chain)
    }

    /// Returns its part of `/proxy/status`.
    pub(super) fn status(&self, sim: &Sim, pod: &Value) -> Option<ProxyStatus> {
        let state = self.state(sim, pod)?;
        let files = hash(json!(state.files).to_string().as_bytes());
        let mut status = ProxyStatus {
            files,
            error: state.error,
            ..ProxyStatus::default()
        };
        if !state.is_older {
            status.public_names = true;
            status.expires = state.loaded?.presented.expires();
        }
        Some(status)
    }

    /// Returns `None` unless the pod serves TLS.
    fn state(&self, sim: &Sim, pod: &Value) -> Option<State> {
        let settings: Value = pod["metadata"]["annotations"]["rivven.io/tls-proxy"]
            .as_str()?
            .parse()
            .ok()?;
        let (namespace, cluster) = cluster_of(pod);
        let host = names::host(cluster, namespace, 0, "cluster.local");
        let mut states = self.0.lock().unwrap();
        let state = states.entry(host.clone()).or_default();
        if state.pod != pod["metadata"]["uid"] {
            *state = State {
                pod: pod["metadata"]["uid"].clone(),
                is_older: pod["spec"]["containers"][1]["image"] == OLDER_IMAGE,
                ..State::default()
            };
        }
        // The files of a deleted Secret stay.
        let mut files = state.files.clone();
        for (field, file) in ["certSecretName", "clientCaSecretName"]
            .iter()
            .zip(&mut files)
        {
            let name = settings[field].as_str();
            if let Some(mut secret) = name.and_then(|it| sim.get("secrets", namespace, it)) {
                *file = secret["data"].take();
            }
        }
        let now = sim.now();
        if files == state.files
            || state.loaded.is_none()
            || now - *state.changed_at.get_or_insert(now) >= KUBELET_DELAY
        {
            state.files = files;
            state.changed_at = None;
        }
        state.error = state.load(&host, now).err();
        Some(state.clone())
    }
}

impl State {
    fn load(&mut self, host: &str, now: DateTime<Utc>) -> Result<(), String> {
        let [own, clients] = &self.files;
        let [chain, key, ca] =
            ["tls.crt", "tls.key", "ca.crt"].map(|it| decoded(&own[it]).unwrap_or_default());
        let clients = clients.get("ca.crt").and_then(decoded);
        let (presented, identity) = Presented::read(&chain, &key, Some(&ca), clients.as_deref())?;
        let held_back = || presented.held_back_by(&self.loaded.as_ref()?.presented, host, now);
        let problem = if self.is_older {
            presented.problem(host, now)
        } else {
            presented.problem_alone(host, now).or_else(held_back)
        };
        problem.map_or(Ok(()), Err)?;
        let mut config =
            ServerConfig::builder_with_provider(rustls::crypto::ring::default_provider().into())
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_no_client_auth()
                .with_single_cert(
                    identity.chain().to_vec(),
                    pem::private_key("tls.key", &key)?,
                )
                .unwrap();
        config.session_storage = Arc::new(NoServerSessionStorage {});
        self.loaded = Some(Loaded {
            presented,
            chain: pem::text(identity.chain()),
            config: Arc::new(config),
        });
        Ok(())
    }
}
