//! Many records pass through a cluster like `deploy/samples/production.yaml` and expire. Resource
//! usage must not grow. `cargo xtask soak` runs the long form; see `docs/dev/tests.md`.

pub(crate) mod client;
mod figures;
pub(crate) mod machine;
mod measure;
pub(crate) mod parts;
mod plan;

use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use rivven_conformance::load::Bulk;
use rivven_conformance::wire::Wire;
use rivven_e2e::{Place, wait};
use rivven_operator::api::Phase;
use rivven_operator::names;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use self::client::Client;
use self::figures::Figures;
use self::machine::Process;
use self::parts::Part;
use self::plan::{Plan, create_backup, spec};
use crate::long::certificates::issuer;

pub(crate) const BROKER: &str = "rivven-x-0";
pub(crate) const CLAIM: &str = "data-rivven-x-0";
pub(crate) const ISSUER: &str = "rivven-ca";
pub(crate) const PARTITIONS: u32 = 6;
/// Where the broker listens behind the proxy.
const BROKER_PORT: u16 = 19292;
/// Names the comparison of the rebuilt volume with the original volume after a tenth of the records.
const REBUILT: &str = "volume, rebuilt at the end";

const MIB: u64 = 1 << 20;
/// The bytes that are written in one step.
const SLICE: u64 = 120_000_000;
/// Writes pause above this volume usage. The operator checks for expired records only once a minute.
const ROOM: u64 = 1600 * MIB;

#[tokio::test]
async fn resource_usage_does_not_grow_with_the_number_of_expired_records() -> Result<()> {
    let plan = Plan::from_environment()?;
    let soak = Box::pin(Soak::install(plan)).await?;
    let (mut early, mut late) = (Figures::default(), Figures::default());

    soak.write(plan.total / 10).await?;
    Box::pin(soak.measure(&mut early)).await?;
    soak.add_volume(&mut early, REBUILT).await?;
    Box::pin(soak.run_backups(&mut early)).await?;

    // Kill early, so that the broker process that is measured next has written most of the records.
    Box::pin(soak.kill_amid_writes()).await?;
    let before = soak.processes().await?;
    soak.write(plan.total).await?;
    ensure!(
        !plan.is_long || soak.processes().await? == before,
        "a container has restarted by itself"
    );
    Box::pin(soak.measure(&mut late)).await?;
    // Rebuild before the backups run, while the journal still has all the expired records.
    Box::pin(soak.rebuild(&mut late)).await?;
    Box::pin(soak.run_backups(&mut late)).await?;

    let [tenth, all] = [plan.total / 10, plan.total].map(megabytes);
    early.compare(&late, [&tenth, &all])?;
    soak.place.done().await
}

fn megabytes(bytes: u64) -> String {
    format!("{} MB", bytes / 1_000_000)
}

struct Soak {
    plan: Plan,
    place: Place,
    client: Client,
    records: Bulk,
    began: Instant,
}

impl Soak {
    async fn install(plan: Plan) -> Result<Self> {
        let began = Instant::now();
        let place = Place::with_operator("soak", &["resyncSeconds=5"]).await?;
        issuer(&place, ISSUER).await?;
        place.cluster("x", spec(plan)?).await?;
        let config = json!({ "retentionBytes": plan.retention });
        let topic = json!({ "partitions": PARTITIONS, "config": config });
        place.topic("payments", "x", topic).await?;
        let client = Client::new(&place).await?;
        place.cluster_is("x", Phase::Ready).await?;
        place.topic_is("payments", Phase::Ready).await?;
        create_backup(&place).await?;
        let soak = Self {
            plan,
            place,
            client,
            records: Bulk::new("payments", PARTITIONS),
            began,
        };
        soak.report("installed");
        Ok(soak)
    }

    fn report(&self, what: &str) {
        println!("{:4} s  {what}", self.began.elapsed().as_secs());
    }

    fn written(&self) -> u64 {
        let partitions = (0..PARTITIONS).map(|partition| self.records.written(partition));
        partitions.sum()
    }

    /// Writes until `total` bytes are acknowledged, as fast as the retention and the backup allow.
    async fn write(&self, total: u64) -> Result<()> {
        while self.written() < total {
            wait::until("room on the volume", || async {
                Ok((self.volume_used().await? < ROOM).then_some(()))
            })
            .await?;
            let began = Instant::now();
            self.publish(total.min(self.written() + SLICE)).await?;
            // Wait for the backup, because it would skip records that expire before it has read them.
            self.saved_until(began).await?;
        }
        self.report(&format!("{} written", megabytes(self.written())));
        Ok(())
    }

