//! The game day on the smallest manifest. A producer tries to publish after each fault, and no offset may be
//! acknowledged twice until a person has confirmed the loss.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use rivven_e2e::{Place, quota, wait};
use rivven_operator::api::RivvenCluster;
use serde_json::json;

use crate::game_day::person::{Person, RECOVER, command, page};

const POD: &str = "rivven-main-0";

struct Day<'a> {
    place: &'a Place,
    person: Person<'a>,
    offsets: BTreeSet<u64>,
}

impl<'a> Day<'a> {
    async fn begin(place: &'a Place) -> Result<Self> {
        place
            .create_with::<RivvenCluster>("main", json!({ "replicas": 1 }))
            .await?;
        place
            .topic("orders", "main", json!({ "partitions": 1 }))
            .await?;
        place
            .shell("kubectl wait rivven --all --for=condition=Ready --timeout=8m")
            .await?;
        let mut day = Self {
            place,
            person: Person::new(place),
            offsets: BTreeSet::new(),
        };
        day.serves_all_records().await?;
        Ok(day)
    }

    /// Returns whether a broker has acknowledged a record.
    async fn publish(&mut self) -> Result<bool> {
        let Ok(mut client) = self.place.connect(POD).await else {
            return Ok(false);
        };
        let Ok(offset) = quota::publish(&mut client, "orders", None, b"order".to_vec()).await
        else {
            return Ok(false);
        };
        ensure!(self.offsets.insert(offset), "offset {offset} is reused");
        Ok(true)
    }

    async fn serves_all_records(&mut self) -> Result<()> {
        self.place
            .shell("kubectl wait rivvencluster/main --for=condition=Ready --timeout=8m")
            .await?;
        ensure!(self.publish().await?, "no record is acknowledged");
        let read = self.place.shell("kubectl rivven consume orders").await?;
        ensure!(
            read.matches("order\n").count() == self.offsets.len(),
            "{read}"
        );
        Ok(())
    }

    /// Returns the cluster's message.
    async fn is_held(&mut self) -> Result<String> {
        self.place
            .shell(
                "kubectl wait rivvencluster/main --for=condition=RecordsPresent=False --timeout=5m",
            )
            .await?;
        ensure!(!self.publish().await?, "a broker serves");
        self.person.status("VolumeLost").await
    }

    /// Runs these commands in the folder of the volume, while the broker is stopped. `$saved` is another folder.
    async fn while_stopped(&self, commands: &str, saved: &tempfile::TempDir) -> Result<()> {
        self.place
            .shell("kubectl rivven stop main; kubectl wait --for=delete pod/rivven-main-0 --timeout=5m")
            .await?;
        self.on_volume(commands, saved).await?;
        self.place
            .shell("kubectl rivven start main")
            .await
            .map(drop)
    }

    async fn on_volume(&self, commands: &str, saved: &tempfile::TempDir) -> Result<()> {
        let script = format!(
            r#"volume=$(kubectl get pvc data-rivven-main-0 -o jsonpath={{.spec.volumeName}})
            folder=$(kubectl get pv "$volume" -o jsonpath={{.spec.local.path}})
            saved={}
            cd "${{folder:?}}"
            {commands}"#,
            saved.path().display()
        );
        self.place.shell(&script).await.map(drop)
    }

    async fn back_up(&self, job: &str) -> Result<()> {
        let run = format!(
            "kubectl create job --from=cronjob/rivven-backup-quickstart {job}
            kubectl wait --for=condition=Complete job/{job} --timeout=5m"
        );
        self.place.shell(&run).await.map(drop)
    }

    async fn end(self) -> Result<()> {
        let delete = r#"kubectl patch pv -p '{"spec":{"persistentVolumeReclaimPolicy":"Delete"}}' \
            $(kubectl get pv -o jsonpath="{.items[?(@.spec.claimRef.namespace=='$NAMESPACE')].metadata.name}")"#;
        self.place.shell(delete).await.map(drop)
    }
}

