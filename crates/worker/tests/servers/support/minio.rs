//! MinIO with the bucket `lake`, and DuckDB to read what is in it.

use std::net::SocketAddr;
use std::process::Command;

use futures::TryStreamExt;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::{ClientOptions, ObjectStore, ObjectStoreExt};
use rivven_test_support::servers::{minio, python};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::process::{Process, address, client, data_directory, output, until};
use super::worker::sink;

const USER: &str = "lake-user";
pub(crate) const SECRET: &str = "lake-secret";
const QUERY: &str = "
import duckdb, json, sys
database = duckdb.connect(config={'autoinstall_known_extensions': False})
database.execute('SET enable_progress_bar = false')
print(json.dumps(database.execute(sys.argv[1]).fetchall()))";

pub(crate) struct Minio {
    pub(crate) process: Process,
    address: SocketAddr,
    store: AmazonS3,
    _data: TempDir,
}

impl Minio {
    pub(crate) async fn start() -> Self {
        let (data, address, client) = (data_directory(), address(), client());
        std::fs::create_dir_all(data.path().join("drive/lake")).unwrap();
        let mut process = minio(address, data.path(), [USER, SECRET], None);
        until("MinIO", async || {
            process.assert_running();
            client
                .get(format!("http://{address}/minio/health/cluster"))
                .send()
                .await
                .ok()?
                .error_for_status()
                .ok()
        })
        .await;
        let store = AmazonS3Builder::new()
            .with_endpoint(format!("http://{address}"))
            .with_bucket_name("lake")
            .with_access_key_id(USER)
            .with_secret_access_key(SECRET)
            .with_client_options(
                ClientOptions::new()
                    .with_allow_http(true)
                    .with_no_system_certificates(true),
            )
            .build()
            .unwrap();
        Self {
            process,
            address,
            store,
            _data: data,
        }
    }

    /// A Parquet sink whose group and prefix are `name`.
    pub(crate) fn sink(&self, name: &str, topic: &str) -> Value {
        let endpoint = format!("http://{}", self.address);
        let config = json!({
            "bucket": "lake", "prefix": name, "format": "parquet", "compression": "zstd",
            "flush_interval_secs": 0,
            "s3": { "endpoint": endpoint, "access_key_id": USER, "secret_access_key": SECRET },
        });
        sink("s3", name, topic, &config)
    }

    pub(crate) async fn names(&self) -> Vec<String> {
        self.store
            .list(None)
            .map_ok(|object| object.location.to_string())
            .try_collect()
            .await
            .unwrap()
    }

    /// Runs a query in a copy of the bucket.
    pub(crate) async fn query(&self, sql: &str) -> Vec<Value> {
        let copy = TempDir::new().unwrap();
        for name in self.names().await {
            let path = copy.path().join(&name);
            let content = self
                .store
                .get(&name.into())
                .await
                .unwrap()
                .bytes()
                .await
                .unwrap();
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, content).unwrap();
        }
        let mut python = Command::new(python());
        serde_json::from_str(&output(python.args(["-c", QUERY, sql]).current_dir(&copy))).unwrap()
    }
}
