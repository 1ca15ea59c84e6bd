//! Secrets cannot be watched, so users read theirs in turns.

use std::time::Duration;

use rivven_sim::Verb;
use serde_json::json;

use super::{USERS, accepts, auth, secret, user};
use crate::support::{World, as_wanted, cluster, over};

/// Returns a cluster with Ready users `uN`, which follow the Secrets `own-N`. The resync is the default.
async fn with_users(count: usize) -> World {
    let world = World::with_resync(Duration::from_mins(5));
    let spec = json!({ "replicas": 1, "version": "0.0.22" });
    world.apply(cluster(&over(spec, &auth(&json!({})))));
    as_wanted(&world).await;
    for nth in 0..count {
        let own = format!("own-{nth}");
        world.secret(&own, &[("password", "first")]);
        world.apply(user(
            &format!("u{nth}"),
            &json!({ "passwordSecretRef": { "name": own } }),
        ));
    }
    world.settle().await.unwrap();
    assert!(
        world
            .list(USERS)
            .iter()
            .all(|it| it["status"]["phase"] == "Ready")
    );
    world
}

/// Asserts that each Secret is read once in a round, and that no quarter of it has half of the reads.
async fn assert_idle_round(world: &World, users: usize, seconds: u64) {
    let reads = || {
        let is_of_user = |name: &str| name.starts_with("own-") || name.ends_with("-user");
        world
            .log()
            .only(|it| it.verb == Verb::Get && is_of_user(&it.key.name))
            .0
            .len()
    };
    let writes = world.log().writes().lines();
    let mut quarters = [0; 4];
    for quarter in &mut quarters {
        let before = reads();
        world.pass(seconds / 4).await;
        *quarter = reads() - before;
    }
    println!("{users} users: reads in each quarter of {seconds} s: {quarters:?}");
    assert_eq!(quarters.iter().sum::<usize>(), 2 * users);
    assert!(quarters.iter().all(|it| *it <= users), "{quarters:?}");
    assert_eq!(world.log().writes().lines()[writes.len()..], [""; 0]);
}

/// Changes the password of every second of these users, and deletes the Secrets of the others.
async fn assert_noticed(world: &World, users: usize, limit: u64) {
    let name = |nth| format!("rivven-u{nth}-user");
    let (changed, deleted) = ((0..users).step_by(2), (1..users).step_by(2));
    for nth in changed.clone() {
        world.secret(&format!("own-{nth}"), &[("password", "second")]);
    }
    for nth in deleted.clone() {
        world.delete("secrets", &name(nth));
    }
    let is_done = || {
        deleted
            .clone()
            .all(|nth| world.find("secrets", &name(nth)).is_some())
            && changed
                .clone()
                .all(|nth| secret(world, &name(nth), "password") == "second")
    };
    let mut seconds = 0;
    while !is_done() {
        assert!(seconds < limit, "a change was not noticed in {limit} s");
        world.pass(1).await;
        seconds += 1;
    }
    println!("{users} changes were in force after {seconds} s");
    for nth in changed {
        assert!(accepts(world, &format!("u{nth}"), "second"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_changed_password_and_a_deleted_secret_are_noticed_within_90_seconds() {
    let world = with_users(12).await;
    assert_noticed(&world, 12, 90).await;
    world.settle().await.unwrap();
    assert_idle_round(&world, 12, 60).await;
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_changes_of_200_users_are_noticed_within_90_seconds() {
        let world = with_users(200).await;
        assert_idle_round(&world, 200, 60).await;
        assert_noticed(&world, 200, 90).await;
    }

    #[tokio::test(start_paused = true)]
    async fn twice_as_many_users_are_read_at_the_same_rate() {
        let world = with_users(400).await;
        assert_idle_round(&world, 400, 120).await;
        assert_noticed(&world, 10, 150).await;
    }
}
