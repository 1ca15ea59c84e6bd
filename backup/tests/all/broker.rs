//! A released broker on loopback.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use rivven_backup::Record;
use rivven_backup::broker::Broker;
use rivven_client::Client;
use tempfile::TempDir;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep};

/// A broker that is killed when it is dropped.
pub struct Released {
    pub address: String,
    api: String,
    data: TempDir,
    process: Child,
}

/// First and next offset, and the records, by topic and partition.
pub type Everything = BTreeMap<(String, u32), ((u64, u64), Vec<Record>)>;

/// A program that `variable` names, or that `cargo xtask` has put at `path` in its cache.
pub fn program(variable: &str, path: &str) -> PathBuf {
    let home = || PathBuf::from(std::env::var_os("HOME").unwrap());
    let cache =
        || std::env::var_os("XDG_CACHE_HOME").map_or_else(|| home().join(".cache"), PathBuf::from);
    let program = std::env::var_os(variable)
        .map_or_else(|| cache().join("rivven-operator").join(path), PathBuf::from);
    assert!(
        program.exists(),
        "{} is missing: cargo xtask puts it there",
        program.display()
    );
    program
}

/// An address of its own for each broker, so that no outgoing connection takes its ports.
fn host() -> String {
    static NEXT: AtomicU32 = AtomicU32::new(1);
    let (process, broker) = (std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
    format!(
        "127.{}.{}.{}",
        1 + (process >> 8) % 200,
        process % 256,
        broker % 250
    )
}

impl Released {
    pub async fn start(data: TempDir) -> Self {
        let host = host();
        // Below the ports that the kernel hands out, so that nobody gets them while the broker is down.
        let mut free =
            (21_300..22_000).filter_map(|port| TcpListener::bind((host.as_str(), port)).ok());
        let ports = [(); 2].map(|()| free.next().unwrap());
        let [address, api] = ports.map(|port| port.local_addr().unwrap().to_string());
        Self::start_at(data, [address, api]).await
    }

    /// Starts at the addresses of a broker that was lost, as a new pod behind the same Service does.
    pub async fn start_at(data: TempDir, [address, api]: [String; 2]) -> Self {
        let log = File::create(data.path().join(".log")).unwrap();
        let mut process = Command::new(program("RIVVEN_RELEASED_BROKER", "broker/bin/rivvend"))
            .env("RIVVEN_NO_REQUIRE_AUTH", "true")
            .env("RIVVEN_BIND", &address)
            .env("RIVVEN_API_BIND", &api)
            .env("RIVVEN_DATA_DIR", data.path())
            .current_dir(data.path())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let began = Instant::now();
        while let Err(error) = Broker::connect(&address).await {
            assert!(
                process.try_wait().unwrap().is_none() && began.elapsed() < Duration::from_secs(30),
                "{error:#}"
            );
            sleep(Duration::from_millis(20)).await;
        }
        Self {
            address,
            api,
            data,
            process,
        }
    }

    /// `kill -9`, and a new start.
    pub async fn crash(mut self) -> Self {
        self.process.kill().await.unwrap();
        Self::start_at(self.data, [self.address, self.api]).await
    }

    /// `kill -9`, and its data is deleted. Returns its addresses.
    pub async fn lose(mut self) -> [String; 2] {
        self.process.kill().await.unwrap();
        [self.address, self.api]
    }

    pub async fn connect(&self) -> Broker {
        Broker::connect(&self.address).await.unwrap()
    }

    /// The published client, which knows nothing of this crate.
    pub async fn client(&self) -> Client {
        Client::connect(&self.address).await.unwrap()
    }

    /// All that a consumer gets who reads every partition from its beginning.
    pub async fn everything(&self) -> Everything {
        let mut client = self.client().await;
        let mut everything = Everything::new();
        for topic in client.list_topics().await.unwrap() {
            for partition in 0..client.get_metadata(topic.as_str()).await.unwrap().1 {
                let bounds = client
                    .get_offset_bounds(topic.as_str(), partition)
                    .await
                    .unwrap();
                let mut records: Vec<Record> = Vec::new();
                let mut at = bounds.0;
                while at < bounds.1 {
                    let page = client
                        .consume(topic.as_str(), partition, at, 1000)
                        .await
                        .unwrap();
                    let Some(last) = page.last() else { break };
                    at = last.offset + 1;
                    records.extend(page.into_iter().map(Record::from));
                }
                everything.insert((topic.clone(), partition), (bounds, records));
            }
        }
        everything
    }
}
