//! The rows of the game day. Each returns the acknowledged records that its best copy has.

use anyhow::{Context, Result, ensure};
use chrono::{DateTime, SecondsFormat, Utc};
use rivven_e2e::wait;

use super::installation::{Installation, Records};
use super::person::{Person, RECOVER, command, page};

const SAVES: &str = "Backup main saves again";

#[derive(Clone, Copy, Debug)]
pub enum Fault {
    DeletedTopic,
    DeletedClaim,
    LostVolume,
    ReleasedVolumeWithoutPlugin,
    EmptiedVolume,
    EarlierTimeAndBack,
    WrongVolumeFirst,
    DeletedNamespace { keeps_volume: bool },
}

impl Fault {
    pub const ALL: [Self; 9] = [
        Self::DeletedTopic,
        Self::DeletedClaim,
        Self::LostVolume,
        Self::ReleasedVolumeWithoutPlugin,
        Self::EmptiedVolume,
        Self::EarlierTimeAndBack,
        Self::WrongVolumeFirst,
        Self::DeletedNamespace { keeps_volume: true },
        Self::DeletedNamespace {
            keeps_volume: false,
        },
    ];

    pub async fn inject_and_recover(
        self,
        it: &Installation<'_>,
        person: &Person<'_>,
        saved: Records,
    ) -> Result<Records> {
        match self {
            Self::DeletedTopic => deleted_topic(it, person, &saved).await.map(|()| saved),
            Self::DeletedClaim => deleted_claim(it, person).await,
            Self::LostVolume => lost_volume(it, person).await.map(|()| saved),
            Self::ReleasedVolumeWithoutPlugin => released_volume(it, person).await,
            Self::EmptiedVolume => emptied_volume(it, person).await.map(|()| saved),
            Self::EarlierTimeAndBack => earlier_time_and_back(it, person, &saved).await,
            Self::WrongVolumeFirst => wrong_volume_first(it, person, &saved).await,
            Self::DeletedNamespace { keeps_volume: true } => {
                namespace_with_volume(it, person).await
            }
            Self::DeletedNamespace { .. } => {
                namespace_without_volume(it, person).await.map(|()| saved)
            }
        }
    }
}

/// Runs the last command of a recovery, which must be the page's apart from its last word.
async fn finish(person: &Person<'_>, printed: &str, of_page: &str) -> Result<String> {
    let without_placeholder = of_page.trim_end_matches(char::is_uppercase);
    ensure!(
        printed.starts_with(without_placeholder),
        "{printed} is not {of_page}"
    );
    let outcome = person.recover(printed, 0).await?;
    ensure!(outcome.contains(SAVES));
    Ok(outcome)
}

async fn deleted_topic(it: &Installation<'_>, person: &Person<'_>, saved: &Records) -> Result<()> {
    let stopped = it.producer.lock().await;
    let delete = r#"kubectl patch rivventopic main-orders --type merge -p '{"spec":{"deleteOnRemove":true}}'
        kubectl wait rivventopic/main-orders --for=jsonpath={.status.observedGeneration}=2 --timeout=3m
        kubectl delete rivventopic main-orders"#;
    it.place.shell(delete).await?;
    let [ask, restore] = page("A topic was deleted")?;
    // The backup notices the deletion within its interval.
    let time = wait::until("the time of the deletion", || async {
        let printed = person.look(&format!("{ask} || true")).await?;
        if let Ok(delete) = command(&printed, "kubectl delete", "") {
            person.run(&delete).await?;
        }
        let mut words = printed
            .split("was deleted")
            .skip(1)
            .flat_map(str::split_whitespace);
        Ok(words
            .find(|it| DateTime::parse_from_rfc3339(it).is_ok())
            .map(str::to_owned))
    })
    .await?;
    it.apply().await?;
    // This counts for the person's `kubectl apply`.
    person
        .run("kubectl wait rivventopic/main-orders --for=condition=Ready --timeout=3m")
        .await?;
    person.run(&restore.replace("TIME", &time)).await?;
    drop(stopped);
    it.has_records(saved).await.map(drop)
}

/// The volume would go with its claim, and the first command is interrupted.
async fn deleted_claim(it: &Installation<'_>, person: &Person<'_>) -> Result<Records> {
    it.delete_volumes().await?;
    it.place
        .shell("kubectl delete pvc data-rivven-main-0 --wait=false")
        .await?;
    let advised = command(&person.status("VolumeClaimDeleted").await?, RECOVER, "")?;
    // It fails at its next line after the pipe is closed.
    person
        .run(&format!("{advised} --yes | sed '/deletion of pod/q'"))
        .await?;
    let again = command(&person.status("Paused").await?, RECOVER, "")?;
    ensure!(again == advised && it.place.pods("main").await?.is_empty());
    let [of_page] = page("A volume claim was deleted")?;
    let outcome = finish(person, &again, &of_page).await?;
    // The proxy keeps the records of a deleted topic from returning.
    ensure!(!outcome.contains("readable again"), "{outcome}");
    Ok(it.acknowledged())
}

async fn lost_volume(it: &Installation<'_>, person: &Person<'_>) -> Result<()> {
    let volume = it.volume().await?;
    it.delete_volumes().await?;
    it.place.lose_claim("main").await?;
    let message = person.status("VolumeLost").await?;
    it.place
        .shell(&format!(
            "kubectl wait --for=delete pv/{volume} --timeout=3m"
        ))
        .await?;
    let refused = person
        .recover(&command(&message, RECOVER, &volume)?, 2)
        .await?;
    ensure!(refused.contains("nothing was changed"));
    let [of_page, _] = page("The volume is lost")?;
    finish(person, &person.best_copy().await?, &of_page)
        .await
        .map(drop)
}

