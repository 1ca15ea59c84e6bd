//! `kubectl rivven dashboard`: serves the broker's web page on loopback, and adds the token that
//! the page cannot send by itself.

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::process::ExitCode;
use std::sync::Arc;

use clap::Args;
use http::header::{self, HeaderValue};
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

use crate::args::ClusterArgs;
use crate::server::{Error, Server, Target};
use crate::text::say;
use crate::upstream::Upstream;

const DATA: &str = "/dashboard/data";
/// The dashboard's paths. No other path is forwarded, because the token also opens the admin API.
const PATHS: [&str; 4] = ["/", DATA, "/membership", "/metrics/json"];
/// The content security policy: a page from a pod must not reach other services on this machine.
const POLICY: &str = "default-src 'self' 'unsafe-inline'; img-src 'self' data:; form-action 'none'; frame-ancestors 'none'";

/// Whose page to serve, and where.
#[derive(Clone, Debug, Args)]
pub struct DashboardArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// The broker whose page is shown.
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    broker: u32,
    /// The port on 127.0.0.1. Default: a free one.
    #[arg(long)]
    port: Option<u16>,
}

/// Serves the page until the process is interrupted.
pub async fn run(args: &DashboardArgs, target: &Target) -> Result<ExitCode, Error> {
    let server = Server::connect(target).await?;
    let name = args.cluster.name(&server).await?;
    server.cluster(&name).await?;
    let upstream = Arc::new(Upstream::find(&server, &name, args.broker).await?);
    // Query the broker first, because after a failure the dashboard would only show "Disconnected".
    let problem = match upstream.get(DATA).await.map(|response| response.status()) {
        Ok(StatusCode::OK) => None,
        Ok(StatusCode::NOT_FOUND) => Some("the broker has no dashboard".to_owned()),
        Ok(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => {
            Some("the broker refuses the token".to_owned())
        }
        Ok(status) => Some(format!("the broker answers {status}")),
        Err(error) => Some(error),
    };
    if let Some(problem) = problem {
        return Err(Error::Usage(format!(
            "{problem}; see: kubectl rivven status {name}"
        )));
    }
    let port = args.port.unwrap_or(0);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))
        .await
        .map_err(|error| {
            Error::Usage(format!(
                "port {port}: {error}; choose another one with --port"
            ))
        })?;
    say(&format!(
        "http://{}/\nThis is the dashboard of broker {} of {}. Ctrl-C closes it.",
        listener.local_addr()?,
        args.broker,
        name
    ))?;
    loop {
        let (stream, _) = listener.accept().await?;
        let upstream = Arc::clone(&upstream);
        let service = service_fn(move |request| respond(Arc::clone(&upstream), request));
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

async fn respond(
    upstream: Arc<Upstream>,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let path = request.uri().path();
    let mut response = if !is_from_own_page(request.headers()) {
        failure(
            StatusCode::FORBIDDEN,
            "Paste the URL that kubectl rivven printed into the address bar.",
        )
    } else if request.method() != Method::GET {
        failure(
            StatusCode::METHOD_NOT_ALLOWED,
            "The dashboard is read-only.",
        )
    } else if !PATHS.contains(&path) {
        failure(StatusCode::NOT_FOUND, "This is not part of the dashboard.")
    } else {
        upstream
            .get(path)
            .await
            .unwrap_or_else(|error| failure(StatusCode::BAD_GATEWAY, &error))
    };
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-store"),
    ] {
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    Ok(response.map(Full::new))
}

/// Whether a request comes from the dashboard. Any web page can reach loopback, even under its own host
/// name (DNS rebinding). The port is not compared, because a tunnel may change it.
fn is_from_own_page(headers: &HeaderMap) -> bool {
    let header = |name| {
        headers
            .get(name)
            .map(|value: &HeaderValue| value.to_str().unwrap_or_default())
    };
    let host = header("host").unwrap_or_default();
    matches!(host.split(':').next(), Some("127.0.0.1" | "localhost"))
        && header("origin").is_none_or(|origin| origin.strip_prefix("http://") == Some(host))
        && matches!(
            header("sec-fetch-site"),
            None | Some("none" | "same-origin")
        )
}

fn failure(status: StatusCode, message: &str) -> Response<Bytes> {
    let mut response = Response::new(format!("{message}\n").into());
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    response
}