    /// Publishes to each partition until it has its share of `total`, and at least one batch.
    async fn publish(&self, total: u64) -> Result<()> {
        let published = self
            .client
            .each("acknowledgements", async |wire, partition| {
                loop {
                    self.records.publish(wire, partition).await?;
                    if self.records.written(partition) * u64::from(PARTITIONS) >= total {
                        return Ok(());
                    }
                }
            });
        published.await.map(drop)
    }

    /// Waits until the backup has saved every record that was acknowledged before `time`.
    async fn saved_until(&self, time: Instant) -> Result<()> {
        wait::until("the continuous backup", || async {
            let elapsed = time.elapsed().as_secs();
            let follower = "deployment/rivven-backup-x";
            let status = self.place.http(follower, names::PROGRESS_PORT, "/").await;
            let status: Value = status.unwrap_or_default().parse().unwrap_or_default();
            // A new process counts `behindSeconds` from its own start, so it must catch up first.
            let has_caught_up = status["recoverableUntil"].is_string();
            let behind = status["behindSeconds"].as_u64().filter(|_| has_caught_up);
            Ok(behind.filter(|behind| *behind < elapsed).map(drop))
        })
        .await
    }

    async fn retained(&self) -> Result<Vec<u64>> {
        let retained =
            async |wire: &mut Wire, partition| self.records.retained(wire, partition).await;
        self.client.each("the first offsets", retained).await
    }

    /// Waits until the operator has deleted what exceeds the retention.
    async fn expire(&self) -> Result<()> {
        let most = self.plan.retention + self.plan.slack();
        let expired = async |wire: &mut Wire, partition| {
            let wire = Mutex::new(wire);
            wait::until("records to expire", || async {
                let retained = self.records.retained(*wire.lock().await, partition).await?;
                Ok((retained <= most).then_some(()))
            })
            .await
        };
        self.client.each("the retention", expired).await.map(drop)
    }

    /// Checks that the broker has every acknowledged record that its retention keeps.
    async fn check(&self, after: &str) -> Result<()> {
        let check = async |wire: &mut Wire, partition| self.records.check(wire, partition).await;
        let checked = self.client.each("the records", check).await?;
        for (partition, checked) in checked.iter().enumerate() {
            let (count, first) = (checked.lost.len(), checked.lost.first());
            ensure!(
                count == 0,
                "after {after}, partition {partition} lacks {count} records, the first at {first:?}"
            );
        }
        let (retained, least) = (
            self.retained().await?,
            self.plan.retention - self.plan.slack(),
        );
        ensure!(
            retained.iter().all(|bytes| *bytes >= least),
            "after {after}, too much has expired: the partitions have {retained:?} bytes"
        );
        let equal: usize = checked.iter().map(|checked| checked.equal).sum();
        self.report(&format!(
            "after {after}, all {equal} retained records are there"
        ));
        Ok(())
    }

    /// Where the volume of a claim is on this machine.
    async fn folder(&self, claim: &str) -> Result<PathBuf> {
        let claim = self.place.api::<PersistentVolumeClaim>().get(claim).await?;
        let volume = claim.spec.and_then(|spec| spec.volume_name);
        let volumes = PathBuf::from(rivven_e2e::variable("RIVVEN_STATE")?).join("volumes");
        Ok(volumes.join(volume.context("the claim has no volume")?))
    }

    /// Queries the file system, because deleted files use space while they are open.
    async fn volume_used(&self) -> Result<u64> {
        let folder = self.folder(CLAIM).await?;
        let df = format!("df --output=used --block-size=1 '{}'", folder.display());
        let printed = self.place.shell(&df).await?;
        Ok(printed.lines().last().context(df)?.trim().parse()?)
    }

    async fn processes(&self) -> Result<Vec<Process>> {
        let mut processes = Vec::new();
        for part in Part::ALL {
            processes.push(part.running(&self.place).await?.1);
        }
        Ok(processes)
    }

    async fn kill_amid_writes(&self) -> Result<()> {
        let before = self.written();
        let kill = async {
            wait::closely("writes", || async {
                Ok((self.written() > before).then_some(()))
            })
            .await?;
            Part::Broker.stop(&self.place).await
        };
        let write = async {
            self.publish(before + SLICE / 2).await?;
            std::future::pending().await
        };
        // Stop writing when the broker is killed, so that the last records before the kill do not expire.
        let old = tokio::select! { old = kill => old?, failed = write => return failed };
        wait::until("a new broker", || async {
            let (_, process) = Part::Broker.running(&self.place).await?;
            Ok((process != old && process.listens(BROKER_PORT)).then_some(()))
        })
        .await?;
        self.check("a kill amid writes").await
    }
}