/// The first attempt has a typo.
async fn released_volume(it: &Installation<'_>, person: &Person<'_>) -> Result<Records> {
    it.place.lose_claim("main").await?;
    let advised = command(&person.status("VolumeLost").await?, RECOVER, "")?;
    ensure!(advised == person.best_copy().await?);
    let (_, volume) = advised
        .split_once("--volume ")
        .context("the volume comes first")?;
    let commands = page::<2>("Without the plugin")?.join("\n");
    ensure!(
        person
            .run(&commands.replace("VOLUME", "typo"))
            .await
            .is_err()
    );
    person.run(&commands.replace("VOLUME", volume)).await?;
    person.status("AsWanted").await?;
    Ok(it.acknowledged())
}

async fn emptied_volume(it: &Installation<'_>, person: &Person<'_>) -> Result<()> {
    let volume = it.volume().await?;
    let empty = format!(
        r#"kubectl rivven stop main
        kubectl wait --for=delete pod/rivven-main-0 --timeout=5m
        folder=$(kubectl get pv {volume} -o jsonpath={{.spec.local.path}})
        find "${{folder:?}}" -mindepth 1 -delete
        kubectl rivven start main"#
    );
    it.place.shell(&empty).await?;
    let message = person.status("VolumeLost").await?;
    ensure!(!message.contains(&volume), "the emptied volume is advised");
    let best = person.best_copy().await?;
    ensure!(best == command(&message, RECOVER, "--from-backup")?);
    let [of_page, _] = page("The volume is lost")?;
    finish(person, &best, &of_page).await.map(drop)
}

async fn earlier_time_and_back(
    it: &Installation<'_>,
    person: &Person<'_>,
    before: &Records,
) -> Result<Records> {
    let stopped = it.producer.lock().await;
    let (time, until_then) = (Utc::now(), it.acknowledged());
    drop(stopped);
    let all = it.saved().await?;
    let [back] = page("Return to an earlier time")?;
    let time = time.to_rfc3339_opts(SecondsFormat::Millis, true);
    let printed = person.recover(&back.replace("TIME", &time), 0).await?;
    ensure!(
        it.has_records(before)
            .await?
            .is_disjoint(&(&all - &until_then)),
        "later records are back"
    );

    let printed = person
        .recover(&command(&printed, RECOVER, "--volume")?, 0)
        .await?;
    finish(person, &command(&printed, RECOVER, "--take-over")?, RECOVER).await?;
    Ok(all)
}

/// After a lost claim, the person takes the volume that an earlier recovery has left. The list must lead to the right one.
async fn wrong_volume_first(
    it: &Installation<'_>,
    person: &Person<'_>,
    saved: &Records,
) -> Result<Records> {
    let stale = it.volume().await?;
    person
        .look(&format!("{RECOVER} main --from-backup --yes"))
        .await?;
    it.has_records(saved).await?;
    it.saved().await?;
    let right = it.volume().await?;
    it.place.lose_claim("main").await?;
    person.status("VolumeLost").await?;
    let before = it.acknowledged();

    // The wrong choice is the fault of this row, so it does not count.
    person
        .look(&format!("{RECOVER} main --volume {stale} --yes"))
        .await?;
    it.place
        .shell("kubectl wait rivvenbackup/main --for=jsonpath={.status.archiveOwner.until} --timeout=3m")
        .await?;
    let best = person.best_copy().await?;
    ensure!(
        best.contains(&format!("--volume {right}")),
        "{best} comes first"
    );
    person.recover(&best, 0).await?;
    Ok(before)
}

/// Returns what was acknowledged before the deletion. The producer and the pipeline then write to the empty cluster.
async fn recreate_namespace(it: &Installation<'_>, person: &Person<'_>) -> Result<Records> {
    let recreate = r#"labels=$(kubectl get namespace "$NAMESPACE" -o jsonpath={.metadata.labels})
        kubectl delete namespace "$NAMESPACE" --timeout=5m
        kubectl create namespace "$NAMESPACE"
        kubectl patch namespace "$NAMESPACE" -p '{"metadata":{"labels":'"$labels"'}}'"#;
    it.place.shell(recreate).await?;
    let before = it.acknowledged();
    it.apply().await?;
    person.status("ArchiveOwnedByAnotherCluster").await?;
    ensure!(
        person
            .look("kubectl get rivvenclusters -o wide")
            .await?
            .contains("has started empty")
    );
    wait::until("a record in the empty cluster", || async {
        Ok((it.acknowledged() != before).then_some(()))
    })
    .await?;
    Ok(before)
}

async fn namespace_with_volume(it: &Installation<'_>, person: &Person<'_>) -> Result<Records> {
    let before = recreate_namespace(it, person).await?;
    let printed = person.recover(&person.best_copy().await?, 1).await?;
    for next in ["topics", "consume", "confirm"] {
        let next = command(&printed, &format!("kubectl rivven {next}"), "")?;
        person.look(&next.replace("TOPIC", "orders")).await?;
    }
    finish(person, &command(&printed, RECOVER, "--take-over")?, RECOVER).await?;
    Ok(before)
}

async fn namespace_without_volume(it: &Installation<'_>, person: &Person<'_>) -> Result<()> {
    it.delete_volumes().await?;
    recreate_namespace(it, person).await?;
    let [of_page] = page("A namespace was deleted")?;
    finish(person, &person.best_copy().await?, &of_page)
        .await
        .map(drop)
}
