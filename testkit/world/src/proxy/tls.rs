//! The proxy's TLS. Like the real one, it gets its Secret late, and keeps the last valid certificate.

use std::sync::{Arc, Mutex};

use chrono::{DateTime, TimeDelta, Utc};
use rivven_broker_client::access::hash;
use rivven_broker_client::pem;
use rivven_broker_client::tls::Presented;
use rivven_sim::Sim;
use rustls::ServerConfig;
use rustls::server::NoServerSessionStorage;
use serde_json::{Value, json};
use tokio::io::DuplexStream;
use tokio_rustls::TlsAcceptor;

use super::decoded;

const HOST: &str = "rivven-x-0.rivven-x-headless.default.svc.cluster.local";
/// The kubelet copies a changed Secret after this time.
const KUBELET_DELAY: TimeDelta = TimeDelta::seconds(30);
/// The proxy in this image insists on the internal name, and reports no expiry.
const OLDER_IMAGE: &str = "operator:0.1.1";

/// The certificate of the broker of the cluster `x`.
#[derive(Default)]
pub struct Tls(Mutex<State>);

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
    pub(crate) fn serve(&self, sim: &Sim, mut broker: DuplexStream) -> DuplexStream {
        let (client, server) = tokio::io::duplex(1 << 16);
        let state = self.state(sim);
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

    /// Returns the served chain as PEM.
    pub fn served(&self, sim: &Sim) -> Option<String> {
        Some(self.state(sim)?.loaded?.chain)
    }

    /// Returns its part of `/proxy/status`.
    pub(super) fn status(&self, sim: &Sim) -> Option<Value> {
        let state = self.state(sim)?;
        let files = hash(json!(state.files).to_string().as_bytes());
        let mut status = json!({ "files": files, "error": state.error });
        if !state.is_older {
            status["publicNames"] = json!(true);
            status["expires"] = json!(state.loaded?.presented.expires());
        }
        Some(status)
    }

    /// Returns `None` unless the pod serves TLS.
    fn state(&self, sim: &Sim) -> Option<State> {
        let pod = sim.get("pods", "default", "rivven-x-0")?;
        let settings: Value = pod["metadata"]["annotations"]["rivven.io/tls-proxy"]
            .as_str()?
            .parse()
            .ok()?;
        let mut state = self.0.lock().unwrap();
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
            if let Some(mut secret) = name.and_then(|it| sim.get("secrets", "default", it)) {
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
        state.error = state.load(now).err();
        Some(state.clone())
    }
}

impl State {
    fn load(&mut self, now: DateTime<Utc>) -> Result<(), String> {
        let [own, clients] = &self.files;
        let [chain, key, ca] =
            ["tls.crt", "tls.key", "ca.crt"].map(|it| decoded(&own[it]).unwrap_or_default());
        let clients = clients.get("ca.crt").and_then(decoded);
        let (presented, identity) = Presented::read(&chain, &key, Some(&ca), clients.as_deref())?;
        let held_back = || presented.held_back_by(&self.loaded.as_ref()?.presented, HOST, now);
        let problem = if self.is_older {
            presented.problem(HOST, now)
        } else {
            presented.problem_alone(HOST, now).or_else(held_back)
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