#[tokio::test]
async fn a_blank_disk_holds_the_broker_until_it_returns_and_a_snapshot_is_reported() -> Result<()> {
    const SAVE: &str = r#"cp -a . "$saved""#;
    const EMPTY: &str = "find . -mindepth 1 -delete";
    const PUT_BACK: &str = r#"cp -a "$saved"/. ."#;
    let place = Place::new("smallest-disk").await?;
    let (mut day, saved) = (Day::begin(&place).await?, tempfile::tempdir()?);

    day.while_stopped(&format!("{SAVE}; {EMPTY}"), &saved)
        .await?;
    let message = day.is_held().await?;
    day.on_volume(PUT_BACK, &saved).await?;
    let advised = command(&message, "kubectl delete pod", "")?;
    day.person.run(&advised).await?;
    day.serves_all_records().await?;
    day.person.status("AsWanted").await?;

    let canary = format!("rivven-operator-canary-{}", cluster_uid(&place).await?);
    let (_, end) = place.bounds(POD, &canary).await?;
    wait::until("a record of the canary", || async {
        Ok((place.bounds(POD, &canary).await?.1 > end).then_some(()))
    })
    .await?;
    day.while_stopped(&format!("{EMPTY}; {PUT_BACK}"), &saved)
        .await?;
    day.person.status("RecordsLost").await?;
    day.person.confirm_until_healthy().await?;
    day.end().await?;
    place.done().await
}

#[tokio::test]
async fn a_deleted_claim_holds_the_broker_until_a_person_chooses_a_copy_or_an_empty_start()
-> Result<()> {
    let place = Place::new("smallest-claim").await?;
    let mut day = Day::begin(&place).await?;

    let retain = r#"kubectl patch pv -p '{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}' \
        "$(kubectl get pvc data-rivven-main-0 -o jsonpath={.spec.volumeName})""#;
    place.shell(retain).await?;
    place.lose_claim("main").await?;
    let advised = command(&day.is_held().await?, RECOVER, "--volume")?;
    day.person.recover(&advised, 0).await?;
    day.serves_all_records().await?;
    day.person.confirm_until_healthy().await?;

    place.backup("main").await?;
    place
        .shell("kubectl wait rivvenbackup/quickstart --for=condition=Ready --timeout=5m")
        .await?;
    place.lose_claim("main").await?;
    day.is_held().await?;
    let [rebuild, start_empty] = page("The volume is lost")?;
    // Only the backup's next run shows that it saves again.
    place
        .shell(&format!("{} --yes || true", rebuild.trim()))
        .await?;
    day.serves_all_records().await?;
    day.back_up("rebuilt").await?;

    place.lose_claim("main").await?;
    day.is_held().await?;
    day.person.run(&start_empty).await?;
    let lost = std::mem::take(&mut day.offsets).len();
    place
        .shell("kubectl wait rivvencluster/main --for=condition=Ready --timeout=8m")
        .await?;
    wait::until("the empty topic", || async {
        Ok(place.bounds(POD, "orders").await.ok())
    })
    .await?;

    day.back_up("empty").await?;
    let restore = "kubectl rivven restore quickstart --rename orders=restored.orders";
    let refused = place.shell(&format!("! {restore}")).await?;
    ensure!(refused.contains("loss"), "{refused}");
    let point = place
        .shell("kubectl get rivvenbackup quickstart -o jsonpath={.status.losses[0].point}")
        .await?;
    place.shell(&format!("{restore} --point {point}")).await?;
    ensure!(place.records(POD, "restored.orders").await?.len() == lost);
    day.end().await?;
    place.done().await
}

#[tokio::test]
async fn no_broker_serves_while_its_proxy_does_not_fit() -> Result<()> {
    let place = Place::new("smallest-proxy").await?;
    let huge = json!({ "tlsProxy": { "resources": { "requests": { "memory": "4Ti" } } } });
    place
        .create_with::<RivvenCluster>("main", json!({ "replicas": 1, "sidecars": huge }))
        .await?;
    let message = Person::new(&place).status("Unschedulable").await?;
    ensure!(message.contains("sidecars.proxyDisabled"), "{message}");
    ensure!(place.connect(POD).await.is_err(), "a broker serves");
    let disabled = json!({ "sidecars": { "proxyDisabled": true, "tlsProxy": null } });
    place.change("main", disabled).await?;
    place.as_wanted("main").await?;
    place.done().await
}

async fn cluster_uid(place: &Place) -> Result<String> {
    place
        .shell("kubectl get rivvencluster main -o jsonpath={.metadata.uid}")
        .await
}
