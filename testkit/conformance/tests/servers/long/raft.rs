//! Runs the same checks on a Raft group of released brokers, and on one of test brokers.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use rivven_conformance::check::On;
use rivven_conformance::checks::CHECKS;
use rivven_conformance::cluster::{A, AGREE, ALL, B, Cluster, create_topic};
use rivven_conformance::process::Node;
use rivven_conformance::wait::until;
use rivven_fsm::facts::Membership;
use rivven_test_support::servers::released_broker;
use rivven_test_support::wire::append;

use super::group::Group;

/// The default timers would start elections on a busy machine.
fn slow_down(node: &mut Node) {
    node.set("RIVVEN_RAFT_HEARTBEAT_MS", "300");
    node.set("RIVVEN_RAFT_ELECTION_MIN_MS", "1000");
    node.set("RIVVEN_RAFT_ELECTION_MAX_MS", "2000");
}

async fn released_brokers() -> Result<Cluster> {
    Cluster::start_with(&released_broker(), |node| {
        slow_down(node);
        node.aid().unwrap();
    })
    .await
}

async fn test_brokers() -> Result<Cluster> {
    Cluster::start_with(Path::new(env!("CARGO_BIN_EXE_test-broker")), slow_down).await
}

async fn bootstrap(group: &Group) -> Result<()> {
    for ordinal in 0..3 {
        assert_eq!(
            group.ask(ordinal).await?,
            (false, false, Membership::Unknown)
        );
    }
    let (founder, members) = (group.address(0), [0, 1, 2].map(|it| group.member(it)));
    let bootstrap = || group.brokers.bootstrap(&founder, &group.token, &members);
    bootstrap().await?;
    println!("bootstrap: broker {} leads", group.leader().await?);
    ensure!(bootstrap().await.is_err(), "a second bootstrap succeeded");
    Ok(())
}

/// The entry is large enough for the released broker to compress it.
async fn create_orders(group: &Group) -> Result<()> {
    let leader = group.address(group.leader().await?);
    let (config, replicas) = (BTreeMap::new(), vec![ALL.map(str::to_owned).to_vec(); 40]);
    let Group { brokers, token, .. } = group;
    Ok(brokers
        .create_replicated_topic(&leader, token, "orders", &config, &replicas)
        .await?)
}

/// These commands fail unless the current leader has the topic.
async fn change_orders(group: &Group) -> Result<()> {
    let leader = group.address(group.leader().await?);
    let Group { brokers, token, .. } = group;
    brokers
        .elect_leader(&leader, token, ("orders", 0), B)
        .await?;
    let replicas = [A, B].map(str::to_owned);
    brokers
        .reassign(&leader, token, ("orders", 0), &replicas)
        .await?;
    let unknown = brokers
        .elect_leader(&leader, token, ("unknown", 0), B)
        .await;
    ensure!(unknown.is_err(), "a refusal went unnoticed");
    Ok(())
}

async fn restart_each(group: &mut Group) -> Result<()> {
    for ordinal in 0..3 {
        group.hand_over(ordinal, |leader| leader == ordinal).await?;
        let transfers = group
            .hand_over((ordinal + 1) % 3, |leader| leader != ordinal)
            .await?;
        group.node(ordinal).stop().await?;
        change_orders(group).await?;
        group.node(ordinal).start().await?;
        group.leader().await?;
        println!("broker {ordinal} handed over and restarted; transfers: {transfers}");
    }
    Ok(())
}

