//! The failures of the broker's node, and what must follow each. The test acts only as a cloud would.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chrono::{DateTime, Utc};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use kube::{Api, ResourceExt};
use rivven_e2e::{Place, variable, wait};
use rivven_operator::api::{Phase, RivvenCluster};
use rivven_test_support::bounds;
use serde_json::{Value, json};

use super::producer::{Producer, TOPIC};
use super::{Declaration, Machine, Volumes};
use crate::long::soak::{BROKER, CLAIM};

/// The `delaySeconds` of the tests' rebuilds.
pub const DELAY: u32 = 5;
/// How long a replaced broker runs beside its successor: several intervals of the backup and of checkpoints.
const OVERLAP: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug)]
pub enum NodeFault {
    /// The node loses power, reboots, and keeps its pods.
    PowerCut,
    /// The node dies and is declared dead.
    Death,
    /// The node is cut off from the API server and declared dead, but keeps running.
    CutOff,
    /// The node dies and is declared dead, but returns before a rebuild is due.
    Return,
}

impl NodeFault {
    pub fn all(volumes: Volumes) -> impl Iterator<Item = Self> {
        // Only a storage driver could keep a running node from writing to a volume that has moved.
        let cut_off = (volumes == Volumes::Local).then_some(Self::CutOff);
        [Self::PowerCut, Self::Death, Self::Return]
            .into_iter()
            .chain(cut_off)
    }
}

/// A broker as it was before its node failed.
pub struct Outage<'a> {
    place: &'a Place,
    pub producer: &'a Producer,
    volumes: Volumes,
    pub machine: Machine,
    /// The uid of the pod.
    pod: String,
    pub volume: String,
}

fn seconds(from: DateTime<Utc>, to: DateTime<Utc>) -> f64 {
    (to - from).as_seconds_f64()
}

async fn volume_of_claim(place: &Place) -> Result<String> {
    let claim = place.get::<PersistentVolumeClaim>(CLAIM).await?;
    claim
        .spec
        .and_then(|it| it.volume_name)
        .context("a bound claim")
}

impl<'a> Outage<'a> {
    /// Waits until the broker acknowledges records.
    pub async fn of_broker(
        place: &'a Place,
        producer: &'a Producer,
        volumes: Volumes,
    ) -> Result<Self> {
        place.as_wanted("x").await?;
        producer.acknowledged(Utc::now(), |_| true).await?;
        Ok(Self {
            place,
            producer,
            volumes,
            machine: Machine::of_broker(place).await?,
            pod: place.get::<Pod>(BROKER).await?.uid().context("a uid")?,
            volume: volume_of_claim(place).await?,
        })
    }

    /// Injects a fault, and leaves the node in service again.
    pub async fn inject(&self, fault: NodeFault, declaration: Declaration) -> Result<()> {
        match fault {
            NodeFault::PowerCut => {
                self.machine.power_off().await?;
                self.reboot().await
            }
            NodeFault::Death => {
                self.die(declaration).await?;
                self.machine.boot(self.place).await
            }
            NodeFault::CutOff => self.cut_off(declaration).await,
            NodeFault::Return => self.die_and_return(declaration).await,
        }
    }

    /// Returns the volume's folder on this machine.
    pub fn folder(&self) -> Result<PathBuf> {
        Ok([&variable("RIVVEN_STATE")?, "volumes", &self.volume]
            .iter()
            .collect())
    }

    /// Returns the index of the producer's first segment.
    pub async fn index(&self) -> Result<PathBuf> {
        let folder = self.folder()?;
        let find = format!(
            "find '{}' -path '*/{TOPIC}/partition-0/*.index'",
            folder.display()
        );
        let found = self.place.shell(&find).await?;
        Ok(found
            .lines()
            .min()
            .context("the volume has no records")?
            .into())
    }

    /// Boots the node, and waits until the same pod serves again.
    pub async fn reboot(&self) -> Result<()> {
        let began = Utc::now();
        self.machine.boot(self.place).await?;
        let served = self
            .producer
            .acknowledged(began, |pod| pod == self.pod)
            .await?;
        println!(
            "the same pod acknowledged a record {:.1} s after the boot began",
            seconds(began, served)
        );
        self.kept_its_volume().await
    }

    pub async fn die(&self, declaration: Declaration) -> Result<()> {
        self.unreachable(self.machine.power_off()).await?;
        self.replaced(declaration).await
    }

    async fn cut_off(&self, declaration: Declaration) -> Result<()> {
        self.unreachable(self.machine.cut_off()).await?;
        self.replaced(declaration).await?;
        let late = self
            .producer
            .acknowledged(Utc::now() + OVERLAP, |pod| pod == self.pod);
        late.await.context("the old broker must still run")?;
        // Only a new kubelet registers a deleted node again.
        self.machine.power_off().await?;
        self.machine.boot(self.place).await
    }

    async fn die_and_return(&self, declaration: Declaration) -> Result<()> {
        let delay = |seconds: u32| json!({ "storage": { "rebuild": { "delaySeconds": seconds } } });
        self.place.change("x", delay(600)).await?;
        self.place.as_wanted("x").await?;
        self.unreachable(self.machine.power_off()).await?;
        let removed = self.pod_removed(declaration).await?;
        if self.volumes == Volumes::Local {
            self.place.cluster_reports("x", "NodeLost").await?;
        }
        self.machine.boot(self.place).await?;
        self.producer.acknowledged(removed, |_| true).await?;
        // A rebuild that was not cancelled is due now.
        self.place.change("x", delay(DELAY)).await?;
        self.kept_its_volume().await
    }

