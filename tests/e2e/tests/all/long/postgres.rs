//! PostgreSQL with logical replication, with the released worker and with `rivven-worker`.

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt;
use kube::api::LogParams;
use rivven_e2e::postgres::Postgres;
use rivven_e2e::{Place, broker, wait};
use rivven_operator::api::{Phase, RivvenConnectStatus};
use rivven_operator::connect::render::translate::RELEASED_IMAGE;
use serde_json::{Value, json};

pub(crate) const WORKER: &str = "bundled";

fn reason(status: &RivvenConnectStatus) -> &str {
    status.reason.as_deref().unwrap_or_default()
}

/// A database with the table `orders`, a broker, and a Secret with the database login.
pub(crate) async fn setting(name: &str) -> Result<(Place, Postgres)> {
    let place = Place::new(name).await?;
    let database = database(&place, "login").await?;
    place.ready_cluster("one").await?;
    Ok((place, database))
}

/// A database with the table `orders`, and its login in this Secret.
pub(crate) async fn database(place: &Place, secret: &str) -> Result<Postgres> {
    let password = r#"s3"c'r$e{t}@:/?%41"#;
    let database = Postgres::start(password).await?;
    database
        .sql("CREATE TABLE orders (id int PRIMARY KEY, item text)")
        .await?;
    let login = json!({ "metadata": { "name": secret }, "stringData": {
        "host": place.host().await?, "port": database.port.to_string(), "database": "postgres", "user": "postgres",
        "password": password,
    } });
    place.create::<Secret>(login).await?;
    Ok(database)
}

fn source() -> Value {
    json!({
        "name": "db", "connector": "postgres-cdc", "topic": "orders", "configSecretRef": "login",
        // With TLS the released worker crashes (observed on 0.0.22).
        "config": { "tls": { "mode": "disable" } },
        "postgresCdc": {
            "slotName": "rivven", "publication": "rivven", "snapshotMode": "never",
            "tables": [{ "schema": "public", "table": "orders" }],
        },
    })
}

/// Transaction `n` inserts `n`, updates `n - 1` and deletes `n - 2`, until there is a row in
/// `stop`.
const WRITER: &str = "
    DO $$ DECLARE n int := 2; BEGIN
        WHILE NOT EXISTS (SELECT FROM stop) LOOP
            INSERT INTO orders VALUES (n, 'new');
            UPDATE orders SET item = 'sold' WHERE id = n - 1;
            DELETE FROM orders WHERE id = n - 2;
            COMMIT;
            n := n + 1;
            PERFORM pg_sleep(0.2);
        END LOOP;
    END $$";

/// Returns the position of a record in the sequence of changes that `WRITER` makes.
fn change(record: &str) -> Result<u64> {
    let record: Value = serde_json::from_str(record)?;
    let data = &record["data"];
    let (row, item, later, nth) = match record["event_type"].as_str() {
        Some("insert") => (data, json!("new"), 0, 0),
        Some("update") => (&data["after"], json!("sold"), 1, 1),
        Some("delete") => (data, Value::Null, 2, 2),
        _ => bail!("no change of a row: {record}"),
    };
    ensure!(
        record["stream"] == "public.orders" && row["item"] == item,
        "{record}"
    );
    let id: u64 = row["id"].as_str().context("an id")?.parse()?;
    Ok(3 * (id + later - 2) + nth)
}

async fn changes(place: &Place) -> Result<Vec<u64>> {
    place
        .records("rivven-one-0", "orders")
        .await?
        .iter()
        .map(|record| change(record))
        .collect()
}

/// Waits until twenty more changes are in the topic.
async fn flows(place: &Place) -> Result<()> {
    let before = changes(place).await?.last().copied();
    let wanted = before.map_or(0, |last| last + 1) + 20;
    let arrived = || async {
        Ok(changes(place)
            .await?
            .last()
            .filter(|last| **last >= wanted)
            .map(|_| ()))
    };
    wait::until("changes of the database", arrived).await
}

/// Returns the only worker pod of the RivvenConnect.
async fn worker(place: &Place) -> Result<Pod> {
    place
        .workers("own")
        .await?
        .into_iter()
        .next()
        .context("a worker")
}

#[tokio::test]
async fn every_change_arrives_in_order_while_the_worker_is_killed_and_rolled() -> Result<()> {
    let (place, database) = setting("changes").await?;
    database
        .sql("INSERT INTO orders VALUES (0, 'sold'), (1, 'new'); CREATE TABLE stop (now bool)")
        .await?;
    place
        .pipeline(
            "own",
            "one",
            json!({ "image": WORKER, "sources": [source()] }),
        )
        .await?;
    let ready = |status: &RivvenConnectStatus| status.phase == Some(Phase::Ready);
    place.pipeline_reports("own", ready).await?;
    let slot = "SELECT active FROM pg_replication_slots WHERE slot_name = 'rivven'";
    wait::until("the worker at its slot", || async {
        Ok((database.sql(slot).await? == "t").then_some(()))
    })
    .await?;

    let disturbed = async {
        flows(&place).await?;
        let killed = worker(&place).await?.name_any();
        broker::kill(&place, &killed).await?;
        flows(&place).await?;
        let rolled = json!({ "resources": { "requests": { "memory": "16Mi" } } });
        // The RivvenConnect stays Ready while its new pod is checked.
        place
            .pipeline_changed("own", rolled, |status| reason(status) == "AsWanted")
            .await?;
        flows(&place).await?;
        ensure!(
            worker(&place).await?.name_any() != killed,
            "it was not rolled"
        );
        database.sql("INSERT INTO stop VALUES (true)").await
    };
    tokio::try_join!(database.sql(WRITER), disturbed)?;
    let transactions: u64 = database
        .sql("SELECT max(id) - 1 FROM orders")
        .await?
        .parse()?;
    let last = 3 * transactions - 1;
    let arrived = wait::until("the last change", || async {
        let changes = changes(&place).await?;
        Ok(changes.contains(&last).then_some(changes))
    })
    .await?;

    // Changes that were published but not yet confirmed to the database are repeated, from the
    // beginning of their transaction.
    let (mut next, mut starts) = (0, 0);
    for change in &arrived {
        if *change != next {
            ensure!(
                *change < next && change % 3 == 0,
                "after {next} changes came number {change}: {arrived:?}"
            );
            starts += 1;
        }
        next = change + 1;
    }
    let again = arrived.len() as u64 - (last + 1);
    println!(
        "PostgreSQL: {transactions} transactions, {} changes; {again} came again, after {starts} starts",
        last + 1
    );
    ensure!(next == last + 1 && starts <= 2, "{arrived:?}");
    place.shell("kubectl rivven verify own").await?;
    a_webhook_publishes_through_its_service(&place).await?;
    place.done().await
}

