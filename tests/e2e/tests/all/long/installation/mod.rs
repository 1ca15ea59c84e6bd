//! Injects random faults into a whole installation: TLS, enforced logins and rules, continuous backup,
//! automatic rebuild, retention, and PostgreSQL → topic → S3 and HTTP. All four stores must end with the
//! same rows.
//!
//! `RIVVEN_DEPTH=search PROPTEST_RNG_SEED=7 cargo xtask e2e installation::` runs a longer sequence.
//! `alone::nodes::` runs it on three nodes, which fail too.

mod faults;
pub mod install;
pub(super) mod rows;
pub mod store;

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rivven_e2e::postgres::Postgres;
use rivven_e2e::{Place, wait};
use rivven_operator::api::Phase;
use rivven_operator::api::connect::ConnectorStatus;
use rivven_test_support::depth;
use rivven_test_support::seed::seed;

use self::faults::Fault;
use self::store::Store;

use crate::http_server::Requests;
use crate::long::nodes::Volumes;
use crate::long::nodes::producer::Producer;
use crate::long::soak::client::Client;

pub const CONNECT: &str = "cdc";
/// A new operator deletes no expired records for two of these intervals.
pub const RESYNC: &str = "resyncSeconds=5";

/// Inserts, updates and deletes rows until the table `stop` has a row. Most rows stop changing after
/// a few seconds, so no later change hides a lost change.
const WRITER: &str = "
    DO $$ DECLARE n int; BEGIN
        WHILE NOT EXISTS (SELECT FROM stop) LOOP
            n := nextval('ids');
            INSERT INTO orders (id, total) VALUES (n, 0);
            INSERT INTO customers (id, total) VALUES (n, 0);
            UPDATE orders SET total = n WHERE id = n - 3 OR id = n / 2;
            UPDATE customers SET total = n WHERE id = n - 3;
            DELETE FROM orders WHERE id = n - 20 AND id % 3 = 0;
            DELETE FROM customers WHERE id = n - 20 AND id % 3 = 0;
            COMMIT;
            PERFORM pg_sleep(0.3);
        END LOOP;
    END $$";

struct Installation<'a> {
    place: &'a Place,
    database: Postgres,
    store: Store,
    client: Client,
    receiver: Arc<Mutex<Requests>>,
    /// Only on several nodes: a producer that cannot publish its records again, and the kind of volumes.
    producer: Option<Producer>,
    volumes: Option<Volumes>,
    began: Instant,
}

#[tokio::test]
async fn database_topic_bucket_and_http_sink_hold_the_same_rows_after_faults() -> Result<()> {
    let place = Place::with_operator("installation", &[RESYNC]).await?;
    campaign(&place, None).await?;
    place.done().await
}

/// Injects each fault once, or three times in a search on one node. With `volumes`, nodes fail too.
pub async fn campaign(place: &Place, volumes: Option<Volumes>) -> Result<()> {
    let all = Fault::all(volumes);
    let rounds = if volumes.is_some() {
        1
    } else {
        depth::size(1, 1, 3)
    };
    let count = rounds * u32::try_from(all.len())?;
    let mut random = fastrand::Rng::with_seed(seed(count));
    let faults = Fault::sequence(&all, count, &mut random);
    let installation = Box::pin(Installation::install(place, volumes)).await?;
    let run = Box::pin(installation.run(faults, &mut random));
    let result = match &installation.producer {
        Some(producer) => producer.during(place, run).await,
        None => run.await,
    };
    if result.is_err() {
        installation.describe().await;
    }
    result
}

/// Runs `action` instead of faults, while rows are written. The source must resume from its checkpoint,
/// without copying a table again.
pub async fn keeps_rows_during(
    place: &Place,
    action: impl Future<Output = Result<()>>,
) -> Result<()> {
    let installation = Box::pin(Installation::install(place, None)).await?;
    let action = async {
        installation.recover().await?;
        let before = installation.truncations()?;
        action.await?;
        installation.recover().await?;
        let added = &installation.truncations()? - &before;
        ensure!(added.is_empty(), "a table was copied again: {added:?}");
        Ok(())
    };
    let result = Box::pin(installation.write_and_compare(action)).await;
    if result.is_err() {
        installation.describe().await;
    }
    result
}

