//! The steps that the demo shows. They wait for phases and reasons, and never for the text of a message.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::kubectl::{CLUSTER, delete, field, kubectl, wait};
use super::pods::Pods;
use super::watch::{TIMEOUT, Watch};
use crate::images;

pub(super) const SAMPLE: &str = "deploy/samples/quickstart.yaml";
pub(super) const FLOW: &str = "deploy/samples/flow.yaml";
const CLUSTERED: &str = "tests/cluster/clustered.yaml";
const PRODUCER: &str = "pod/producer";
const DONE: &str = "AsWanted";
const READY: &str = "{.status.phase}=Ready";

pub(super) struct Tour {
    pods: Pods,
    /// A cluster `quickstart` that existed before may have the user's records, so the tour does not delete it.
    has_created_sample: bool,
}

/// What a producer found when it read its records back.
struct Count {
    acknowledged: u64,
    lost: u64,
}

impl Tour {
    /// Creates one released broker and a topic, and writes and reads a record.
    pub(super) fn first_record(pods: Pods, began: Instant) -> Result<Self> {
        println!("==> the released broker starts from {SAMPLE}; the rows come from kubectl get -w");
        let mut watch = Watch::start("quickstart")?;
        // Applying the sample again would ask for a smaller volume than an interrupted tour has left.
        let is_new =
            kubectl(&["get", "rivvencluster/quickstart", "--ignore-not-found"])?.is_empty();
        if is_new {
            kubectl(&["apply", "-f", SAMPLE])?;
        }
        watch.until_phase("Ready")?;
        wait("rivventopic/orders", READY)?;
        println!(
            "==> {}",
            pods.exchange(&["--topic=orders", "--text=hello"])?.trim()
        );
        let passed = began.elapsed().as_secs();
        println!(
            "    {} min {} s after the start of the demo",
            passed / 60,
            passed % 60
        );
        Ok(Self {
            pods,
            has_created_sample: is_new,
        })
    }

    /// Shows the other steps, which need the worker, the test broker and the load generator.
    pub(super) fn finish(self) -> Result<()> {
        // An interrupted tour may have left these.
        delete(&[PRODUCER])?;
        delete(&["-f", CLUSTERED])?;
        let released = self.one_broker()?;
        self.connect()?;
        if self.has_created_sample {
            println!(
                "==> the connect and the cluster are deleted, and then the volume that the cluster has retained"
            );
            delete(&["-f", FLOW, "-f", SAMPLE])?;
            delete(&["pvc/data-rivven-quickstart-0"])?;
        }
        let clustered = self.three_brokers()?;
        let lost = released.lost + clustered.lost;
        println!(
            "==> {} records acknowledged, {lost} lost ({} on the released broker, {} on the test brokers)",
            released.acknowledged + clustered.acknowledged,
            released.acknowledged,
            clustered.acknowledged
        );
        ensure!(lost == 0, "records were lost");
        Ok(())
    }

    fn one_broker(&self) -> Result<Count> {
        start_producer("quickstart", 1, "numbers", 1)?;
        poll("the producer's first record", || {
            Ok(self
                .pods
                .exchange(&["--topic=numbers", "--read"])?
                .contains("offset")
                .then_some(()))
        })?;
        let mut watch = Watch::start("quickstart")?;
        let size = watch.until_phase("Ready")?["storage"].take();
        let gibibytes = size
            .as_str()
            .and_then(|it| it.strip_suffix("Gi")?.parse::<u32>().ok());
        let gibibytes = gibibytes.with_context(|| {
            format!("the volume has {size}, not whole Gi; run cargo xtask down")
        })?;
        let larger = json!({ "storage": { "size": format!("{}Gi", gibibytes + 1) } });
        watch.change("the volume grows", &larger, DONE)?;

        let smaller = json!({ "storage": { "size": size } });
        let refused = watch.change(
            "a smaller volume is refused",
            &smaller,
            "StorageShrinkRefused",
        )?;
        println!(
            "    The whole message: {}",
            refused["message"].as_str().unwrap_or_default()
        );
        watch.change("the remedy is to set the size back", &larger, DONE)?;

        println!("==> the broker is killed with SIGKILL");
        self.pods
            .kill("pod/rivven-quickstart-0", "rivven", "KILL")?;
        watch.until_phase("Degraded")?;
        watch.until_phase("Ready")?;
        watch.ensure_shown(&["Scaling"])?;
        let records = self.pods.exchange(&["--topic=orders", "--read"])?;
        let first = records.lines().find(|line| line.contains("hello"));
        println!(
            "==> the restarted broker has the first record: {}",
            first.context("the first record is lost")?
        );
        self.stop_producer()
    }

