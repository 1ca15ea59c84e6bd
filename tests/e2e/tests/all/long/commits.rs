//! Random commits and their reverts. The plugin's tests run many more on the model of Kubernetes.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use rivven_conformance::tls::Tls;
use rivven_conformance::wire::Wire;
use rivven_e2e::{Place, wait};
use rivven_operator::api::RivvenCluster;
use rivven_operator::names;
use rivven_test_support::certificates::Ca;
use rivven_test_support::commits::{self, Files, Openings, draw, is_reverted, openings, seeds};
use serde_json::{Value, json};
use tempfile::TempDir;

const POD: &str = "rivven-x-0";

struct Installation {
    place: Place,
    folder: TempDir,
    /// What the two commits allow together.
    allowed: Openings,
}

impl Installation {
    /// Applies the files, and returns their plan.
    async fn commit(&self, files: &Files, is_window_open: bool) -> Result<String> {
        let objects = files.objects(&self.place.namespace, is_window_open);
        let file = self.folder.path().join("all.yaml");
        std::fs::write(&file, objects.map(|it| format!("---\n{it}\n")).concat())?;
        let commands = format!(
            "kubectl rivven plan -f {0} || test $? = 1\nkubectl apply -f {0}",
            file.display()
        );
        self.place.shell(&commands).await
    }

    async fn network(&self) -> Result<u64> {
        let policy = self.place.find::<NetworkPolicy>("rivven-x").await?;
        let external = self.place.find::<Service>("rivven-x-0-ext").await?;
        let pod = self.place.find::<Pod>(POD).await?;
        let is_external = commits::leads_to(&json!(external), &json!(pod));
        Ok(policy.map_or(0, |it| commits::network(&json!(it), is_external)))
    }

    async fn serves_strangers(&self) -> bool {
        for has_tls in [false, true] {
            let read = async {
                let door = self.place.door(POD, names::CLIENT_PORT).await?;
                let mut tls = Tls::new(self.folder.path().join("ca.crt"));
                tls.names
                    .push((door.address.clone(), "rivven-x".to_owned()));
                let tls = Some(&tls).filter(|_| has_tls);
                let mut wire =
                    Wire::connect_with(&door.address, tls, Duration::from_secs(3)).await?;
                wire.cluster_metadata(&[]).await
            };
            if matches!(
                tokio::time::timeout(Duration::from_secs(8), read).await,
                Ok(Ok(_))
            ) {
                return true;
            }
        }
        false
    }

    /// Checks who can connect now, and returns the cluster's status if it is about the current spec.
    async fn check(&self) -> Result<Value> {
        // The network may change while the stranger connects.
        let earlier = self.network().await?;
        let needs = if self.serves_strangers().await { 0 } else { 2 };
        let seen = openings(earlier.min(self.network().await?), needs);
        let mut cluster = json!(self.place.get::<RivvenCluster>("x").await?);
        let status = cluster["status"].take();
        ensure!(seen.is_subset(&self.allowed), "open to {seen:?}: {status}");
        let is_current = status["observedGeneration"] == cluster["metadata"]["generation"];
        Ok(if is_current { status } else { Value::Null })
    }

    /// Checks until the status is `so`, and the sink prints new records.
    async fn until_flowing(&self, so: impl Fn(&Value) -> bool) -> Result<()> {
        let printed = "kubectl logs -l rivven.io/connect=p -c rivven --since=3s | grep -q '\"offset\"\\|event_type'";
        let look = || async {
            Ok(match self.check().await {
                Err(violation) => Some(Err(violation)),
                Ok(status) if so(&status) => self.place.shell(printed).await.ok().map(Ok),
                Ok(_) => None,
            })
        };
        wait::patiently("records in the sink", look)
            .await?
            .map(drop)
    }

    async fn containers(&self) -> Result<Value> {
        Ok(json!(self.place.get::<Pod>(POD).await?)["spec"]["containers"].take())
    }
}

async fn run(seed: u64) -> Result<()> {
    let [before, after] = Files::pair(seed);
    let it = Installation {
        place: Place::new("commits").await?,
        folder: tempfile::tempdir()?,
        allowed: &before.openings() | &after.openings(),
    };
    let (place, ca) = (&it.place, Ca::new("ca"));
    let hosts = ["*.rivven-x-headless", "rivven-x"]
        .map(|it| format!("{it}.{}.svc.cluster.local", place.namespace));
    let issued = ca.issue(&[&hosts[0], &hosts[1], "rivven-x"]);
    place
        .secret("tls", &issued.trusting(&ca.pem()).data())
        .await?;
    std::fs::write(it.folder.path().join("ca.crt"), ca.pem())?;
    it.commit(&before, true).await?;
    it.until_flowing(|status| status["reason"] == before.reason())
        .await?;
    let is_open = before.openings().contains(&("namespace", 0));
    ensure!(it.serves_strangers().await == is_open);
    let (pods, containers) = (place.pods("x").await?, it.containers().await?);

    let is_window_open = draw(seed, "commit", 3) > 0;
    let plan = it.commit(&after, is_window_open).await?;
    println!("seed {seed}\n{plan}");
    ensure!(plan.contains("Opens") || it.allowed == before.openings());
    let moment = Instant::now() + Duration::from_secs(draw(seed, "moment", 25));
    while Instant::now() < moment {
        it.check().await?;
    }
    if !is_window_open || draw(seed, "deadline", 2) == 0 {
        it.until_flowing(|status| status["ready"] == "1/1").await?;
    }
    ensure!(plan.contains("Downtime") || place.pods("x").await? == pods);
    println!("reverting at {:?}", place.status("x").await?.message);

    it.commit(&before, true).await?;
    // The reason shows a risk or a refusal even while the broker has yet to restart.
    it.until_flowing(|status| status["phase"] == "Ready" && is_reverted(status, &before))
        .await?;
    ensure!(it.containers().await? == containers);
    ensure!(it.serves_strangers().await == is_open);
    it.place.done().await
}

#[tokio::test]
async fn no_commit_or_revert_opens_the_broker_or_stops_the_pipeline() -> Result<()> {
    for seed in seeds(6) {
        Box::pin(run(seed)).await?;
    }
    Ok(())
}
