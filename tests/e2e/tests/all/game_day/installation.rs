//! The sample with MinIO, a steady producer, and the manual's first pipeline.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Result, ensure};
use chrono::{DateTime, Utc};
use rivven_e2e::commands::{blocks, script};
use rivven_e2e::postgres::Postgres;
use rivven_e2e::{Place, wait};
use rivven_operator::api::{Phase, RivvenConnectStatus};
use rivven_operator::names;
use serde_json::Value;
use tokio::sync::Mutex;

use super::person::{Person, command};

const PIPELINE: &str = "docs/start/first-pipeline.md";
const SAMPLE: &str = include_str!("../../../../../deploy/samples/recommended.yaml");
/// The time between two records, and between two looks that each start several programs.
const PACE: Duration = Duration::from_secs(2);

pub type Records = BTreeSet<String>;

pub struct Installation<'a> {
    pub place: &'a Place,
    /// The producer holds it while it publishes, so whoever holds it has stopped the producer.
    pub producer: Mutex<()>,
    /// The records that the broker has had or acknowledged since the last recovery.
    acknowledged: RefCell<Records>,
    database: Postgres,
    minio: String,
}

impl<'a> Installation<'a> {
    pub async fn new(place: &'a Place) -> Result<Self> {
        let (database, minio) =
            tokio::try_join!(Postgres::start("secret"), script("lake.sh", &["s3"]))?;
        let [schema] = blocks(PIPELINE, "Prepare the database")?;
        database.sql(&schema).await?;
        let this = Self {
            place,
            producer: Mutex::default(),
            acknowledged: RefCell::default(),
            database,
            minio,
        };
        this.apply().await?;
        place
            .shell("kubectl wait rivven --all --for=condition=Ready --timeout=8m")
            .await?;
        Ok(this)
    }

    /// Applies all Secrets and manifests, as a deployment tool would.
    pub async fn apply(&self) -> Result<()> {
        let (place, minio) = (self.place, self.minio.as_str());
        let (host, port) = (
            place.host().await?.to_string(),
            self.database.port.to_string(),
        );
        let (user, key, lake) = ("lake-user", "lake-secret", self.lake());
        let archive = [
            ("AWS_ENDPOINT_URL", minio),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_ACCESS_KEY_ID", user),
            ("AWS_SECRET_ACCESS_KEY", key),
        ];
        let bucket = [
            ("endpoint", minio),
            ("prefix", &lake),
            ("access_key_id", user),
            ("secret_access_key", key),
        ];
        let login = [
            ("host", &*host),
            ("port", &port),
            ("database", "postgres"),
            ("user", "rivven"),
            ("password", "PASSWORD"),
        ];
        place.secret("main-backup", &archive).await?;
        place.secret("purchases-bucket", &bucket).await?;
        place.secret("purchases-database", &login).await?;

        // The node is shared with other tests.
        let sample = SAMPLE
            .replace("BUCKET", &format!("data-lake/{}", place.namespace))
            .replace("50Gi", "5Gi")
            .replace("500m", "50m");
        let [pipeline, _] = blocks(PIPELINE, "Start the pipeline")?;
        let pipeline = pipeline.replace("quickstart", "main");
        place
            .shell(&format!(
                "kubectl apply -f - <<'END'\n{sample}\n---\n{pipeline}\nEND"
            ))
            .await
            .map(drop)
    }

    fn lake(&self) -> String {
        format!("{}/lake", self.place.namespace)
    }

    pub async fn spec(&self) -> Result<String> {
        self.place
            .shell("kubectl get rivvencluster main -o jsonpath={.spec}")
            .await
    }

    pub async fn volume(&self) -> Result<String> {
        self.place
            .shell("kubectl get pvc data-rivven-main-0 -o jsonpath={.spec.volumeName}")
            .await
    }

