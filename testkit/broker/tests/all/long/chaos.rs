//! No acknowledged record is lost when processes and links fail, as long as the disks survive.

use std::time::Duration;

use crate::support::wire::{Load, missing};
use crate::support::{ALL, CLUSTER, Cluster, lead, topic};
use rivven_test_support::seed::seed;
use rivven_test_support::wait::until;
use serde_json::json;

/// A seeded random number generator.
struct Dice(u64);

impl Dice {
    fn roll(&mut self, sides: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % sides
    }

    fn broker(&mut self) -> &'static str {
        ALL[usize::try_from(self.roll(3)).unwrap()]
    }
}

async fn disturb(cluster: &mut Cluster, dice: &mut Dice, epoch: u64) {
    let (one, other) = (dice.broker(), dice.broker());
    let runs = cluster.names().iter().any(|name| name == one);
    match dice.roll(8) {
        0 | 1 if runs => cluster.kill(one).await,
        2 if runs => cluster.stop(one).await,
        0..=2 => cluster.start(one).await,
        3 => cluster.links.part(one, other),
        4 => cluster.links.cut(one, other, CLUSTER),
        5 => ALL.iter().for_each(|name| cluster.links.part(one, name)),
        6 => cluster.links.heal(),
        _ => {
            let command = lead(one, epoch);
            for name in cluster.names() {
                let propose = cluster.post(&name, "/api/v1/propose", json!({ "command": command }));
                drop(tokio::time::timeout(Duration::from_secs(1), propose).await);
            }
        }
    }
}

async fn survives(seed: u64) {
    let mut dice = Dice(seed);
    let mut cluster = Cluster::formed(3, |_| {}).await;
    cluster.propose(topic("t", 2, &[ALL])).await;
    // Several producers, so that a failing leader leaves unacknowledged records behind.
    let loads = ["x", "y", "z"].map(|mark| Load::marked(&cluster.links, "t", 0, mark));
    loads[0].progress().await;
    for step in 1..=25 {
        disturb(&mut cluster, &mut dice, step * 1000).await;
        tokio::time::sleep(Duration::from_millis(dice.roll(2500))).await;
    }
    cluster.links.heal();
    for name in ALL {
        if !cluster.names().iter().any(|running| running == name) {
            cluster.start(name).await;
        }
    }
    loads[0].progress().await;
    cluster.in_sync("b0", ALL).await;
    let acknowledged: Vec<_> = loads.into_iter().flat_map(Load::stop).collect();
    let last = acknowledged
        .iter()
        .map(|(offset, _)| *offset)
        .max()
        .unwrap();
    // Make each replica the leader in turn, and read from it. This may need retries, because the
    // controller may still consider a previously disconnected broker dead.
    let mut epoch = 1_000_000;
    for name in ALL {
        let whole = async || {
            epoch += 10;
            cluster.propose(lead(name, epoch)).await;
            tokio::time::sleep(Duration::from_millis(500)).await;
            let read = cluster.links.read_from(name, "t", 0).await;
            read.filter(|read| read.len() as u64 > last)
        };
        let read = until("all records", whole).await;
        assert_eq!(
            missing(&acknowledged, &read),
            0,
            "seed {seed}, {name}, of {}",
            acknowledged.len()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn no_acknowledged_record_is_lost() {
    let first = seed(3);
    for seed in first..first + 3 {
        survives(seed).await;
    }
}
