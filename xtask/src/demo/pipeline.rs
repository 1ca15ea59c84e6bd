//! The demo of a pipeline from PostgreSQL to a bucket.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

use super::kubectl::{CLUSTER, kubectl, wait};
use crate::progress::step;
use crate::tools;

const PIPELINE: &str = "deploy/samples/pipeline.yaml";

/// Changes rows in PostgreSQL, and reads the changes back from the Parquet files in a bucket.
pub(super) fn run() -> Result<()> {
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
    kubectl(&["apply", "-f", PIPELINE])?;
    wait("rivvenconnect/cdc-pipeline", "{.status.phase}=Ready")?;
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
