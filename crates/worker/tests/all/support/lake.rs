//! A sink with `layout: tables`, and DuckDB with the views that it wrote.

use std::process::Command;

use futures::TryStreamExt;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::{ClientOptions, ObjectMeta, ObjectStore, ObjectStoreExt};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::minio::Minio;
use super::process::{output, program};

/// Runs the queries in DuckDB, in a time zone that must not affect values. Errors are returned as
/// results.
const SCRIPT: &str = "
import duckdb, json, pathlib
database = duckdb.connect(config={'autoinstall_known_extensions': False, 'threads': 1})
database.execute(\"SET enable_progress_bar = false; SET TimeZone = 'Etc/GMT-9'\")
for view in pathlib.Path().rglob('view.sql'):
    database.execute(view.read_bytes().decode().replace('s3://lake/', ''))
def run(query):
    try:
        return database.execute(query).fetchall()
    except duckdb.Error as error:
        return str(error)
print(json.dumps([run(query) for query in json.loads(pathlib.Path('queries.json').read_bytes())]))";

pub(crate) struct Lake {
    pub(crate) minio: Minio,
    pub(crate) store: AmazonS3,
}

/// A query, and the rows that it must give or a part of its error.
pub(crate) type Check = (String, Value);

impl Lake {
    pub(crate) async fn start() -> Self {
        let minio = Minio::start().await;
        let login = &minio.sink("", "")["config"]["s3"];
        let setting = |name: &str| login[name].as_str().unwrap();
        let options = ClientOptions::new()
            .with_allow_http(true)
            .with_no_system_certificates(true);
        let store = AmazonS3Builder::new()
            .with_endpoint(setting("endpoint"))
            .with_bucket_name("lake")
            .with_access_key_id(setting("access_key_id"))
            .with_secret_access_key(setting("secret_access_key"))
            .with_client_options(options)
            .build()
            .unwrap();
        Self { minio, store }
    }

    /// The sink's configuration. Its consumer group and prefix are both `tables`.
    pub(crate) fn sink(&self, topic: &str) -> Value {
        let mut sink = self.minio.sink("tables", topic);
        sink["config"]["layout"] = json!("tables");
        sink
    }

    pub(crate) async fn objects(&self) -> Vec<ObjectMeta> {
        self.store.list(None).try_collect().await.unwrap()
    }

    /// Runs the queries on a copy of the bucket, and describes each unexpected result.
    async fn failures(&self, checks: &[Check]) -> Vec<String> {
        let copy = TempDir::new().unwrap();
        for object in self.objects().await {
            let path = copy.path().join(object.location.as_ref());
            let content = self.store.get(&object.location).await.unwrap();
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, content.bytes().await.unwrap()).unwrap();
        }
        let queries: Vec<_> = checks.iter().map(|(query, _)| query).collect();
        std::fs::write(copy.path().join("queries.json"), json!(queries).to_string()).unwrap();
        let mut python = Command::new(program("RIVVEN_PYTHON", "python/bin/python"));
        let results = output(python.args(["-Xutf8", "-c", SCRIPT]).current_dir(&copy));
        let results: Vec<Value> = serde_json::from_str(&results).unwrap();
        let compare = |((query, expected), result): (&Check, Value)| {
            let is_right = match (expected, &result) {
                (Value::String(part), Value::String(error)) => error.contains(part),
                _ => *expected == result,
            };
            (!is_right).then(|| {
                format!(
                    "{query:.300}\n  gives {:.2000}\n  not   {expected}",
                    result.to_string()
                )
            })
        };
        checks.iter().zip(results).filter_map(compare).collect()
    }

    pub(crate) async fn assert(&self, checks: &[Check]) {
        let failures = self.failures(checks).await;
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    }
}

/// The names and types of a view or query, as in `id INTEGER, total DECIMAL(10,2)`.
pub(crate) fn columns(of: &str, expected: &str) -> Check {
    let list = "string_agg(column_name || ' ' || column_type, ', ')";
    (
        format!("SELECT {list} FROM (DESCRIBE FROM {of})"),
        json!([[expected]]),
    )
}

/// All rows of a view or query, as sorted text.
pub(crate) fn rows(of: &str, expected: Value) -> Check {
    (
        format!("SELECT COLUMNS(*)::VARCHAR FROM {of} ORDER BY ALL"),
        expected,
    )
}