    /// Lets Kubernetes delete each volume of the namespace that is released, now or later.
    pub async fn delete_volumes(&self) -> Result<()> {
        let delete = r#"kubectl patch pv -p '{"spec":{"persistentVolumeReclaimPolicy":"Delete"}}' \
            $(kubectl get pv -o jsonpath="{.items[?(@.spec.claimRef.namespace=='$NAMESPACE')].metadata.name}")"#;
        self.place.shell(delete).await.map(drop)
    }

    pub async fn produce(&self) -> Infallible {
        loop {
            let running = self.producer.lock().await;
            let record = format!("order-{}", Utc::now().timestamp_millis());
            let publish = format!("kubectl rivven produce orders --user main-billing <<<{record}");
            if self.place.shell(&publish).await.is_ok() {
                self.acknowledged.borrow_mut().insert(record);
            }
            drop(running);
            tokio::time::sleep(PACE).await;
        }
    }

    pub fn acknowledged(&self) -> Records {
        self.acknowledged.borrow().clone()
    }

    /// Waits for new records, and until the journal has them. Returns all that the archive is known to have.
    pub async fn saved(&self) -> Result<Records> {
        let before = self.acknowledged().len();
        let records = wait::until("new records", || async {
            Ok(Some(self.acknowledged()).filter(|it| it.len() > before + 1))
        })
        .await?;
        let now = Utc::now();
        // The backup's status has this time up to a minute later.
        wait::until("the records in the journal", || async {
            tokio::time::sleep(PACE).await;
            let asked = self
                .place
                .http("deployment/rivven-backup-main", names::PROGRESS_PORT, "/")
                .await;
            let progress: Value = asked.unwrap_or_default().parse().unwrap_or_default();
            let until: Option<DateTime<Utc>> =
                serde_json::from_value(progress["recoverableUntil"].clone())?;
            Ok(until.filter(|it| *it > now))
        })
        .await?;
        Ok(records)
    }

    /// Checks that the topic has these records, and returns all that it has.
    pub async fn has_records(&self, expected: &Records) -> Result<Records> {
        let _stopped = self.producer.lock().await;
        let printed = self.place.shell("kubectl rivven consume orders").await?;
        let read: Vec<_> = printed
            .split_whitespace()
            .filter(|it| it.starts_with("order-"))
            .collect();
        let present: Records = read.iter().map(ToString::to_string).collect();
        ensure!(
            read.len() == present.len(),
            "a record is repeated: {printed}"
        );
        ensure!(
            present.is_superset(expected),
            "missing: {:?}",
            expected - &present
        );
        self.acknowledged.replace(present.clone());
        Ok(present)
    }

    /// Changes the table, and waits until the lake equals it. The person follows the advice of a source that stops.
    pub async fn compare_pipeline(&self, person: &Person<'_>) -> Result<()> {
        const TOTALS: &str = "SELECT count(*) || '/' || sum(total) FROM";
        let change = "UPDATE purchases SET total = total + 1; INSERT INTO purchases SELECT max(id) + 1, 'a', 1 FROM purchases";
        let expected = self
            .database
            .sql(&format!("{change}; {TOTALS} purchases"))
            .await?;
        let query = format!(r#"{TOTALS} "public.purchases""#);
        let advice = |status: &RivvenConnectStatus| {
            let mut messages = status.connectors.iter().flat_map(|it| &it.message);
            messages.find_map(|it| command(it, "kubectl exec", "start-over").ok())
        };
        let is_settled =
            |it: &RivvenConnectStatus| it.phase == Some(Phase::Ready) || advice(it).is_some();
        wait::patiently("the table's rows in the lake", || async {
            if let Some(start_over) =
                advice(&self.place.pipeline_reports("purchases", is_settled).await?)
            {
                person.run(&start_over).await?;
                self.place
                    .pipeline_reports("purchases", |it| advice(it).is_none())
                    .await?;
            }
            tokio::time::sleep(2 * PACE).await;
            let found = script("lake.sh", &["tables", &query, &self.lake()]).await;
            Ok(found.ok().filter(|it| *it == expected))
        })
        .await?;
        self.place
            .shell("kubectl rivven verify purchases")
            .await
            .map(drop)
    }
}
