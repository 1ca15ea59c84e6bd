//! A game day: one installation of `recommended.yaml` meets one fault after another, beside a producer and a pipeline.
//! The test recovers as a person would, with only the page "Recover" and what the status and the plugin print.

mod faults;
mod installation;
mod person;

use anyhow::{Context, Result, ensure};
use rivven_e2e::Place;
use tokio::time::Instant;

use self::faults::Fault;
use self::installation::Installation;
use self::person::Person;

/// Besides those that list or confirm.
const MOST_COMMANDS: usize = 3;

#[tokio::test]
async fn the_sample_recovers_from_an_emptied_volume_and_a_deleted_claim() -> Result<()> {
    // In this order, the finished Job of the rebuild holds the deleted claim.
    let rows = [Fault::EmptiedVolume, Fault::DeletedClaim];
    Box::pin(play(Place::new("game-day").await?, &rows)).await
}

mod long {
    mod smallest;

    /// Only an operator for all namespaces keeps its rights when a namespace is deleted.
    mod alone {
        use rivven_e2e::operator;

        use crate::game_day::{Fault, Place, Result, play};

        #[tokio::test]
        async fn the_sample_recovers_from_every_fault() -> Result<()> {
            operator::ensure(&[]).await?;
            Box::pin(play(Place::alone("game-day").await?, &Fault::ALL)).await
        }
    }
}

async fn play(place: Place, rows: &[Fault]) -> Result<()> {
    let installation = Installation::new(&place).await?;
    let all = async {
        for fault in rows {
            let row = Box::pin(row(&installation, *fault)).await;
            row.with_context(|| format!("{fault:?}"))?;
        }
        Ok(())
    };
    let played: Result<()> = tokio::select! {
        played = all => played,
        never = installation.produce() => match never {},
    };
    if played.is_err() {
        println!(
            "{}",
            place.shell("kubectl get rivven,pods,pvc -o wide").await?
        );
    }
    played?;
    installation.delete_volumes().await?;
    place.done().await
}

async fn row(installation: &Installation<'_>, fault: Fault) -> Result<()> {
    let (person, began) = (Person::new(installation.place), Instant::now());
    let spec = installation.spec().await?;
    let saved = installation.saved().await?;
    let expected = fault
        .inject_and_recover(installation, &person, saved)
        .await?;
    installation.has_records(&expected).await?;
    installation.compare_pipeline(&person).await?;
    person.confirm_until_healthy().await?;
    ensure!(installation.spec().await? == spec, "the spec has changed");
    let (commands, seconds) = (person.commands(), began.elapsed().as_secs());
    println!(
        "{fault:?}: {} acknowledged records are back; commands: {commands}; {seconds} s",
        expected.len()
    );
    ensure!(commands <= MOST_COMMANDS);
    Ok(())
}
