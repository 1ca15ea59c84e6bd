//! Applications on the published clients. None repeats a request: it ends at its first error.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures::FutureExt;
use futures::future::try_join_all;
use rivven_client::{Client, Consumer, ConsumerConfig, Producer, ProducerConfig};
use rivven_test_support::process::program;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::history::History;

pub(super) const TOPIC: &str = "orders";
/// Each member of a group gets one.
pub(super) const PARTITIONS: u32 = 2;
pub(super) const PRODUCERS: [&str; 7] = [
    "rust-plain",
    "rust-idempotent",
    "rust-producer",
    "rust-idempotent-producer",
    "python-plain",
    "python-idempotent",
    "python-producer",
];
/// The consumer groups, with their members.
pub(super) const GROUPS: [(&str, [&str; 2]); 2] = [
    ("rust", ["rust-consumer-0", "rust-consumer-1"]),
    ("python", ["python-consumer-0", "python-consumer-1"]),
];
/// A restarted broker has forgotten the members of its groups, so these errors are allowed.
const REBALANCE: [&str; 3] = ["REBALANCE", "UNKNOWN_MEMBER", "ILLEGAL_GENERATION"];
const PACE: Duration = Duration::from_millis(20);

struct Application {
    name: &'static str,
    address: String,
    history: History,
}

/// The applications run until the result is dropped.
pub(super) fn start(address: &str, history: &History) -> JoinSet<()> {
    let names = PRODUCERS.into_iter().chain(GROUPS[0].1);
    let mut tasks = JoinSet::new();
    for name in names
        .filter(|name| name.starts_with("rust"))
        .chain(["python"])
    {
        let application = Application {
            name,
            address: address.to_owned(),
            history: history.clone(),
        };
        let work = match name {
            "rust-plain" => application.plain().boxed(),
            "rust-idempotent" => application.idempotent().boxed(),
            "rust-producer" => application.producer(false).boxed(),
            "rust-idempotent-producer" => application.producer(true).boxed(),
            "python" => application.python().boxed(),
            _ => application.consumer().boxed(),
        };
        tasks.spawn(history.clone().watch(name, work));
    }
    tasks
}

impl Application {
    fn values(&self) -> impl Iterator<Item = String> {
        (0..u64::MAX).map(|number| format!("{}/{number}", self.name))
    }

    async fn plain(self) -> Result<()> {
        let mut client = Client::connect(&self.address).await?;
        // It never pauses, so that each restart meets a request.
        for value in self.values() {
            client.publish(TOPIC, value.clone()).await?;
            self.history.add(self.name, &value);
        }
        Ok(())
    }

    async fn idempotent(self) -> Result<()> {
        let mut client = Client::connect(&self.address).await?;
        let mut state = client.init_producer_id(None).await?;
        for value in self.values() {
            let key = Some(value.clone());
            client
                .publish_idempotent(TOPIC, key, value.clone(), &mut state)
                .await?;
            self.history.add(self.name, &value);
            sleep(PACE).await;
        }
        Ok(())
    }

    /// Sends several records at once, which the client batches or pipelines.
    async fn producer(self, is_idempotent: bool) -> Result<()> {
        let config = ProducerConfig::builder()
            .bootstrap_servers(vec![self.address.clone()])
            .enable_idempotence(is_idempotent);
        let producer = Producer::new(config.build()?).await?;
        for batch in self.values() {
            let values = [0, 1, 2].map(|part| format!("{batch}.{part}"));
            let send = |value: String| producer.send_with_key(TOPIC, Some(value.clone()), value);
            try_join_all(values.clone().map(send)).await?;
            for value in values {
                self.history.add(self.name, &value);
            }
            sleep(PACE).await;
        }
        Ok(())
    }

    async fn consumer(self) -> Result<()> {
        let config = ConsumerConfig::builder()
            .bootstrap_server(&self.address)
            .group_id("rust")
            .topic(TOPIC)
            .enable_auto_commit(false);
        let mut consumer = Consumer::new(config.build()).await?;
        loop {
            match consumer.poll().await {
                Ok(records) => {
                    for record in records {
                        self.history
                            .add(self.name, str::from_utf8(&record.data.value)?);
                    }
                    consumer.commit().await?;
                }
                Err(error) if REBALANCE.iter().any(|it| error.to_string().contains(it)) => {
                    println!("{}: {error}", self.name);
                }
                Err(error) => bail!(error),
            }
            sleep(PACE).await;
        }
    }

    /// Runs all applications in Python. They print their name and a record on each line.
    async fn python(self) -> Result<()> {
        let mut python = Command::new(program("RIVVEN_PYTHON_CLIENT", "python-client/bin/python"))
            .args(["-c", include_str!("applications.py"), &self.address, TOPIC])
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let mut lines = BufReader::new(python.stdout.take().context("its output")?).lines();
        while let Some(line) = lines.next_line().await? {
            let (name, value) = line.split_once(' ').context("a name and a record")?;
            self.history.add(name, value);
        }
        bail!("it has ended with {}", python.wait().await?)
    }
}
