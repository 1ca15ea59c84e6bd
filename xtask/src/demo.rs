//! The main job, on a bare machine: a Kubernetes, the operator from its chart, and the README's
//! quick start; then three brokers, and a producer that goes on while one is killed. All stays up.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::cluster::Cluster;
use crate::shell::{in_the_background, program, step};
use crate::{checkout, images, paths, quick_start, tools};

const CLUSTER: Cluster = Cluster::Demo;
const SAMPLE: &str = "deploy/samples/quickstart.yaml";
/// Three brokers, which no release can be: these are the test broker.
const CLUSTERED: &str = "tests/cluster/clustered.yaml";
const PIPELINE: &str = "deploy/samples/pipeline.yaml";

const PRODUCER: &str = "tests/cluster/producer.yaml";
const KILLED: &str = "rivven-clustered-1";

pub(crate) fn run(with_pipeline: bool) -> Result<()> {
    let began = Instant::now();
    Cluster::build()?;
    // For later: the first record does not wait for it.
    let later: &[&str] = if with_pipeline {
        &["rivven-worker"]
    } else {
        &["rivvend", "load"]
    };
    let built = in_the_background(|| checkout::build(later));
    CLUSTER.up()?;
    install().inspect_err(|_| diagnose())?;
    let watches = [watch("rivvenclusters")?, watch("rivventopics")?];
    let done = one_broker(began)
        .and_then(|()| {
            if with_pipeline {
                Ok(())
            } else {
                flow_and_loss()
            }
        })
        .and_then(|()| {
            built
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
        .and_then(|()| {
            if with_pipeline {
                pipeline()
            } else {
                three_brokers()
            }
        })
        .inspect_err(|_| diagnose());
    for mut watch in watches {
        // A watch that ended by itself is no reason to hide how the demo went.
        let _ = watch.kill().and_then(|()| watch.wait());
    }
    done?;

    println!(
        "\nThe cluster stays up.\n\n  {}\n  kubectl get rivven -A\n  kubectl describe rivvencluster quickstart\n  kubectl get rivvenclusters -w\n\nTo remove it:\n\n  cargo xtask down\n",
        CLUSTER.exports()?
    );
    Ok(())
}

/// `helm upgrade --install`, so that the demo can be run again on the cluster it left.
fn install() -> Result<()> {
    step(
        "installing the operator from charts/rivven-operator",
        || {
            // The tag is the same after a rebuild; an annotation with the binary's hash makes the
            // pod start anew then.
            let hash = tools::file_digest(&checkout::path("rivven-operator"))?;
            let helm = program(tools::helm()?)
                .args(["upgrade", "--install", "rivven-operator"])
                .arg(paths::root().join("charts/rivven-operator"));
            let helm = helm.args([
                "--namespace",
                "rivven-system",
                "--create-namespace",
                "--set",
                "image.tag=dev",
            ]);
            let helm = helm
                .arg("--set")
                .arg(format!("podAnnotations.rivven\\.io/binary={hash}"));
            helm.args(["--wait", "--timeout", "2m"])
                .env("KUBECONFIG", CLUSTER.kubeconfig())
                .quiet()
        },
    )
}

/// The released broker: a cluster of one, a topic, a record.
fn one_broker(began: Instant) -> Result<()> {
    println!("==> applying {SAMPLE}; this is what kubectl get -w shows:");
    apply(SAMPLE, ["rivvencluster/quickstart", "rivventopic/orders"])?;
    exchange()?;
    let passed = began.elapsed().as_secs();
    println!(
        "    {} min {} s after the start of the demo",
        passed / 60,
        passed % 60
    );
    Ok(())
}

/// Records flow from a source to a sink, and a lost volume is rebuilt.
fn flow_and_loss() -> Result<()> {
    CLUSTER.load_released_worker()?;
    quick_start::FLOW.run(CLUSTER)?;
    quick_start::LOSS.run(CLUSTER)
}

/// Three brokers that are one cluster, and what a producer notices of a broker that is killed.
fn three_brokers() -> Result<()> {
    CLUSTER.load(
        &images::test_broker(),
        &[(&checkout::built("rivvend")?, "/app")],
    )?;
    CLUSTER.load(
        &images::load_generator(),
        &[(&checkout::built("load")?, "/load")],
    )?;
    println!(
        "==> applying {CLUSTERED}: three brokers of the test broker, as no released one can be a cluster"
    );
    apply(
        CLUSTERED,
        ["rivvencluster/clustered", "rivventopic/payments"],
    )?;
    CLUSTER
        .kubectl()
        .args(["delete", "pod", "producer", "--ignore-not-found"])
        .quiet()?;
    CLUSTER
        .kubectl()
        .args(["apply", "-f"])
        .arg(paths::root().join(PRODUCER))
        .quiet()?;
    wait("pod/producer", "{.status.phase}=Running")?;
    println!("==> a producer writes to topic payments; {KILLED} is killed (SIGKILL)");
    CLUSTER.kill(KILLED)?;
    wait("rivvencluster/clustered", "{.status.phase}=Degraded")?;
    wait("rivvencluster/clustered", "{.status.phase}=Ready")?;
    wait(
        "pod/producer",
        "{.status.containerStatuses[0].state.terminated.reason}",
    )?;
    let report = CLUSTER.kubectl().args(["logs", "producer"]).read()?;
    let report: Value = serde_json::from_str(&report).context("the producer's report")?;
    println!(
        "==> {} records acknowledged, {} of them lost; the longest a partition was silent: {} ms",
        report["acknowledged"], report["lost"], report["partition_ms"]
    );
    if report["lost"] != 0 {
        bail!("records were lost");
    }
    Ok(())
}

/// Changes in PostgreSQL, read back from the Parquet files in a bucket.
fn pipeline() -> Result<()> {
    const TABLES: &str = "
        CREATE TABLE IF NOT EXISTS orders (id int PRIMARY KEY, customer_id int, total numeric, card text);
        CREATE TABLE IF NOT EXISTS customers (id int PRIMARY KEY, name text, email text);
        INSERT INTO customers VALUES (1, 'Ada', 'ada@example.com') ON CONFLICT DO NOTHING";
    const QUERY: &str = r#"SELECT value->>'event_type', value->>'stream', value->>'data' FROM lake ORDER BY "offset""#;
    CLUSTER.prepare_pipelines()?;
    let lake = |args: &[&str]| CLUSTER.script("lake.sh")?.args(args).read();
    let (host, endpoint) = step("starting PostgreSQL and MinIO", || {
        Ok((lake(&["postgres"])?, lake(&["s3"])?))
    })?;
    lake(&["sql", TABLES])?;
    for (name, entries) in [
        (
            "postgres-credentials",
            format!("database=postgres user=postgres password=shop-secret host={host}"),
        ),
        (
            "s3-credentials",
            format!("access_key_id=lake-user secret_access_key=lake-secret endpoint={endpoint}"),
        ),
    ] {
        CLUSTER
            .kubectl()
            .args(["delete", "secret", name, "--ignore-not-found"])
            .quiet()?;
        CLUSTER
            .kubectl()
            .args(["create", "secret", "generic", name])
            .args(
                entries
                    .split_whitespace()
                    .flat_map(|entry| ["--from-literal", entry]),
            )
            .quiet()?;
    }
    println!("==> applying {PIPELINE}");
    apply(PIPELINE, ["rivvenconnect/cdc-pipeline"])?;
    CLUSTER.kubectl().args(["get", "rivvenconnects"]).show()?;
    // Without files the query fails. An earlier demo may have left some.
    let read = || lake(&["query", "", QUERY]);
    let deletes = |rows: &str| rows.matches("delete ").count();
    let (before, began) = (read().map_or(0, |rows| deletes(&rows)), Instant::now());
    for statement in [
        "INSERT INTO orders VALUES (7, 1, 19.90, '4111')",
        "UPDATE orders SET total = 24.90",
        "DELETE FROM orders",
    ] {
        println!("==> {statement}");
        lake(&["sql", statement])?;
    }
    loop {
        match read() {
            Ok(rows) if deletes(&rows) > before => {
                println!("==> DuckDB reads from the bucket data-lake:\n{rows}");
                return Ok(());
            }
            rows if began.elapsed() > Duration::from_mins(3) => {
                bail!("changes are missing in the bucket:\n{}", rows?)
            }
            _ => std::thread::sleep(Duration::from_secs(1)),
        }
    }
}

fn apply<const N: usize>(file: &str, objects: [&str; N]) -> Result<()> {
    CLUSTER
        .kubectl()
        .args(["apply", "-f"])
        .arg(paths::root().join(file))
        .quiet()?;
    objects
        .into_iter()
        .try_for_each(|object| wait(object, "{.status.phase}=Ready"))
}

fn wait(object: &str, holds: &str) -> Result<()> {
    CLUSTER
        .kubectl()
        .args([
            "wait",
            object,
            &format!("--for=jsonpath={holds}"),
            "--timeout=180s",
        ])
        .quiet()
}

/// `kubectl get -w`, printed line by line.
fn watch(kind: &str) -> Result<Child> {
    let mut kubectl = CLUSTER.kubectl().args(["get", kind, "-w"]).command();
    let mut child = kubectl
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;
    let output = BufReader::new(child.stdout.take().context("the output of kubectl")?);
    std::thread::spawn(move || {
        for line in output.lines().map_while(Result::ok) {
            println!("    {line}");
        }
    });
    Ok(child)
}

/// Writes a record and reads it back: the operator's program is a client too.
fn exchange() -> Result<()> {
    let exchange = CLUSTER.kubectl().args([
        "--namespace",
        "rivven-system",
        "exec",
        "deployment/rivven-operator",
        "--",
    ]);
    let exchange = exchange.args([
        "/rivven-operator",
        "exchange",
        "--broker",
        "rivven-quickstart.default.svc:9292",
    ]);
    println!(
        "==> {}",
        exchange
            .args(["--topic", "orders", "--text", "hello"])
            .read()?
            .trim()
    );
    Ok(())
}

/// What a person would look at first.
fn diagnose() {
    for args in [
        &["get", "pods,rivven", "-A", "-o", "wide"][..],
        &["describe", "rivvenclusters"],
        &["logs", "producer"],
        &[
            "-n",
            "rivven-system",
            "logs",
            "deployment/rivven-operator",
            "--tail=40",
        ],
    ] {
        eprintln!("--- kubectl {}", args.join(" "));
        // Best effort: the failure that led here is what is reported.
        let _ = CLUSTER.kubectl().args(args).show();
    }
}
