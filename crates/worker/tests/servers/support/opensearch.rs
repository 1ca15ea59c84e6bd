//! A real `OpenSearch` with one node.

use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::process::Command;

use rustix::process::Signal;
use tempfile::TempDir;

use super::process::{Process, address, client, output, program, until};

/// The Elasticsearch stand-in has the same limit.
pub(crate) const MAX_REQUEST_BYTES: usize = 1 << 20;
const NOBODY: u32 = 65534;
/// The modules that the tests need. Other modules only slow the start.
const MODULES: [&str; 4] = [
    "ingest-common",
    "lang-painless",
    "reindex",
    "transport-netty4",
];

pub(crate) struct OpenSearch {
    pub(crate) url: String,
    _process: Process,
    _folder: TempDir,
}

impl OpenSearch {
    pub(crate) async fn start() -> Self {
        let installed = program("RIVVEN_OPENSEARCH", "opensearch");
        let (folder, http, transport) = (TempDir::new().unwrap(), address(), address());
        let path = |name: &str| folder.path().join(name);
        // OpenSearch refuses to run as root, and other users cannot enter root's home. Links avoid
        // copying.
        let copy = |options: &str| {
            let mut command = Command::new("cp");
            command.arg(options).arg(&installed).arg(path("programs"));
            command
        };
        if !copy("-alT").output().unwrap().status.success() {
            output(&mut copy("-aT"));
        }
        let home = path("programs/libexec/opensearch");
        std::fs::create_dir_all(home.join("plugins")).unwrap();
        for module in std::fs::read_dir(home.join("modules")).unwrap() {
            let module = module.unwrap();
            if !MODULES.iter().any(|name| module.file_name() == *name) {
                std::fs::remove_dir_all(module.path()).unwrap();
            }
        }
        let user = rustix::process::getuid();
        let user = if user.is_root() {
            NOBODY
        } else {
            user.as_raw()
        };
        for name in ["", "config", "data", "logs", "tmp"] {
            std::fs::create_dir_all(path(name)).unwrap();
            chown(path(name), Some(user), None).unwrap();
        }
        let logging = "config/log4j2.properties";
        std::fs::copy(home.join(logging), path(logging)).unwrap();
        let options = "-Xms256m\n-Xmx256m\n-XX:TieredStopAtLevel=1\n-XX:+UseSerialGC\n";
        std::fs::write(path("config/jvm.options"), options).unwrap();
        let settings = serde_json::json!({
            "network.host": http.ip(), "http.port": http.port(), "transport.port": transport.port(),
            "discovery.type": "single-node", "path.data": path("data"), "path.logs": path("logs"),
            "cluster.routing.allocation.disk.threshold_enabled": false,
            "http.max_content_length": format!("{MAX_REQUEST_BYTES}b"),
        });
        std::fs::write(path("config/opensearch.yml"), settings.to_string()).unwrap();
        let mut command = Command::new(home.join("bin/opensearch"));
        command
            .uid(user)
            .current_dir(&folder)
            .env_clear()
            .env("PATH", "/usr/bin:/bin")
            .env("OPENSEARCH_JAVA_HOME", path("programs/lib/jvm"))
            .env("OPENSEARCH_PATH_CONF", path("config"))
            .env("OPENSEARCH_TMPDIR", path("tmp"));
        let (mut process, url) = (
            Process::start(command, Signal::KILL),
            format!("http://{http}"),
        );
        // Wait in two steps, because on a busy machine the start can exceed one timeout.
        until("OpenSearch to load", async || {
            process.assert_running();
            process.log().contains("loaded module").then_some(())
        })
        .await;
        until("OpenSearch", async || {
            process.assert_running();
            let health = format!("{url}/_cluster/health?wait_for_status=yellow");
            client()
                .get(health)
                .send()
                .await
                .ok()?
                .error_for_status()
                .ok()
        })
        .await;
        Self {
            url,
            _process: process,
            _folder: folder,
        }
    }
}
