//! Serves `/health`, `/ready`, `/live` and `/metrics`.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use hyper::header::CONTENT_TYPE;
use hyper::{Response, StatusCode};
use rivven_contract::worker::WorkerHealth;
use rivven_listener::serve_http;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::config::Settings;
use crate::metrics;
use crate::status::{Role, State, Status};

type Handler = fn(&str, &[Arc<Status>], Duration) -> Result<Response<String>>;

pub(crate) async fn start(settings: &Settings, statuses: Arc<[Arc<Status>]>) -> Result<()> {
    let servers: [(_, _, _, Handler); 2] = [
        ("health", &settings.health, 8080, health),
        ("metrics", &settings.metrics, 9091, metrics),
    ];
    for (name, settings, default_port, handler) in servers {
        if !settings.enabled {
            continue;
        }
        let port = settings.port.unwrap_or(default_port);
        let any = [Ipv6Addr::UNSPECIFIED.into(), Ipv4Addr::UNSPECIFIED.into()];
        let addresses = any.map(|any| SocketAddr::new(settings.address.unwrap_or(any), port));
        let listener = TcpListener::bind(&addresses[..]).await.with_context(|| {
            format!("cannot listen on port {port}; change settings.{name}.port")
        })?;
        tokio::spawn(serve(listener, statuses.clone(), handler));
    }
    Ok(())
}

async fn serve(listener: TcpListener, statuses: Arc<[Arc<Status>]>, handler: Handler) {
    let started = Instant::now();
    serve_http(listener, move |request| {
        handler(request.uri().path(), &statuses, started.elapsed()).unwrap_or_else(|error| {
            let mut response = Response::new(format!("{error:#}"));
            *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
            response
        })
    })
    .await;
}

fn health(path: &str, statuses: &[Arc<Status>], uptime: Duration) -> Result<Response<String>> {
    let reports = || statuses.iter().map(|status| status.report());
    let reports_of = |role| -> Vec<_> {
        statuses
            .iter()
            .filter(|status| status.role == role)
            .map(|status| status.report().health)
            .collect()
    };
    let healthy =
        reports().all(|report| matches!(report.health.status, State::Running | State::Stopped));
    let ready = reports().any(|report| report.health.status == State::Running);
    let connected = reports().filter_map(|report| report.broker_connected).min();
    let code = |ok| if ok { 200 } else { 503 };
    match path {
        "/live" => respond(200, &json!({ "alive": true })),
        "/ready" => respond(code(ready), &json!({ "ready": ready })),
        "/health" => respond(
            code(healthy),
            &json!(WorkerHealth {
                status: Some(if healthy { "healthy" } else { "unhealthy" }.to_owned()),
                broker_connected: Some(connected == Some(true)),
                sources: reports_of(Role::Source),
                sinks: reports_of(Role::Sink),
                uptime_secs: Some(uptime.as_secs()),
            }),
        ),
        _ => respond(404, &json!({ "error": "use /health, /ready or /live" })),
    }
}

fn metrics(path: &str, statuses: &[Arc<Status>], uptime: Duration) -> Result<Response<String>> {
    if path != "/metrics" {
        return respond(404, &json!({ "error": "use /metrics" }));
    }
    Ok(Response::builder()
        .header(CONTENT_TYPE, metrics::CONTENT_TYPE)
        .body(metrics::encode(statuses, uptime)?)?)
}

fn respond(code: u16, body: &Value) -> Result<Response<String>> {
    Ok(Response::builder()
        .status(code)
        .header(CONTENT_TYPE, "application/json")
        .body(body.to_string())?)
}