    /// Runs `failure`, and waits until the cluster reports the node.
    async fn unreachable(&self, failure: impl Future<Output = Result<()>>) -> Result<()> {
        let (place, node, failed) = (self.place, self.machine.0, Utc::now());
        failure.await?;
        let (noticed, (status, reported), ()) = tokio::try_join!(
            async { self.machine.not_ready(place).await.map(|()| Utc::now()) },
            async {
                Ok((
                    place.cluster_reports("x", "NodeUnreachable").await?,
                    Utc::now(),
                ))
            },
            self.machine.other().boot(place),
        )?;
        let (all, ours) = (seconds(failed, reported), seconds(noticed, reported));
        println!(
            "NodeUnreachable after {all:.1} s: Kubernetes {:.1} s, the operator {ours:.1} s",
            all - ours
        );
        let message = status.message.unwrap_or_default();
        let is_complete = [node, "delete node", "out-of-service", " off"]
            .iter()
            .all(|part| message.contains(part));
        ensure!(
            status.phase == Some(Phase::Degraded) && is_complete,
            "{:?}: {message}",
            status.phase
        );
        ensure!(
            all <= bounds::limit(60.0, 150.0),
            "reported after {all:.1} s"
        );
        let pod = place.get::<Pod>(BROKER).await?.uid();
        ensure!(
            pod.as_ref() == Some(&self.pod),
            "the pod was replaced before its node was declared dead"
        );
        Ok(())
    }

    /// Declares the node dead. Returns when Kubernetes removed the pod.
    async fn pod_removed(&self, declaration: Declaration) -> Result<DateTime<Utc>> {
        let declared = Utc::now();
        self.machine.declare_dead(self.place, declaration).await?;
        let is_gone = |pod: Option<Pod>| {
            (pod.and_then(|it| it.uid()).as_ref() != Some(&self.pod)).then(Utc::now)
        };
        let removed = wait::watched("the pod removed", &self.place.api(), BROKER, is_gone).await?;
        println!(
            "{declaration:?}: Kubernetes removed the pod after {:.1} s",
            seconds(declared, removed)
        );
        Ok(removed)
    }

    /// Declares the node dead, and waits until the broker serves on the other one.
    async fn replaced(&self, declaration: Declaration) -> Result<()> {
        let removed = self.pod_removed(declaration).await?;
        let served = self
            .producer
            .acknowledged(removed, |pod| pod != self.pod)
            .await?;
        ensure!(Machine::of_broker(self.place).await? != self.machine);
        let (delay, restore) = if self.volumes == Volumes::Local {
            self.volume_is_retained().await?;
            (f64::from(DELAY), self.restore_seconds().await?)
        } else {
            self.kept_its_volume().await?;
            (0.0, 0.0)
        };
        let all = seconds(removed, served);
        let rest = all - delay - restore;
        println!(
            "the first record was acknowledged {all:.1} s later: delay {delay} s, restore {restore} s, the rest {rest:.1} s"
        );
        ensure!(
            rest <= bounds::limit(15.0, 150.0),
            "{rest:.1} s beyond the delay and the restore"
        );
        Ok(())
    }

    /// Returns how long the Job of the rebuild took, including the provisioning of its volume.
    async fn restore_seconds(&self) -> Result<f64> {
        let job = json!(self.place.get::<Job>("rivven-x-restore").await?.status);
        let time = |field: &str| serde_json::from_value(job[field].clone());
        Ok(seconds(time("startTime")?, time("completionTime")?))
    }

    async fn old_volume(&self) -> Result<Value> {
        let volumes = Api::<PersistentVolume>::all(self.place.client.clone());
        Ok(json!(volumes.get(&self.volume).await?))
    }

    async fn kept_its_volume(&self) -> Result<()> {
        self.place.as_wanted("x").await?;
        ensure!(
            volume_of_claim(self.place).await? == self.volume,
            "the volume was replaced"
        );
        let volume = self.old_volume().await?;
        ensure!(
            volume["spec"]["persistentVolumeReclaimPolicy"] == "Delete",
            "{volume}"
        );
        Ok(())
    }

    async fn volume_is_retained(&self) -> Result<()> {
        let names_it = |cluster: Option<RivvenCluster>| {
            let mut conditions = cluster?.status?.conditions.into_iter();
            conditions.find(|it| it.type_ == "RecordsLost" && it.message.contains(&self.volume))
        };
        let lost = wait::watched(
            "RecordsLost with the old volume",
            &self.place.api(),
            "x",
            names_it,
        )
        .await?;
        println!("RecordsLost: {}", lost.message);
        let volume = self.old_volume().await?;
        let is_kept = volume["spec"]["persistentVolumeReclaimPolicy"] == "Retain"
            && volume["metadata"]["deletionTimestamp"].is_null();
        ensure!(
            is_kept && volume["status"]["phase"] == "Released",
            "{volume}"
        );
        self.index().await.map(drop)
    }
}
