//! `kubectl rivven dashboard`, between a browser and a broker that requires a token.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use k8s_openapi::ByteString;
use rivven_sim::Sim;
use rivven_test_support::certificates::Secret;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::json;

use crate::status::model;
use crate::support::cluster;
use crate::terminal::{Running, Terminal, request_head};

fn answer(mut stream: impl Read + Write, requests: &Sender<String>) {
    let head = request_head(&mut stream);
    let status = if head.contains("authorization: Bearer sesame\n") {
        200
    } else {
        401
    };
    requests.send(head).ok();
    write!(
        stream,
        "HTTP/1.1 {status} -\r\nset-cookie: a=b\r\ncontent-length: 4\r\n\r\ndata"
    )
    .ok();
}

fn set_token(sim: &Sim, token: &str) {
    let data = json!({ "token": ByteString(token.into()) });
    sim.apply(json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "rivven-x-auth" }, "data": data }));
}

/// Creates a cluster, and returns a channel with the requests that its broker receives.
fn broker(tls: Option<Arc<ServerConfig>>) -> (Sim, Terminal, Receiver<String>) {
    let sim = model();
    sim.apply(cluster(&json!({ "replicas": 1 })));
    set_token(&sim, "sesame");
    let annotations = tls
        .as_ref()
        .map_or(json!({}), |_| json!({ "rivven.io/tls-proxy": "{}" }));
    let containers = ["rivven", "tls-proxy"].map(|name| json!({ "name": name, "image": name }));
    sim.apply(json!({
        "apiVersion": "v1", "kind": "Pod", "spec": { "containers": containers },
        "metadata": { "name": "rivven-x-0", "labels": { "rivven.io/cluster": "x" }, "annotations": annotations },
    }));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let terminal = Terminal::at(&sim);
    terminal.forward_to("rivven-x-0", listener.local_addr().unwrap());
    let (sender, requests) = channel();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            match tls.clone() {
                Some(tls) => answer(
                    StreamOwned::new(ServerConnection::new(tls).unwrap(), stream),
                    &sender,
                ),
                None => answer(stream, &sender),
            }
        }
    });
    (sim, terminal, requests)
}

/// Starts the plugin, and returns it with the address that it prints first.
fn open(terminal: &Terminal) -> (Running, String) {
    let mut running = terminal.start("dashboard x");
    let mut url = String::new();
    BufReader::new(running.0.stdout.as_mut().unwrap())
        .read_line(&mut url)
        .unwrap();
    assert!(
        url.starts_with("http://127.0.0.1:"),
        "{:?}",
        running.finish()
    );
    (running, url.split('/').nth(2).unwrap().to_owned())
}

fn browse(address: &str, request: &str, headers: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    write!(
        stream,
        "{request} HTTP/1.1\r\n{headers}\r\nconnection: close\r\n\r\n"
    )
    .unwrap();
    std::io::read_to_string(stream).unwrap()
}

#[test]
fn the_token_is_added_only_to_requests_from_the_dashboard_page() {
    let (_, terminal, requests) = broker(None);
    let (_running, address) = open(&terminal);
    for path in ["/", "/dashboard/data", "/membership", "/metrics/json"] {
        let headers = format!("host: {address}\r\nsec-fetch-site: same-origin\r\ncookie: mine");
        let response = browse(&address, &format!("GET {path}"), &headers);
        assert!(
            response.starts_with("HTTP/1.1 200") && response.ends_with("data"),
            "{response}"
        );
        assert!(!response.contains("cookie") && !response.contains("sesame"));
        let request = requests.try_iter().last().unwrap();
        assert!(request.starts_with(&format!("GET {path} ")) && !request.contains("cookie"));
    }
    for (request, headers, status) in [
        ("POST /membership", "host: localhost", "405"),
        ("GET /api/v1/metadata", "host: localhost", "404"),
        ("GET /membership/../api", "host: localhost", "404"),
        ("GET /membership", "host: localhost.other.test", "403"),
        (
            "GET /membership",
            "host: localhost\r\norigin: http://other.test",
            "403",
        ),
        (
            "GET /membership",
            "host: localhost\r\nsec-fetch-site: same-site",
            "403",
        ),
    ] {
        assert_eq!(
            browse(&address, request, headers).split(' ').nth(1),
            Some(status),
            "{request} {headers}"
        );
    }
    assert_eq!(requests.try_iter().count(), 0);
    let taken = terminal.run(&format!(
        "dashboard x --port {}",
        address.rsplit(':').next().unwrap()
    ));
    taken.assert(2, &["choose another one with --port"]);
}

#[test]
fn a_wrong_token_or_missing_pod_is_reported_at_startup() {
    let (sim, terminal, _) = broker(None);
    set_token(&sim, "other");
    terminal
        .run("dashboard x")
        .assert(2, &["refuses the token"]);
    terminal
        .run("dashboard x --broker 1")
        .assert(2, &["broker 1 of x has no pod"]);
}

#[test]
fn tls_is_verified_with_the_published_ca_in_any_cluster_domain() {
    let issue = || Secret::self_signed(&["*.rivven-x-headless.default.svc.corp.test"]);
    let own = issue();
    let (sim, terminal, requests) = broker(Some(own.server(None)));
    let trust = |authority: String| {
        let data = json!({ "ca.crt": authority, "tls.crt": own.certificate });
        sim.apply(json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "rivven-x-config" }, "data": data }));
    };
    trust(issue().certificate);
    terminal
        .run("dashboard x")
        .assert(2, &["invalid peer certificate"]);
    assert!(requests.try_iter().all(|request| request.is_empty()));
    trust(own.certificate.clone());
    let (_running, address) = open(&terminal);
    assert!(browse(&address, "GET /dashboard/data", "host: localhost").starts_with("HTTP/1.1 200"));
}

#[test]
fn a_public_certificate_is_verified_with_the_published_name() {
    let own = Secret::self_signed(&["*.example.com"]);
    let (sim, terminal, _requests) = broker(Some(own.server(None)));
    let data = json!({ "ca.crt": own.certificate, "tls.crt": own.certificate, "server-name": "rivven.example.com" });
    sim.apply(json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "rivven-x-config" }, "data": data }));
    let (_running, address) = open(&terminal);
    assert!(browse(&address, "GET /dashboard/data", "host: localhost").starts_with("HTTP/1.1 200"));
}

#[test]
fn a_failed_port_forward_is_reported_with_the_cause_that_the_node_gives() {
    let (_sim, terminal, _) = broker(None);
    terminal.forward_to("rivven-x-0", rivven_test_support::process::address());
    for command in ["dashboard x", "groups"] {
        terminal.run(command).assert_error("error forwarding port");
    }
}
