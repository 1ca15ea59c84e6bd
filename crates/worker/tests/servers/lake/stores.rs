//! Stores and readers that differ from MinIO and DuckDB.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use rivven_test_support::wait::eventually;
use serde_json::json;
use tokio::net::TcpListener;

use super::records::{Pipeline, films, row, table};
use crate::support::lake::{columns, rows};
use crate::support::process::{address, client};

/// The refusals that users of Ceph, GCS, R2 and others have reported.
#[derive(Default)]
struct Quirks {
    written: HashMap<String, Instant>,
    refusals: BTreeSet<u16>,
}

impl Quirks {
    fn refusal(&mut self, request: &Request<Incoming>) -> Option<u16> {
        let (path, condition) = (request.uri().path(), request.headers().get("if-match"));
        let is_recent = |at: &Instant| at.elapsed() < Duration::from_secs(1);
        let status = match *request.method() {
            Method::POST if request.uri().query() == Some("delete") => 501,
            Method::PUT if condition.is_some_and(|it| it.as_bytes().starts_with(b"\"")) => 412,
            Method::PUT if self.written.get(path).is_some_and(is_recent) => 429,
            Method::PUT => {
                return self
                    .written
                    .insert(path.to_owned(), Instant::now())
                    .and(None);
            }
            _ => return None,
        };
        self.refusals.insert(status);
        Some(status)
    }
}

/// Passes the other requests on to `store`, and returns its own URL.
async fn before(store: String, quirks: Arc<Mutex<Quirks>>) -> String {
    let (own, client) = (address(), client());
    let listener = TcpListener::bind(own).await.unwrap();
    let service = service_fn(move |request: Request<Incoming>| {
        let refusal = quirks.lock().unwrap().refusal(&request);
        let (head, body) = request.into_parts();
        let request = client.request(head.method, format!("{store}{}", head.uri));
        async move {
            let body = body.collect().await?.to_bytes();
            if let Some(status) = refusal {
                return Ok(Response::builder()
                    .status(status)
                    .body(Full::<Bytes>::default())?);
            }
            let response = request.headers(head.headers).body(body).send().await?;
            let (head, body) = Response::from(response).into_parts();
            anyhow::Ok(Response::from_parts(
                head,
                body.collect().await?.to_bytes().into(),
            ))
        }
    });
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let stream = TokioIo::new(stream);
            tokio::spawn(http1::Builder::new().serve_connection(stream, service.clone()));
        }
    });
    format!("http://{own}")
}

#[tokio::test]
async fn tables_are_merged_in_a_store_that_refuses_quoted_etags_quick_writes_and_bulk_deletes() {
    let (mut pipeline, quirks) = (Pipeline::start("none").await, Arc::default());
    let endpoint = &mut pipeline.sink["config"]["s3"]["endpoint"];
    *endpoint = json!(before(endpoint.as_str().unwrap().to_owned(), Arc::clone(&quirks)).await);
    pipeline.merge().await;
    for (partition, id) in [(0, 1), (1, 2)] {
        pipeline
            .publish(partition, [films().insert(id, row(id, "a"))])
            .await;
    }
    pipeline.broker.drained("tables", "t").await;
    pipeline.lake.merged().await;
    assert_eq!(
        pipeline
            .lake
            .readers()
            .pyarrow("films")
            .await
            .unwrap()
            .len(),
        2
    );
    let report = pipeline.worker.reports("out", |_| true).await;
    assert!(report["last_error"].is_null(), "{report}");
    assert_eq!(quirks.lock().unwrap().refusals, [412, 429].into());
}

#[tokio::test]
async fn current_has_the_chosen_types_as_text_without_another_change() {
    const ID: &str = "00000000-0000-0000-0000-000000000007";
    let mut pipeline = Pipeline::start("none").await;
    let types = json!([
        ["id", "uuid"],
        ["at", "time"],
        ["all", "list<uuid>"],
        ["j", "json"]
    ]);
    let values = json!({ "id": ID, "at": "10:00:00.5", "all": format!("{{{ID},NULL}}"), "j": "1" });
    pipeline
        .store(0, [table("t", types).insert(1, values)])
        .await;
    pipeline.merge().await;
    let merged = pipeline.lake.objects().await;
    pipeline.sink["config"]["text_types"] = json!(["uuid", "time"]);
    pipeline.restart().await;
    eventually("a new index", async || {
        pipeline.lake.objects().await != merged
    })
    .await;
    pipeline.lake.merged().await;
    let current = "(SELECT * EXCLUDE _rivven_unfit FROM 'tables/t/t/current/*.parquet')";
    let checks = [
        columns(current, "id VARCHAR, at VARCHAR, all VARCHAR[], j JSON"),
        rows(
            current,
            json!([[ID, "10:00:00.5", format!("[{ID}, NULL]"), "1"]]),
        ),
        columns("t", "id UUID, at TIME, all UUID[], j JSON"),
    ];
    pipeline.lake.assert(&checks).await;
}