impl Installation<'_> {
    /// Writes rows until `action` has ended, and then compares the four stores.
    async fn write_and_compare(&self, action: impl Future<Output = Result<()>>) -> Result<()> {
        let action = async {
            action.await?;
            self.recover().await?;
            self.database.sql("INSERT INTO stop DEFAULT VALUES").await
        };
        tokio::try_join!(self.write(), action)?;
        self.recover().await?;
        Box::pin(self.compare()).await
    }

    async fn run(&self, faults: Vec<Fault>, random: &mut fastrand::Rng) -> Result<()> {
        let faults = async {
            for fault in faults {
                // Inject the fault at a random point of the backup, checkpoint and sink intervals.
                tokio::time::sleep(Duration::from_millis(random.u64(..5000))).await;
                self.report(&format!("{fault:?}"));
                Box::pin(self.apply(fault, random)).await?;
                // A third of the faults are injected before the installation has recovered.
                if random.u8(..3) > 0 {
                    self.recover().await?;
                }
            }
            Ok(())
        };
        Box::pin(self.write_and_compare(faults)).await?;
        Box::pin(self.lose_slot()).await?;
        let ready = self
            .place
            .pipeline_reports(CONNECT, |status| status.phase == Some(Phase::Ready));
        ready.await.map(drop)
    }

    fn report(&self, what: &str) {
        println!("{:4} s  {what}", self.began.elapsed().as_secs());
    }

    /// Runs the `WRITER` script, and starts it again after each restart of the database.
    async fn write(&self) -> Result<()> {
        while let Err(error) = self.database.sql(WRITER).await {
            let is_shutdown = error.to_string().contains("connection");
            ensure!(is_shutdown, "the writer failed: {error}");
            wait::until("the database", || async {
                Ok(self.database.sql("SELECT 1").await.ok())
            })
            .await?;
        }
        Ok(())
    }

    /// Waits until a new row reaches the HTTP receiver. Only then acknowledges a rebuild, as a user
    /// would, because retention is paused until the acknowledgement.
    async fn recover(&self) -> Result<()> {
        let insert = "INSERT INTO orders (id, total) VALUES (-nextval('marks'), 0) RETURNING id";
        let mark = format!(r#""{}""#, self.database.sql(insert).await?);
        let arrived = wait::patiently("a new row at the receiver", || async {
            Ok(self.has_received(&mark).then_some(()))
        });
        arrived.await?;
        if self.place.as_wanted("x").await?.reason.as_deref() == Some("RecordsLost") {
            if let Some(producer) = &self.producer {
                producer.note_losses(self.place).await?;
            }
            let acknowledge = "kubectl rivven confirm cluster/x RecordsLost";
            self.place.shell(acknowledge).await?;
        }
        self.report("recovered");
        Ok(())
    }

    /// Drops the replication slot. The source stops until a user runs the command in its status.
    async fn lose_slot(&self) -> Result<()> {
        // The source may connect again between the two statements.
        let drop_slot = "SELECT pg_terminate_backend(active_pid, 5000) FROM pg_replication_slots;
            SELECT pg_drop_replication_slot('rivven_slot');
            DELETE FROM orders WHERE id BETWEEN 1 AND 10";
        wait::until("the slot dropped", || async {
            Ok(self.database.sql(drop_slot).await.ok())
        })
        .await?;
        let has_stopped = |it: &&ConnectorStatus| it.reason.as_deref() == Some("ChangesMissing");
        let status = self
            .place
            .pipeline_reports(CONNECT, |status| {
                status.connectors.iter().any(|it| has_stopped(&it))
            })
            .await?;
        let source = status.connectors.iter().find(has_stopped);
        let command = source.and_then(|it| it.message.as_ref()?.split_once("run: "));
        self.place.shell(command.context("the command")?.1).await?;
        self.report("the source has stopped at a lost slot, and may start over");
        self.recover().await?;
        self.compare_receiver().await
    }

    /// Prints diagnostics for a failed test.
    async fn describe(&self) {
        let commands = "kubectl get rivven,pods -o wide
            kubectl get rivvenconnects -o jsonpath={..status}
            kubectl logs --prefix --tail=60 -l rivven.io/connect";
        match self.place.shell(commands).await {
            Ok(printed) => println!("{printed}"),
            Err(error) => println!("{error:#}"),
        }
    }
}