async fn a_webhook_publishes_through_its_service(place: &Place) -> Result<()> {
    place.secret("hook", &[("token", "open-sesame")]).await?;
    let hook = json!({ "name": "hook", "connector": "webhook", "topic": "hooks", "configSecretRef": "hook" });
    let spec = json!({ "sources": [source(), hook], "networkPolicy": {} });
    let runs = |status: &RivvenConnectStatus| reason(status) == "AsWanted";
    let status = place.pipeline_changed("own", spec, runs).await?;
    let address = status.connectors[1].address.as_deref();
    ensure!(
        address.is_some_and(|it| it.ends_with(":8090")),
        "{status:?}"
    );
    wait::until("the worker as an endpoint", || async {
        let slices = "kubectl get endpointslices -l kubernetes.io/service-name=rivven-connect-own";
        let fields = "{.items[*].ports[*].name} {.items[*].endpoints[*].conditions.ready}";
        let found = place
            .shell(&format!("{slices} -o 'jsonpath={fields}'"))
            .await?;
        Ok((found.contains("webhook-8090") && found.contains("true")).then_some(()))
    })
    .await?;
    let statuses = place
        .shell(
            r#"exec 3< <(exec "$RIVVEN_BIN/kubectl" -n "$NAMESPACE" port-forward --address 127.0.0.1 service/rivven-connect-own :8090 2>&1)
            trap "kill $! 2>/dev/null || true" EXIT
            read -r _ _ address _ <&3
            for token in wrong open-sesame; do
                curl --silent --noproxy '*' --max-time 60 --retry 10 --output /dev/null --write-out '%{http_code} ' \
                    --oauth2-bearer "$token" --data "$token" "http://$address/" || true
            done"#,
        )
        .await?;
    ensure!(statuses == "401 200 ", "{statuses}");
    let mut records = place.records("rivven-one-0", "hooks").await?;
    // curl repeats a request after a 503.
    records.dedup();
    ensure!(records == ["open-sesame"], "{records:?}");
    Ok(())
}

/// If this test fails because the worker streams changes, a release has fixed the crash of 0.0.22.
/// Then allow that release in `checks::check_source`, and run the test above with it.
#[tokio::test]
async fn the_released_worker_crashes_on_postgres_and_is_refused() -> Result<()> {
    let (place, database) = setting("postgres").await?;
    // The operator recognizes the image by its name, and refuses it.
    place
        .pipeline(
            "released",
            "one",
            json!({ "image": format!("{RELEASED_IMAGE}:0.0.22"), "sources": [source()] }),
        )
        .await?;
    let status = place
        .pipeline_reports("released", |status| reason(status) == "ConnectorRefused")
        .await?;
    ensure!(status.phase == Some(Phase::Pending), "{status:?}");
    ensure!(
        place.workers("released").await?.is_empty(),
        "nothing is started for it"
    );

    // Under another image name the same worker starts, and crashes: the reason for the refusal.
    place
        .pipeline("renamed", "one", json!({ "sources": [source()] }))
        .await?;
    let worker = wait::until("a worker that went down", || async {
        let down = |pod: &Pod| {
            let statuses = pod.status.as_ref()?.container_statuses.as_ref()?;
            statuses
                .first()
                .filter(|container| container.restart_count > 0)
                .map(|_| pod.name_any())
        };
        Ok(place.workers("renamed").await?.iter().find_map(down))
    })
    .await?;
    // Try the current and the previous container, because the kubelet may remove either log at any
    // time.
    wait::until("the words with which it went down", || async {
        for previous in [false, true] {
            let of = LogParams {
                previous,
                ..LogParams::default()
            };
            let log = place
                .api::<Pod>()
                .logs(&worker, &of)
                .await
                .unwrap_or_default();
            if log.contains("relative URL without a base") {
                return Ok(Some(()));
            }
        }
        Ok(None)
    })
    .await?;
    let slot = database
        .sql("SELECT active FROM pg_replication_slots WHERE slot_name = 'rivven'")
        .await?;
    ensure!(
        slot == "f",
        "it made the slot and does not follow it: {slot:?}"
    );
    let status = place
        .pipeline_reports("renamed", |status| status.phase == Some(Phase::Degraded))
        .await?;
    println!(
        "the released worker and PostgreSQL: {}: {}",
        reason(&status),
        status.message.as_deref().unwrap_or_default()
    );
    place.done().await
}