    fn connect(&self) -> Result<()> {
        println!("==> {FLOW} generates orders into a topic, and its sink prints them");
        kubectl(&["apply", "-f", FLOW])?;
        wait("rivvenconnect/flow", READY)?;
        let orders = poll("orders in the worker's log", || {
            let pod = field(
                "rivvenconnect/flow",
                "pod/{.status.connectors[?(@.type=='sink')].worker}",
            )?;
            let log = self.pods.log(&pod, "rivven")?;
            let shortened =
                |line: &str| Some(format!("…{:.114}…", &line[line.find(r#""order_id""#)?..]));
            let orders: Vec<_> = log.lines().filter_map(shortened).collect();
            Ok(orders.get(..3).map(|first| first.join("\n")))
        })?;
        for line in kubectl(&["get", "rivvenconnect/flow"])?
            .lines()
            .chain(orders.lines())
        {
            println!("    {line}");
        }
        Ok(())
    }

    fn three_brokers(&self) -> Result<Count> {
        println!(
            "==> three test brokers start from {CLUSTERED}, because no released broker forms a cluster"
        );
        let mut watch = Watch::start("clustered")?;
        kubectl(&["apply", "-f", CLUSTERED])?;
        watch.until_phase("Ready")?;
        wait("rivventopic/payments", READY)?;
        start_producer("clustered", 3, "payments", 6)?;
        let setting = json!({ "config": { "logLevel": "warn" } });
        watch.change(
            "a changed setting restarts one broker at a time",
            &setting,
            DONE,
        )?;
        watch.ensure_ready_between_restarts(3)?;
        watch.change("a fourth broker joins", &json!({ "replicas": 4 }), DONE)?;
        let count = self.stop_producer()?;

        println!("==> the cluster is deleted");
        kubectl(&["delete", "rivvencluster/clustered", "--wait=false"])?;
        watch.until_phase("Terminating")?;
        delete(&["-f", CLUSTERED])?;
        watch.ensure_shown(&["Pending", "Provisioning", "Upgrading", "Scaling"])?;
        Ok(count)
    }

    fn stop_producer(&self) -> Result<Count> {
        println!("==> the producer stops, and reads every acknowledged record back");
        self.pods
            .kill(PRODUCER, "producer", "TERM")
            .context("the producer ended before the last step")?;
        wait(
            PRODUCER,
            "{.status.containerStatuses[0].state.terminated.reason}",
        )?;
        let report: Value = self
            .pods
            .log(PRODUCER, "producer")?
            .parse()
            .context("the producer's report")?;
        let number = |name: &str| {
            report[name]
                .as_u64()
                .with_context(|| format!("the producer's report lacks {name}"))
        };
        let count = Count {
            acknowledged: number("acknowledged")?,
            lost: number("lost")?,
        };
        ensure!(count.acknowledged > 0, "no record was acknowledged");
        println!(
            "    {} missing; the longest that a partition was silent: {} ms",
            count.lost, report["partition_ms"]
        );
        delete(&[PRODUCER])?;
        Ok(count)
    }
}

fn start_producer(cluster: &str, brokers: u32, topic: &str, partitions: u32) -> Result<()> {
    println!("==> a producer writes numbered records during the next steps");
    let bootstrap = |ordinal| {
        format!("--bootstrap=rivven-{cluster}-{ordinal}.rivven-{cluster}-headless.default.svc:9292")
    };
    CLUSTER
        .kubectl()
        .args([
            "run",
            "producer",
            "--restart=Never",
            "--image",
            &images::load_generator(),
            "--",
        ])
        .args((0..brokers).map(bootstrap))
        .args([
            format!("--topic={topic}"),
            format!("--partitions={partitions}"),
        ])
        .args(["--rate=50", "--duration=30m"])
        .quiet()?;
    wait(PRODUCER, "{.status.phase}=Running")
}

/// Repeats `look` until it finds something. It may fail until then.
fn poll<T>(what: &str, look: impl Fn() -> Result<Option<T>>) -> Result<T> {
    let began = Instant::now();
    loop {
        let found = look().and_then(|found| found.context("timed out"));
        if found.is_ok() || began.elapsed() > TIMEOUT {
            return found.with_context(|| format!("waiting for {what}"));
        }
        std::thread::sleep(Duration::from_millis(500));
    }
}
