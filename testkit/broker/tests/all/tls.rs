//! TLS on every port: which clients are accepted, and which settings keep a broker from starting.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

use crate::support::wire::ask;
use crate::support::{ALL, Cluster, exchange};
use rivven_protocol::{Request, Response};
use rivven_test_broker::config::{Config, Mode};
use rivven_test_broker::tls::connector;
use rivven_test_support::certificates::{Ca, Secret};
use rivven_test_support::wait::eventually;
use rivven_test_support::wire;
use rivven_test_support::wire::{create_topic, publish};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

/// A client that trusts a CA and may have a certificate.
struct Client {
    ca: PathBuf,
    identity: Option<[PathBuf; 2]>,
}

impl Client {
    async fn dial(
        &self,
        at: SocketAddr,
        name: &'static str,
    ) -> std::io::Result<TlsStream<TcpStream>> {
        let identity = self.identity.as_ref().map(|[cert, key]| (&**cert, &**key));
        let stream = TcpStream::connect(at).await?;
        connector(&self.ca, identity)
            .unwrap()
            .connect(name.try_into().unwrap(), stream)
            .await
    }

    async fn ask(
        &self,
        on: &Cluster,
        name: &'static str,
        request: Request,
    ) -> std::io::Result<Response> {
        let mut stream = self.dial(on.addresses(name).client, name).await?;
        wire::exchange(&mut stream, &request, |_| {}).await
    }

    async fn is_ready(&self, on: &Cluster, name: &'static str) -> bool {
        let stream = self.dial(on.addresses(name).api, name).await.unwrap();
        let answer = exchange(stream, "GET", "/health/ready", Some("token"), None);
        answer.await.0 == 200
    }
}

fn speaking_tls(on: &Cluster, name: &str, [certificate, key]: [PathBuf; 2]) -> Config {
    let mut config = Config::for_tests(Mode::Cluster, name, on.disk(name));
    config.tls_enabled = true;
    config.tls_cert = Some(certificate);
    config.tls_key = Some(key);
    config
}

/// Bootstraps a cluster through `client`, and waits until a write is replicated to all brokers.
async fn forms_and_replicates(cluster: &Cluster, client: &Client) {
    let member = |name| json!({ "node_id": name, "addr": format!("https://{name}:9090") });
    let members = json!({ "members": ALL.iter().map(member).collect::<Value>() });
    let stream = client
        .dial(cluster.addresses("b0").api, "b0")
        .await
        .unwrap();
    let path = "/api/v1/bootstrap";
    let answer = exchange(stream, "POST", path, Some("token"), Some(members)).await;
    assert_eq!(answer.0, 200);
    for &name in ALL {
        eventually("ready", async || client.is_ready(cluster, name).await).await;
    }
    let created = client.ask(cluster, "b1", create_topic("t", 3)).await;
    assert!(matches!(created, Ok(Response::TopicCreated { .. })));
    eventually("a publish", async || {
        // Acknowledged by the whole in-sync set.
        let response = client.ask(cluster, "b1", publish("t", 1, "v")).await;
        matches!(response.unwrap(), Response::Published { .. })
    })
    .await;
    let ask = Request::GetClusterMetadata {
        topics: vec!["t".to_owned()],
    };
    let Ok(Response::ClusterMetadata { topics, .. }) = client.ask(cluster, "b2", ask).await else {
        panic!()
    };
    assert_eq!(topics[0].partitions[1].isr, ALL);
}

#[tokio::test(start_paused = true)]
async fn brokers_with_a_ca_form_a_cluster_and_require_client_certificates_from_it() {
    let (authority, other) = (Ca::new("own"), Ca::new("other"));
    let mut cluster = Cluster::new();
    for &name in ALL {
        let mut config = speaking_tls(&cluster, name, authority.issue_files(&[name]));
        config.tls_ca = Some(authority.file());
        config.tls_verify_client = true;
        cluster.run(config).await;
    }
    let client = |ca: &Ca, identity| Client {
        ca: ca.file(),
        identity,
    };
    let own = client(&authority, Some(authority.issue_files(&["somebody"])));
    forms_and_replicates(&cluster, &own).await;

    for stranger in [None, Some(other.issue_files(&["somebody"]))] {
        let stranger = client(&authority, stranger);
        assert!(stranger.ask(&cluster, "b0", Request::Ping).await.is_err());
        // The API needs no client certificate, because probes have none.
        assert!(stranger.is_ready(&cluster, "b0").await);
    }
    let at = cluster.addresses("b0");
    assert!(
        client(&other, None).dial(at.api, "b0").await.is_err(),
        "of another authority"
    );
    assert!(
        client(&authority, None).dial(at.api, "b1").await.is_err(),
        "of another name"
    );
    assert!(
        ask(at.client, Request::Ping).await.is_err(),
        "in plain text"
    );
    assert_eq!(cluster.get("b0", "/health").await.0, 0, "in plain text");
}

