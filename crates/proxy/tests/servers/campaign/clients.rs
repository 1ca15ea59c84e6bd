//! Applications that follow `docs/run/applications.md`. After an error they start again, except that a
//! `Producer` must recover by itself.

use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use rivven_client::{Client, Consumer, ConsumerConfig, Producer, ProducerConfig, Result};
use rivven_test_support::process::{Process, Signal, program};
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::history::{COMPACTED, History};

pub(super) const TOPICS: [&str; 3] = ["orders", "audit", COMPACTED];
pub(super) const PARTITIONS: u32 = 3;
pub(super) const RUST: &[&str] = &[
    "default",
    "idempotent",
    "transactional",
    "idle",
    "member-1",
    "member-2",
];
pub(super) const PYTHON: &[&str] = &[
    "python-default",
    "python-idempotent",
    "python-transactional",
    "python-member",
];
const PACE: Duration = Duration::from_millis(20);

/// It is killed when it is dropped.
pub(super) enum Application {
    Python(Box<Process>),
    Rust(Option<(oneshot::Sender<()>, JoinHandle<()>)>),
}

impl Application {
    pub(super) fn start(name: &'static str, address: &str, history: &History) -> Self {
        static STARTS: AtomicU32 = AtomicU32::new(0);
        let instance = format!("{name}{}", STARTS.fetch_add(1, Ordering::Relaxed));
        if PYTHON.contains(&name) {
            let mut command =
                Command::new(program("RIVVEN_PYTHON_CLIENT", "python-client/bin/python"));
            command
                .args(["-c", include_str!("clients.py"), name, &instance, address])
                .arg(&history.0);
            return Self::Python(Box::new(Process::start(command, Signal::KILL)));
        }
        let mut program = Program {
            name,
            instance,
            address: address.to_owned(),
            history: history.clone(),
            number: 0,
        };
        let (kill, mut killed) = oneshot::channel();
        // Dropping a runtime ends the client's background tasks, as the end of a process does.
        let mut fails = move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            runtime.unwrap().block_on(async {
                tokio::select! {
                    _ = &mut killed => false,
                    _ = program.run() => true,
                }
            })
        };
        Self::Rust(Some((kill, std::thread::spawn(move || while fails() {}))))
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        match self {
            Self::Python(process) => process.kill(),
            Self::Rust(running) => {
                let (kill, thread) = running.take().unwrap();
                drop(kill);
                thread.join().unwrap();
            }
        }
    }
}

struct Program {
    name: &'static str,
    instance: String,
    address: String,
    history: History,
    number: u64,
}

impl Program {
    async fn run(&mut self) -> Result<()> {
        sleep(10 * PACE).await;
        match self.name {
            "default" => self.produce(ProducerConfig::default()).await,
            "idempotent" => self.produce(ProducerConfig::exactly_once()).await,
            "transactional" => self.transact().await,
            "idle" => self.idle().await,
            _ => self.consume().await,
        }
    }

    /// Notes the next record, and returns its key and value.
    fn record(&mut self, topic: &str, event: &str) -> (Option<String>, String) {
        self.number += 1;
        let key = format!("{}-{}", self.instance, self.number % 7);
        let value = format!("{topic}/{key}/{}", self.number);
        self.history.add(self.name, event, &value);
        (Some(key), value)
    }

    async fn produce(&mut self, mut config: ProducerConfig) -> Result<()> {
        config.bootstrap_servers = vec![self.address.clone()];
        config.metadata_max_age = Duration::MAX;
        let producer = Producer::new(config).await?;
        for topic in TOPICS {
            producer.get_partition_count(topic).await?;
        }
        loop {
            for topic in TOPICS {
                let (key, value) = self.record(topic, "sent");
                if producer
                    .send_with_key(topic, key, value.clone())
                    .await
                    .is_ok()
                {
                    self.history.add(self.name, "acked", &value);
                }
                sleep(PACE).await;
            }
        }
    }

    async fn transact(&mut self) -> Result<()> {
        let mut client = Client::connect(&self.address).await?;
        let mut state = client.init_producer_id(None).await?;
        let of_topic = |topic| (0..PARTITIONS).map(move |it| (topic, it));
        let partitions: Vec<_> = of_topic("orders").chain(of_topic("audit")).collect();
        loop {
            client.begin_transaction("job", &state, Some(3000)).await?;
            client
                .add_partitions_to_txn("job", &state, &partitions)
                .await?;
            let mut values = Vec::new();
            for topic in ["orders", "audit", "orders"] {
                let (key, value) = self.record(topic, "open");
                values.push(value.clone());
                client
                    .publish_transactional("job", topic, key, value, &mut state)
                    .await?;
            }
            if self.number.is_multiple_of(4) {
                client.abort_transaction("job", &state).await?;
            } else {
                self.history.add(self.name, "sent", &values.join(" "));
                client.commit_transaction("job", &state).await?;
                self.history.add(self.name, "acked", &values.join(" "));
            }
            sleep(PACE).await;
        }
    }

    /// Is silent for longer than the broker's idle timeout before each record.
    async fn idle(&mut self) -> Result<()> {
        let mut client = Client::connect(&self.address).await?;
        loop {
            sleep(Duration::from_secs(3)).await;
            let (key, value) = self.record("orders", "sent");
            client
                .publish_with_key("orders", key, value.clone())
                .await?;
            self.history.add(self.name, "acked", &value);
        }
    }

    async fn consume(&self) -> Result<()> {
        let config = ConsumerConfig::builder()
            .bootstrap_server(&self.address)
            .group_id("rust")
            .topics(TOPICS.map(Into::into).into())
            .read_committed()
            .enable_auto_commit(false)
            .session_timeout_ms(3000)
            .metadata_refresh_interval(Duration::from_secs(10));
        let mut consumer = Consumer::new(config.build()).await?;
        loop {
            let records = consumer.poll().await?;
            let values: Vec<_> = records
                .iter()
                .map(|it| String::from_utf8_lossy(&it.data.value))
                .collect();
            if !values.is_empty() {
                self.history.add(self.name, "read", &values.join(" "));
                consumer.commit().await?;
            }
            sleep(5 * PACE).await;
        }
    }
}