async fn scale_out_and_in(group: &mut Group) -> Result<()> {
    group.node(3).start().await?;
    let leader = group.leader().await?;
    let (address, learner) = (group.address(leader), group.member(3));
    group
        .brokers
        .add_learner(&address, &group.token, &learner)
        .await?;
    until("the learner has caught up", AGREE, || async {
        let (_, _, membership) = group.ask(3).await?;
        ensure!(membership.has(3), "{membership:?}");
        Ok(())
    })
    .await?;
    group.set_voters(leader, 4).await?;
    // Unlike with three voters, the old leader's vote is not enough. One of the two directions goes to the
    // broker with the longer timeout.
    for to in [3, 0, 3, 0] {
        let transfers = group.hand_over(to, |leader| leader == to).await?;
        println!("broker {to} leads four voters; transfers: {transfers}");
    }
    group.set_voters(group.leader().await?, 3).await?;
    println!("the voters went from 3 to 4 to 3");
    group.node(3).stop().await
}

async fn kill_leader(group: &mut Group) -> Result<()> {
    let killed = group.leader().await?;
    group.node(killed).kill().await?;
    println!(
        "broker {killed} was killed: broker {} leads",
        group.leader().await?
    );
    change_orders(group).await?;
    group.node(killed).start().await?;
    // It can win an election only with every committed entry.
    group.hand_over(killed, |leader| leader == killed).await?;
    change_orders(group).await
}

async fn operate(cluster: Cluster) -> Result<()> {
    let mut group = Group::of(cluster);
    bootstrap(&group).await.context("bootstrap")?;
    create_orders(&group).await.context("topic")?;
    restart_each(&mut group).await.context("restarts")?;
    scale_out_and_in(&mut group).await.context("scaling")?;
    kill_leader(&mut group).await.context("failover")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_operators_calls_run_a_group_of_released_brokers() -> Result<()> {
    Box::pin(operate(released_brokers().await?)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_operators_calls_run_a_group_of_test_brokers() -> Result<()> {
    Box::pin(operate(test_brokers().await?)).await
}

async fn check(cluster: &mut Cluster, operation: &str) -> Result<()> {
    let check = CHECKS.iter().find(|it| it.operation == operation);
    let Some(On::Unformed(run) | On::Formed(run)) = check.map(|it| it.on) else {
        panic!("no check of a cluster is named {operation}");
    };
    if cluster.formed {
        cluster.ready().await?;
    }
    run(cluster).await
}

async fn assert_accepts(cluster: &mut Cluster, operation: &str) {
    let error = check(cluster, operation).await.expect_err(operation);
    assert!(
        error.to_string().starts_with("it accepts"),
        "{operation}: {error:#}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn both_brokers_accept_and_refuse_the_same_requests() -> Result<()> {
    for mut cluster in [released_brokers().await?, test_brokers().await?] {
        for operation in [
            "health before formation",
            "formation",
            "second bootstrap changes nothing",
            "propose on a follower",
            "membership changes on the leader only",
            "change-membership, unknown voter",
            "transfer-leadership",
        ] {
            check(&mut cluster, operation).await.context(operation)?;
        }
        cluster
            .propose(create_topic("misplaced", 1, &[&["nobody"], &[A, A]]))
            .await?;
        assert_accepts(&mut cluster, "no election of a replica out of sync").await;
        assert_accepts(&mut cluster, "the last replica in sync stays").await;
    }
    Ok(())
}

/// If this fails for a new release, update `docs/run/several-brokers.md` and the README.
#[tokio::test(flavor = "multi_thread")]
async fn released_brokers_need_the_aids_and_their_group_takes_no_record() -> Result<()> {
    let error = Cluster::start(&released_broker()).await.err().unwrap();
    assert!(format!("{error:#}").contains("Is a directory"), "{error:#}");

    let mut cluster = released_brokers().await?;
    check(&mut cluster, "formation").await?;
    cluster.propose(create_topic("orders", 1, &[&ALL])).await?;
    for node in cluster.up() {
        let mut client = node.client().await?;
        client.create_topic("orders", Some(1)).await?;
        let error = append(&mut client, "orders", 0, "x").await.unwrap_err();
        assert!(error.to_string().contains("No leader"), "{error}");
    }
    assert_accepts(&mut cluster, "a dropped leader ends its epoch").await;
    Ok(())
}