#[tokio::test(start_paused = true)]
async fn without_a_ca_brokers_trust_their_own_certificate() {
    let folder = TempDir::new().unwrap();
    let shared = Secret::self_signed(ALL).write(folder.path(), "shared");
    let mut cluster = Cluster::new();
    for &name in ALL {
        cluster
            .run(speaking_tls(&cluster, name, shared.clone()))
            .await;
    }
    let ([ca, _], identity) = (shared, None);
    forms_and_replicates(&cluster, &Client { ca, identity }).await;
}

#[tokio::test(start_paused = true)]
async fn a_client_certificate_does_not_replace_a_login() {
    let authority = Ca::new("own");
    let mut cluster = Cluster::new();
    for (name, is_demanded) in [("b0", false), ("b1", true)] {
        let mut config = speaking_tls(&cluster, name, authority.issue_files(&[name]));
        config.mode = Mode::Standalone;
        config.tls_ca = Some(authority.file());
        (config.tls_verify_client, config.no_require_auth) = (is_demanded, false);
        cluster.run(config).await;
    }
    let shown = || Some(authority.issue_files(&["somebody"]));
    for (name, identity) in [("b0", None), ("b0", shown()), ("b1", shown())] {
        let client = Client {
            ca: authority.file(),
            identity,
        };
        assert!(matches!(
            client.ask(&cluster, name, Request::Ping).await,
            Ok(Response::Pong)
        ));
        let Ok(Response::Error { message }) = client.ask(&cluster, name, Request::ListTopics).await
        else {
            panic!()
        };
        assert_eq!(
            message,
            "AUTHENTICATION_REQUIRED: Please authenticate first"
        );
    }
}

#[test]
fn a_broker_with_invalid_tls_settings_exits_with_the_reason() {
    let authority = Ca::new("own");
    let file = |name| authority.folder().join(name);
    let [certificate, key] = authority.issue_files(&["one"]);
    let [_, stranger] = authority.issue_files(&["other"]);
    let (missing, garbage) = (file("missing"), file("garbage"));
    std::fs::write(
        &garbage,
        "-----BEGIN CERTIFICATE-----\nbm90IG9uZQ==\n-----END CERTIFICATE-----\n",
    )
    .unwrap();
    let (empty, yes) = (file("empty"), PathBuf::from("true"));
    std::fs::write(&empty, "").unwrap();
    let pair = |cert, key| vec![("RIVVEN_TLS_CERT", cert), ("RIVVEN_TLS_KEY", key)];
    let valid_with = |name, value| [pair(&certificate, &key), vec![(name, value)]].concat();
    for (environment, expected) in [
        (vec![], "there is no RIVVEN_TLS_CERT"),
        (
            vec![("RIVVEN_TLS_CERT", &certificate)],
            "there is no RIVVEN_TLS_KEY",
        ),
        (
            pair(&missing, &key),
            "missing: I/O error: No such file or directory",
        ),
        (pair(&empty, &key), "no certificate in "),
        (pair(&garbage, &key), "garbage with "),
        (pair(&certificate, &certificate), "cannot read a key from "),
        (pair(&certificate, &stranger), "cannot be served"),
        (
            valid_with("RIVVEN_TLS_CA", &garbage),
            "not an authority in ",
        ),
        (
            valid_with("RIVVEN_TLS_VERIFY_CLIENT", &yes),
            "RIVVEN_TLS_VERIFY_CLIENT needs RIVVEN_TLS_CA",
        ),
    ] {
        let output = Command::new(env!("CARGO_BIN_EXE_rivvend"))
            .env_clear()
            .envs([("RIVVEN_TLS_ENABLED", "true"), ("RUST_BACKTRACE", "0")])
            .env("RIVVEN_DATA_DIR", file("data"))
            .envs(environment)
            .output()
            .unwrap();
        let words = String::from_utf8_lossy(&output.stderr).replace("\n\nCaused by:\n    ", ": ");
        assert_eq!(output.status.code(), Some(1), "{words}");
        assert!(words.contains(expected), "{expected:?} is not in {words:?}");
        assert!(!file("data").exists(), "before anything is written");
    }
}
