//! Runs each command of the plugin and of `rivven-backup`, and the volume check, at two numbers of topics.

use anyhow::{Result, ensure};
use rivven_e2e::{Place, operator};
use rivven_operator::api::RivvenConnect;
use rivven_operator::names::CLIENT_PORT;
use rivven_test_support::bounds;

use super::site;
use super::timer::{Command, Cost, Timer};

/// Ten times the topics may cost so many times as much.
const MOST_GROWTH: f64 = 12.0;

/// Outside the benchmarks, a single small size shows that every command still runs.
#[tokio::test]
async fn ten_times_the_topics_cost_at_most_twelve_times_as_much() -> Result<()> {
    operator::ensure(&[]).await?;
    let mut results = Vec::new();
    for topics in bounds::limit(&[100, 1000][..], &[10]) {
        results.push(Box::pin(measure_all(*topics)).await?);
    }
    let [small, large] = &results[..] else {
        return Ok(());
    };
    println!(
        "| Command | 100 topics, ms | 1,000 topics, ms | Ratio | 100 topics, MiB | 1,000 topics, MiB |"
    );
    println!("|---|---|---|---|---|---|");
    let mut too_steep = Vec::new();
    for ((title, small), (_, large)) in small.iter().zip(large) {
        let ratio = large.milliseconds / small.milliseconds;
        println!(
            "| `{title}` | {:.0} | {:.0} | {ratio:.1} | {:.0} | {:.0} |",
            small.milliseconds, large.milliseconds, small.mib, large.mib
        );
        if ratio.max(large.mib / small.mib) > MOST_GROWTH {
            too_steep.push(title);
        }
    }
    ensure!(too_steep.is_empty(), "these grow too fast: {too_steep:?}");
    Ok(())
}

async fn measure_all(topics: usize) -> Result<Vec<(String, Cost)>> {
    let place = Place::alone("commands").await?;
    let mut timer = Timer::new(&place)?;
    let file = timer.folder.path().join("all.yaml");
    std::fs::write(&file, site::manifest(topics))?;
    site::install(&place, &file.to_string_lossy(), topics).await?;

    Box::pin(backup_program(&place, &mut timer)).await?;
    Box::pin(commands_that_read(&mut timer)).await?;
    Box::pin(commands_for_records(&place, &mut timer)).await?;
    Box::pin(commands_for_brokers(&place, &mut timer)).await?;
    let costs = timer.costs;
    place.done().await.map(|()| costs)
}

/// A command of the plugin whose title is its first word.
fn plugin(arguments: &str) -> Command {
    Command::plugin(arguments.split(' ').next().unwrap_or(arguments), arguments)
}

async fn commands_that_read(timer: &mut Timer<'_>) -> Result<()> {
    for arguments in [
        "status x",
        "top x",
        "nodes x",
        "raft x",
        "check x",
        "logs x",
        "refusals x",
        "report x -o report-$RANDOM$RANDOM.zip",
        "topics x",
        "consume topic-0 --cluster x",
        "groups --cluster x",
        "plan -f all.yaml",
        "backups",
        "recover x",
        "confirm",
        "completion",
        "version",
    ] {
        timer.measure(plugin(arguments)).await?;
    }
    timer.measure(plugin("dashboard x").stopped_after(2)).await
}

async fn commands_for_records(place: &Place, timer: &mut Timer<'_>) -> Result<()> {
    timer.shell("seq 10 >lines").await?;
    for arguments in [
        "produce topic-0 lines --cluster x",
        "rewind topic-0-group-0 --to start --cluster x --watch 1s --yes",
        "delete-group topic-0-group-1 --cluster x --watch 1s --yes",
        "backup quickstart",
        "verify quickstart",
        "restore quickstart --into y",
        "rehearse x",
    ] {
        timer.measure(plugin(arguments).once()).await?;
    }
    let _database = site::start_source(place).await?;
    let verify = Command::plugin("verify CONNECT", "verify purchases");
    timer.measure(verify.once()).await?;
    let copy = plugin("copy purchases database public.purchases");
    timer.measure(copy.once()).await?;
    place.delete::<RivvenConnect>("purchases").await?;
    place.gone::<RivvenConnect>("purchases").await
}

async fn commands_for_brokers(place: &Place, timer: &mut Timer<'_>) -> Result<()> {
    for arguments in [
        "pause x",
        "resume x",
        "stop z",
        "start z",
        "restart x --wait",
    ] {
        timer.measure(plugin(arguments).once()).await?;
    }
    let recover = Command::plugin("recover --from-backup", "recover x --from-backup --yes");
    timer.measure(recover.once()).await?;
    place.lose_claim("x").await?;
    place.cluster_reports("x", "VolumeLost").await?;
    timer.measure(plugin("rebuild x").once()).await
}

async fn backup_program(place: &Place, timer: &mut Timer<'_>) -> Result<()> {
    let (full, empty) = (
        place.door("rivven-x-0", CLIENT_PORT).await?,
        place.door("rivven-z-0", CLIENT_PORT).await?,
    );
    let (full, empty) = (&full.address, &empty.address);
    let create = format!("create --broker {full} --output archive");
    let first = format!("create --broker {full} --output new-$RANDOM$RANDOM");
    timer.shell(&format!("./rivven-backup {create}")).await?;
    for command in [
        Command::backup("create", &first),
        Command::backup("create again", &create),
        Command::backup(
            "follow",
            &format!("follow --broker {full} --output archive"),
        )
        .stopped_after(12),
        Command::backup("list", "list --source archive"),
        Command::backup("verify", "verify --source archive"),
        Command::backup("prune", "prune --source archive --keep-last 1"),
        Command::backup(
            "restore --volume",
            "restore --source archive --volume volume-$RANDOM$RANDOM",
        ),
        Command::backup(
            "compare",
            &format!("compare --broker {full} --restored {full}"),
        ),
        Command::new(
            "rivven-wal-trimmer check",
            "./rivven-wal-trimmer check --data-dir $(ls -d volume-* | head -1)",
        ),
    ] {
        timer.measure(command).await?;
    }

    // To the archive, the empty broker is one that has lost its records.
    let lose = format!(
        "cp -r archive lost
        ./rivven-backup create --broker {empty} --output lost --take-over {full} >/dev/null
        ./rivven-backup list --source lost -o json | jq -r 'first(.[] | select(.protected)).point'"
    );
    let point = timer.shell(&lose).await?;
    let confirm = format!("confirm-loss --source lost --point {}", point.trim());
    let restore = format!("restore --source archive --target {empty}");
    for (title, arguments) in [("confirm-loss", confirm), ("restore --target", restore)] {
        let command = Command::backup(title, &arguments);
        timer.measure(command.once()).await?;
    }
    Ok(())
}
