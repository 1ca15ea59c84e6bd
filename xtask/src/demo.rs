//! The demo: starts Kubernetes on a bare machine, installs the operator's chart, and runs the
//! README's quick start. Then a three-broker cluster goes through every status phase under write load.
//! A machine that allows no containers gets the shorter demo in [`without_root`].

mod first_record;
mod kubectl;
mod phases;
mod without_root;

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use clap::ValueEnum;
use xtask_preflight::Task;

use self::first_record::{PROXY, TRIMMER, one_broker};
use self::kubectl::{CLUSTER, apply};
use crate::progress::step;
use crate::shell::{in_the_background, propagate_panic};
use crate::{changes, checkout, debian, images, paths, quick_start, tools};

const PIPELINE: &str = "deploy/samples/pipeline.yaml";

#[derive(Clone, Copy, PartialEq, ValueEnum)]
pub(crate) enum Pods {
    /// With a real kubelet. That needs root and x86-64 Debian.
    Containers,
    /// As processes of the current user, on any Linux.
    Processes,
}

pub(crate) fn run(with_pipeline: bool, pods: Option<Pods>) -> Result<()> {
    let obstacle = match pods {
        Some(Pods::Processes) => Some("--pods asks for that.".to_owned()),
        None if !with_pipeline => xtask_preflight::first_problem(Task::Demo),
        _ => None,
    };
    let Some(obstacle) = obstacle else {
        println!(
            "Pods run in containers, on a real Kubernetes. Only its storage driver is simulated."
        );
        let packages = if with_pipeline {
            debian::FOR_PIPELINES
        } else {
            &[]
        };
        changes::announce(CLUSTER, packages)?;
        return in_containers(with_pipeline);
    };
    ensure!(!with_pipeline, "--pipeline needs --pods containers");
    println!(
        "Pods run as processes, so scheduler, kubelet, network and volumes are simulated, and Helm and the operator's permissions are left out: {obstacle}"
    );
    without_root::run()
}

fn in_containers(with_pipeline: bool) -> Result<()> {
    let began = Instant::now();
    let operator = checkout::path("rivven-operator");
    if CLUSTER.is_up() {
        // The workers of an earlier demo need the whole image.
        CLUSTER.up()?;
    } else {
        CLUSTER.up_without_operator(&["rivven-operator", TRIMMER, PROXY])?;
        CLUSTER.load_operator_with(&operator, &[TRIMMER, PROXY])?;
    }
    // The other programs compile while the first broker starts.
    let for_phases: &[&str] = if with_pipeline {
        &[]
    } else {
        &["rivvend", "load"]
    };
    let others = [&images::BESIDE_OPERATOR[..], for_phases].concat();
    let built = in_the_background(move || checkout::build(&others));
    let shown = || {
        install()?;
        one_broker(began, exchange)?;
        propagate_panic(built.join())?;
        CLUSTER.load_operator(&operator)?;
        if with_pipeline {
            return pipeline();
        }
        quick_start::FLOW.run(CLUSTER)?;
        phases::run()
    };
    shown().inspect_err(|_| diagnose())?;

    println!(
        "\nThe cluster stays up.\n\n  {}\n  kubectl get rivven -A\n  kubectl describe rivvencluster quickstart\n  kubectl get rivvenclusters -w\n\nTo remove it:\n\n  cargo xtask down\n",
        CLUSTER.exports()?
    );
    Ok(())
}

/// Runs `helm upgrade --install`, so that the demo can run again on an existing cluster.
fn install() -> Result<()> {
    step(
        "installing the operator from charts/rivven-operator",
        || {
            // The tag is the same after a rebuild, so an annotation with the binary's hash triggers
            // the pod's restart.
            let hash = tools::file_digest(&checkout::path("rivven-operator"))?;
            let helm = CLUSTER
                .client(&tools::helm()?)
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
            helm.args(["--wait", "--timeout", "10m"]).quiet()
        },
    )
}

/// Changes rows in PostgreSQL, and reads the changes back from the Parquet files in a bucket.
fn pipeline() -> Result<()> {
    const TABLES: &str = "
        CREATE TABLE IF NOT EXISTS orders (id int PRIMARY KEY, customer_id int, total numeric(10,2), card text);
        CREATE TABLE IF NOT EXISTS customers (id int PRIMARY KEY, name text, email text);
        INSERT INTO customers VALUES (1, 'Ada', 'ada@example.com') ON CONFLICT DO NOTHING";
    const QUERY: &str = r#"SELECT o.id, total, typeof(total), name, email FROM "public.orders" o JOIN "public.customers" c ON c.id = customer_id"#;
    const EXPECTED: &str = "7 24.90 DECIMAL(10,2) Ada ***@***.***";
    tools::for_pipelines()?;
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
    let began = Instant::now();
    // An earlier demo may have left its rows.
    lake(&["sql", "DELETE FROM orders"])?;
    for statement in [
        "INSERT INTO orders VALUES (7, 1, 19.90, '4111'), (8, 1, 5.00, '4111')",
        "UPDATE orders SET total = 24.90 WHERE id = 7",
        "DELETE FROM orders WHERE id = 8",
    ] {
        println!("==> {statement}");
        lake(&["sql", statement])?;
    }
    loop {
        // The query fails until the sink has written its views.
        match lake(&["tables", QUERY]) {
            Ok(rows) if rows.trim() == EXPECTED => {
                println!("==> DuckDB reads from the bucket data-lake: {QUERY}\n{rows}");
                return Ok(());
            }
            rows if began.elapsed() > Duration::from_mins(10) => {
                bail!("changes are missing in the bucket:\n{}", rows?)
            }
            _ => std::thread::sleep(Duration::from_secs(1)),
        }
    }
}

/// Writes a record and reads it back, using the operator's binary as the client.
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

/// Prints the first things to check after a failure.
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
        // Ignore errors here, so that the original failure is the one reported.
        let _ = CLUSTER.kubectl().args(args).show();
    }
}
