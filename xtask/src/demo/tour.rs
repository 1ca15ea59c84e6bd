//! The steps that the demo shows. They wait for phases and reasons, and never for the text of a message.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::kubectl::{delete, field, kubectl, wait};
use super::pods::Pods;
use super::producer::{self, Report};
use super::programs::Programs;
use super::watch::{TIMEOUT, Watch};
use crate::background::Background;

pub(super) const SAMPLE: &str = "deploy/samples/quickstart.yaml";
pub(super) const FLOW: &str = "deploy/samples/flow.yaml";
const CLUSTERED: &str = "tests/cluster/clustered.yaml";
const BROKER: &str = "pod/rivven-quickstart-0";
const DONE: &str = "AsWanted";
const READY: &str = "{.status.phase}=Ready";

pub(super) struct Tour {
    pub(super) pods: Pods,
    pub(super) programs: Programs,
    pub(super) began: Instant,
}

impl Tour {
    /// Shows all steps. The test brokers come first, because the released one takes minutes to build.
    pub(super) fn show(&self, released_broker: Background) -> Result<()> {
        let clustered = self.three_brokers()?;
        self.programs.provide_rest(released_broker)?;
        let is_new = self.first_record()?;
        let killed = self.one_broker()?;
        let restarted = self.planned_restart()?;
        self.connect()?;
        // A cluster `quickstart` that existed before may have the user's records.
        if is_new {
            println!(
                "==> the connect and the cluster are deleted, and then the volume that the cluster has retained"
            );
            delete(&["-f", FLOW, "-f", SAMPLE])?;
            delete(&["pvc/data-rivven-quickstart-0"])?;
        }
        let released = killed.acknowledged + restarted.acknowledged;
        println!(
            "==> {} records acknowledged, {} lost ({released} on the released broker, {} on the test brokers)",
            released + clustered.acknowledged,
            killed.lost + restarted.lost + clustered.lost,
            clustered.acknowledged
        );
        Ok(())
    }

    /// Leaves the released broker running, and the worker built.
    pub(super) fn show_until_first_record(&self, released_broker: Background) -> Result<()> {
        self.three_brokers()?;
        self.programs.provide_rest(released_broker)?;
        self.first_record().map(drop)
    }

    fn three_brokers(&self) -> Result<Report> {
        // An interrupted tour may have left these.
        delete(&[producer::POD])?;
        delete(&["-f", CLUSTERED])?;
        println!(
            "==> three test brokers start from {CLUSTERED}, because no released broker forms a cluster"
        );
        println!("    The rows come from kubectl get -w.");
        let mut watch = Watch::start("clustered")?;
        kubectl(&["apply", "-f", CLUSTERED])?;
        watch.until_phase("Ready")?;
        wait("rivventopic/payments", READY)?;
        self.programs.provide_load_generator()?;
        producer::start("clustered", 3, "payments", 6)?;
        let setting = json!({ "config": { "logLevel": "warn" } });
        watch.change(
            "a changed setting restarts one broker at a time",
            &setting,
            DONE,
        )?;
        watch.ensure_ready_between_restarts(3)?;
        watch.change("a fourth broker joins", &json!({ "replicas": 4 }), DONE)?;
        let report = producer::stop(self.pods)?;

        println!("==> the cluster is deleted");
        kubectl(&["delete", "rivvencluster/clustered", "--wait=false"])?;
        watch.until_phase("Terminating")?;
        delete(&["-f", CLUSTERED])?;
        watch.ensure_shown(&["Pending", "Provisioning", "Upgrading", "Scaling"])?;
        Ok(report)
    }

    /// Creates one released broker and a topic, and writes and reads a record. Returns whether the cluster is new.
    fn first_record(&self) -> Result<bool> {
        println!("==> the released broker starts from {SAMPLE}");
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
            self.pods
                .exchange(&["--topic=orders", "--text=hello"])?
                .trim()
        );
        let passed = self.began.elapsed().as_secs();
        println!(
            "    {} min {} s after the start of the demo",
            passed / 60,
            passed % 60
        );
        Ok(is_new)
    }

    fn one_broker(&self) -> Result<Report> {
        producer::start("quickstart", 1, "numbers", 1)?;
        self.wait_for_record("numbers")?;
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
        self.pods.kill(BROKER, "rivven", "KILL")?;
        watch.until_phase("Degraded")?;
        watch.until_phase("Ready")?;
        watch.ensure_shown(&["Scaling"])?;
        let records = self.pods.exchange(&["--topic=orders", "--read"])?;
        let first = records.lines().find(|line| line.contains("hello"));
        println!(
            "==> the restarted broker has the first record: {}",
            first.context("the first record is lost")?
        );
        producer::stop(self.pods)
    }

    /// Replaces the broker's pod while the forwarder holds a producer's connection.
    fn planned_restart(&self) -> Result<Report> {
        let uid = || field(BROKER, "{.metadata.uid}");
        let old = uid()?;
        // Only a record in a new topic proves that this producer has connected before the restart.
        let topic = format!("restart-{old:.8}");
        producer::start_with_forwarder("quickstart", &topic)?;
        self.wait_for_record(&topic)?;

        println!("==> a planned restart replaces the pod of the only broker");
        let mut watch = Watch::start("quickstart")?;
        let request = format!("rivven.io/restarted-at=demo-{old}");
        kubectl(&[
            "annotate",
            "rivvencluster/quickstart",
            "--overwrite",
            &request,
        ])?;
        watch.until_phase("Upgrading")?;
        watch.until_phase("Ready")?;
        ensure!(uid()? != old, "the broker's pod was not replaced");

        // This producer reports only if none of its requests has failed.
        let report = producer::stop(self.pods)?;
        ensure!(
            report.duplicates == 0,
            "{} records were stored twice",
            report.duplicates
        );
        println!(
            "==> the restart was a pause of {:.1} s: no connection broke, and no record was lost or stored twice",
            Duration::from_millis(report.longest_pause_ms).as_secs_f64()
        );
        Ok(report)
    }

    fn wait_for_record(&self, topic: &str) -> Result<()> {
        poll("the producer's first record", || {
            let records = self.pods.exchange(&["--topic", topic, "--read"])?;
            Ok(records.contains("offset").then_some(()))
        })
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
